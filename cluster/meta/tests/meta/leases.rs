//! Tests the announced duration of leases, and their expiry.

use std::time::Duration;

use dunlin_meta::{
    Change, Command, DEFAULT_MEMBER_LEASE_DURATION, Epoch, MemberStatus, Proposal, Refusal,
    SnapshotDecoder,
};

use crate::arbitrary::{node, node_id};
use crate::golden::golden;
use crate::voters::state;

#[test]
fn an_announced_lease_lasts_until_the_member_is_removed() {
    assert_eq!(
        state(4, vec![]).lease(node_id(1)),
        DEFAULT_MEMBER_LEASE_DURATION
    );
    let announce = Command::Lease { lease_ms: 5_000 };
    let mut restarted = state(4, vec![announce.clone()]);
    let mut info = node(1);
    info.versions.newest = 4;
    let up = Proposal::Up {
        node: info,
        previous_epoch: Epoch(2),
        process: 8,
    };
    restarted.apply(4, up).expect("the next epoch");
    assert_eq!(restarted.lease(node_id(1)), Duration::from_secs(5));
    let removed = state(4, vec![announce, Command::Remove { node: node_id(1) }]);
    assert_eq!(removed.lease(node_id(1)), DEFAULT_MEMBER_LEASE_DURATION);
}

#[test]
fn a_node_is_only_marked_as_down_after_its_whole_lease() {
    let (node, epoch) = (node_id(1), Epoch(2));
    let expire = |epoch, lease_ms| Proposal::Expire {
        node,
        epoch,
        lease_ms,
    };
    let mut state = state(4, vec![Command::Lease { lease_ms: 30_000 }]);
    // The leader has decided before it applied the announcement.
    assert_eq!(
        state.apply(4, expire(epoch, 10_000)),
        Err(Refusal::WrongStatus)
    );
    assert_eq!(
        state.apply(5, expire(Epoch(1), 30_000)),
        Err(Refusal::EpochEnded { newest: epoch })
    );
    let changes = state.apply(6, expire(epoch, 30_000)).expect("it is up");
    assert_eq!(changes.made, [Change::Down { node, epoch }]);
    assert_eq!(
        state.member(node).map(|it| it.status),
        Ok(MemberStatus::Down)
    );
}

#[test]
fn snapshots_with_leases_have_the_bytes_of_version_4() {
    let state = state(4, vec![Command::Lease { lease_ms: 5_000 }]);
    let written = golden(
        "01 00
         01 03 05 00x15 03x16 04 03 01
         02 01 'dunlin-1' 01 'dunlin-1.example:7883' 'north' 01 04 01 01 02 07 01 01 00
         37 01 88 27
         05 01 01 00 02 00
         08",
    );
    assert_eq!(state.snapshot().collect::<Vec<_>>(), [&written[..]]);
    let mut restore = SnapshotDecoder::default();
    restore.add(&written).expect("a known version");
    assert_eq!(restore.finish(), Ok(state));
}
