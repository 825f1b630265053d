//! Tests the record of members whose copy of their own session store is outdated.

use dunlin_meta::{ClusterState, Command, Incarnation, SnapshotDecoder, UnixTime};

use crate::arbitrary::{TOKEN, node, node_id, store_id};
use crate::golden::golden;
use crate::voters::state;

/// Returns a cluster in which node 1 serves the store of node 2.
fn taken_over(version: u16, follower: Option<u64>) -> ClusterState {
    let mut node = node(2);
    node.versions.newest = version;
    let (token, now, expires) = (TOKEN, UnixTime(1), UnixTime(2));
    let add_token = Command::AddToken {
        token,
        now,
        expires,
    };
    let take_over = Command::AssignStore {
        store: store_id(2),
        incarnation: Incarnation(0),
        owner: node_id(1),
        follower: follower.map(node_id),
    };
    let join = Command::Join { node, token, now };
    state(version, vec![add_token, join, take_over])
}

#[test]
fn a_copy_is_outdated_unless_it_follows_the_store() {
    assert!(taken_over(6, None).has_outdated_own_copy(node_id(2)));
    assert!(!taken_over(6, None).has_outdated_own_copy(node_id(1)));
    assert!(!taken_over(6, Some(2)).has_outdated_own_copy(node_id(2)));
}

#[test]
fn only_snapshots_of_version_6_have_outdated_own_copies() {
    for (version, item) in [(5, ""), (6, "46 02")] {
        let state = taken_over(version, None);
        let written = state.snapshot().next().expect("a chunk");
        let end =
            format!("00 00 00 00 00 00 {item} 04 07x32 02 05 01 01 00 02 00 05 02 01 00 03 00 08");
        assert!(written.ends_with(&golden(&end)), "{written:02x?}");
        let mut restore = SnapshotDecoder::default();
        restore.add(&written).expect("a known version");
        assert_eq!(restore.finish(), Ok(state));
    }
}
