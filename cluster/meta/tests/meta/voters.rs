//! Tests the default and the configured number of voters.

use dunlin_meta::{ClusterState, Command, Epoch, Proposal, SnapshotDecoder};

use crate::arbitrary::{cluster, node, node_id};
use crate::golden::golden;

/// Returns a cluster of this version after its only node has proposed `commands`.
pub fn state(version: u16, commands: Vec<Command>) -> ClusterState {
    let mut node = node(1);
    node.versions.newest = version;
    let bootstrap = Proposal::Bootstrap {
        cluster: cluster(),
        first_node: node.clone(),
    };
    let up = Proposal::Up {
        node,
        previous_epoch: Epoch(0),
        process: 7,
    };
    let batch = Proposal::Batch {
        node: node_id(1),
        epoch: Epoch(2),
        sequence: 1,
        commands,
    };
    let mut state = ClusterState::default();
    for (index, proposal) in (1..).zip([bootstrap, up, batch]) {
        let changes = state.apply(index, proposal).expect("a valid proposal");
        assert_eq!(changes.refused, []);
    }
    state
}

#[test]
fn five_nodes_have_five_voters_unless_configured_otherwise() {
    let wanted = |state: ClusterState| [4, 5, 9].map(|nodes| state.wanted_voters(nodes));
    assert_eq!(wanted(state(1, vec![])), [3, 3, 3]);
    assert_eq!(wanted(state(2, vec![])), [3, 5, 5]);
    for count in [1, 3, 5] {
        assert_eq!(
            wanted(state(2, vec![Command::Voters { count }])),
            [count; 3]
        );
    }
}

#[test]
fn only_snapshots_of_version_2_mark_the_number_of_voters_as_explicit() {
    for (version, mark) in [(1, ""), (2, "28")] {
        let state = state(version, vec![Command::Voters { count: 3 }]);
        let written = golden(&format!(
            "01 00
             01 03 05 00x15 03x16 0{version} 03 01
             {mark}
             02 01 'dunlin-1' 01 'dunlin-1.example:7883' 'north' 01 0{version} 01 01 02 07 01 01 00
             05 01 01 00 02 00
             08"
        ));
        assert_eq!(state.snapshot().collect::<Vec<_>>(), [&written[..]]);
        let mut restore = SnapshotDecoder::default();
        restore.add(&written).expect("a known version");
        assert_eq!(restore.finish(), Ok(state));
    }
}
