//! Cluster states for unit tests. `dunlin-failover` uses this file too.

use dunlin_meta::{
    ClusterIdentity, ClusterState, Command, Epoch, NodeId, NodeInfo, Proposal, TokenHash, UnixTime,
    Versions,
};

/// Returns the node ID with this number, which must not be 0.
pub(crate) fn id(number: u64) -> NodeId {
    NodeId(number.try_into().expect("not 0"))
}

/// Returns the state of a cluster of this version whose nodes `n1`, `n2` and `n3` are up.
pub(crate) fn cluster_of_version(version: u16) -> ClusterState {
    let node = |number| NodeInfo {
        id: id(number),
        name: format!("n{number}"),
        addresses: Vec::new(),
        zone: String::new(),
        versions: Versions {
            oldest: 1,
            newest: version,
        },
    };
    let up = |number| Proposal::Up {
        node: node(number),
        previous_epoch: Epoch(0),
        process: number,
    };
    let (cluster, first_node) = (
        ClusterIdentity {
            id: 1,
            client_id_key: [0; 16],
        },
        node(1),
    );
    let mut state = ClusterState::default();
    apply(
        &mut state,
        Proposal::Bootstrap {
            cluster,
            first_node,
        },
    );
    apply(&mut state, up(1));
    let (token, now, expires) = (TokenHash([0; 32]), UnixTime(0), UnixTime(1));
    apply_command(
        &mut state,
        1,
        Command::AddToken {
            token,
            now,
            expires,
        },
    );
    for number in [2, 3] {
        let node = node(number);
        apply_command(&mut state, 1, Command::Join { node, token, now });
        apply(&mut state, up(number));
    }
    state
}

/// Applies a command of a node that is up.
pub(crate) fn apply_command(state: &mut ClusterState, from: u64, command: Command) {
    let member = state.member(id(from)).expect("a member");
    let batch = Proposal::Batch {
        node: id(from),
        epoch: member.epoch,
        sequence: member.sequence + 1,
        commands: vec![command],
    };
    apply(state, batch);
}

/// Applies a proposal that must be accepted.
pub(crate) fn apply(state: &mut ClusterState, proposal: Proposal) {
    let changes = state.apply(state.last_applied() + 1, proposal);
    assert_eq!(changes.expect("a valid proposal").refused, []);
}
