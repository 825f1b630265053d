//! Tests the state from which nodes plan a removal.

use dunlin_meta::{Command, Epoch, Proposal, Refusal, SnapshotDecoder, StoreId};

use crate::arbitrary::{node, node_id};
use crate::golden::golden;
use crate::voters::state;

#[test]
fn snapshots_with_leaving_members_have_the_bytes_of_version_5() {
    let store = StoreId::new(1).expect("not 0");
    let leave = Command::SetLeaving {
        node: node_id(1),
        is_leaving: true,
    };
    let state = state(5, vec![leave, Command::WantCopies { store, count: 3 }]);
    let written = golden(
        "01 00
         01 03 05 00x15 03x16 05 03 01
         02 01 'dunlin-1' 01 'dunlin-1.example:7883' 'north' 01 05 01 01 02 07 01 01 00
         3c 01
         05 01 01 00 02 00
         3d 01 03
         08",
    );
    assert_eq!(state.snapshot().collect::<Vec<_>>(), [&written[..]]);
    let mut restore = SnapshotDecoder::default();
    restore.add(&written).expect("a known version");
    assert_eq!(restore.finish(), Ok(state));
}

#[test]
fn a_node_that_is_down_can_only_remove_members_that_are_down() {
    let node = node_id(1);
    let remove = Command::Remove { node };
    let down = Command::Down {
        node,
        epoch: Epoch(2),
    };
    let too_old = Refusal::RequiresNewerVersion { version: 4 };
    for (version, is_down, proposer, command, refusal) in [
        (5, true, 1, &remove, None),
        (5, false, 1, &remove, Some(Refusal::WrongStatus)),
        (5, true, 1, &Command::Ready, Some(Refusal::WrongStatus)),
        (5, true, 2, &remove, Some(Refusal::NotAMember)),
        (4, true, 1, &remove, Some(too_old)),
    ] {
        let mut state = state(version, Vec::from_iter(is_down.then(|| down.clone())));
        let proposal = Proposal::RemoveLost {
            node: node_id(proposer),
            process: 8,
            command: command.clone(),
        };
        let changes = state.apply(4, proposal).expect("a new entry");
        assert_eq!(changes.refused.first().map(|(_, why)| *why), refusal);
        assert_eq!(state.member(node).is_ok(), refusal.is_some());
    }
}

#[test]
fn a_node_that_is_down_can_only_start_its_own_failover_instances() {
    let too_old = Refusal::RequiresNewerVersion { version: 5 };
    for (version, parent, expected) in [
        (6, 1, Ok(())),
        (6, 2, Err(Refusal::WrongStatus)),
        (5, 1, Err(too_old)),
    ] {
        let start = Command::StartFailover {
            node: node(3),
            store: StoreId::new(2).expect("not 0"),
            parent: node_id(parent),
        };
        let state = state(version, Vec::new());
        assert_eq!(
            state.check_command_of_down_node(node_id(1), &start),
            expected
        );
    }
}
