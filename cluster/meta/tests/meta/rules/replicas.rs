//! Tests of the rules for followers and outdated replicas.

use dunlin_meta::{
    Command, NodeId, NodeInfo, Proposal, Refusal, SessionStore, SnapshotDecoder, UnixTime, Versions,
};

use super::{CLIENT, Log};
use crate::arbitrary::{TOKEN, node, node_id, store_id};
use crate::golden::golden;

fn updated(number: u64) -> NodeInfo {
    NodeInfo {
        versions: Versions {
            oldest: 1,
            ..Versions::SUPPORTED
        },
        ..node(number)
    }
}

fn ids(numbers: &[u64]) -> Vec<NodeId> {
    numbers.iter().copied().map(node_id).collect()
}

impl Log {
    /// Creates a cluster of four nodes with version 4, in which store 2 has a session and these followers.
    fn with_followers(followers: &[u64]) -> Log {
        let mut log = Log::with(4);
        (1..=4).for_each(|number| log.restart(number));
        log.command(1, Command::Version { version: 4 })
            .expect("all nodes are updated");
        let (client, store) = (CLIENT, store_id(2));
        log.command(2, Command::BeginSession { client, store })
            .expect("it owns the store");
        log.follow(2, followers, true);
        log
    }

    fn restart(&mut self, number: u64) {
        let up = Proposal::Up {
            previous_epoch: self.epoch(number),
            node: updated(number),
            process: self.index,
        };
        self.write(up).expect("it owns its store");
    }

    fn store(&self) -> &SessionStore {
        self.state.store(store_id(2)).expect("a store")
    }

    fn outdated(&self) -> Vec<NodeId> {
        self.store().outdated.iter().map(|it| it.node).collect()
    }

    fn follow(&mut self, owner: u64, followers: &[u64], are_enough: bool) {
        let command = Command::SetFollowers {
            store: store_id(2),
            incarnation: self.store().incarnation,
            followers: ids(followers),
            are_enough,
            now: UnixTime(7),
        };
        self.command(owner, command).expect("it owns the store");
    }

    fn fail_over(&mut self, instance: u64, parent: u64) -> Result<(), Refusal> {
        let command = Command::StartFailover {
            node: updated(instance),
            store: store_id(2),
            parent: node_id(parent),
        };
        self.command(1, command).map(drop)
    }

    fn promote(&mut self, number: u64) -> Result<(), Refusal> {
        let (store, node) = (store_id(2), node_id(number));
        self.command(1, Command::Promote { store, node }).map(drop)
    }
}

#[test]
fn an_outdated_replica_is_kept_until_there_are_enough_followers() {
    let mut log = Log::with_followers(&[3]);
    log.follow(2, &[], false);
    assert_eq!(log.outdated(), ids(&[3]));
    log.follow(2, &[3], true);
    assert_eq!(log.outdated(), []);
    log.follow(2, &[], false);
    log.follow(2, &[4], true);
    assert_eq!(log.outdated(), []);
    let (store, nodes) = (store_id(2), ids(&[4]));
    log.command(1, Command::PlaceReplicas { store, nodes })
        .expect("members");
    log.follow(2, &[3], true);
    assert_eq!(log.outdated(), ids(&[4]), "the replica returns to node 4");
}

#[test]
fn only_a_promoted_replica_serves_an_outdated_store() {
    let mut log = Log::with_followers(&[3, 4]);
    log.follow(2, &[4], false);
    assert_eq!(log.promote(3), Err(Refusal::WrongStatus));
    log.down(2).expect("it is up");
    assert_eq!(
        log.promote(3),
        Err(Refusal::WrongStatus),
        "node 4 can take over"
    );
    log.down(4).expect("it is up");
    assert_eq!(log.fail_over(5, 3), Err(Refusal::NotOwner));
    assert_eq!(log.promote(1), Err(Refusal::NotOwner));
    log.promote(3).expect("nothing better is left");
    log.restart(2);
    log.down(2).expect("it is up");
    assert_eq!(
        log.fail_over(5, 3),
        Err(Refusal::NotOwner),
        "the owner was back"
    );
    log.promote(3).expect("nothing better is left");
    log.fail_over(5, 3).expect("it is promoted");
    assert_eq!(log.store().followers, []);
    assert_eq!(log.outdated(), ids(&[2, 4]));
}

#[test]
fn only_the_loss_of_its_last_current_copy_leaves_a_store_outdated() {
    let owner_after_loss = |log: &Log, lost: u64| {
        let store = log.state.store_left_outdated_by(node_id(lost));
        store.map(|store| store.owner)
    };
    let mut log = Log::with_followers(&[]);
    assert_eq!(owner_after_loss(&log, 2), None, "no replica is left");
    log.follow(2, &[3, 4], true);
    log.follow(2, &[4], false);
    assert_eq!(owner_after_loss(&log, 2), None, "node 4 is current");
    log.follow(2, &[], false);
    assert_eq!(owner_after_loss(&log, 2), Some(node_id(2)));
    assert_eq!(owner_after_loss(&log, 4), None, "the owner is left");

    // The copy of a failover instance is on the disk of its parent.
    log.follow(2, &[4], false);
    log.down(2).expect("it is up");
    log.fail_over(5, 4).expect("it is a follower");
    assert_eq!(owner_after_loss(&log, 2), None, "the instance is left");
    assert_eq!(owner_after_loss(&log, 4), Some(node_id(5)));

    let end = Command::EndSession {
        client: CLIENT,
        generation: log.state.session(CLIENT).expect("a session").generation,
    };
    log.command(1, end).expect("an existing session");
    assert_eq!(owner_after_loss(&log, 4), None, "no session is left");
}

#[test]
fn the_second_follower_stays_through_failover_and_failback() {
    let mut log = Log::with_followers(&[3, 4]);
    log.down(2).expect("it is up");
    log.fail_over(5, 3).expect("it is a follower");
    assert_eq!(
        (log.store().followers.clone(), log.outdated()),
        (ids(&[4]), ids(&[2]))
    );
    log.restart(5);
    log.follow(5, &[4, 2], true);
    log.command(5, Command::FailBack { store: store_id(2) })
        .expect("node 2 is a follower");
    assert_eq!(log.store().owner, node_id(2));
    assert_eq!(
        (log.store().followers.clone(), log.outdated()),
        (ids(&[4]), ids(&[3]))
    );
}

#[test]
fn a_returning_node_gets_its_store_from_a_lost_instance() {
    let mut log = Log::with_followers(&[3]);
    log.down(2).expect("it is up");
    log.fail_over(5, 3).expect("it is a follower");
    log.restart(5);
    log.follow(5, &[2], true);
    log.down(5).expect("it is up");
    assert_eq!(
        log.store().owner,
        node_id(5),
        "node 3 restarts the instance"
    );
    log.down(3).expect("it is up");
    assert_eq!(log.state.member(node_id(5)), Err(Refusal::Removed));
    log.restart(2);
}

#[test]
fn an_empty_node_does_not_replace_a_store_with_an_outdated_replica() {
    let mut log = Log::with_followers(&[3]);
    log.follow(2, &[], false);
    log.down(2).expect("it is up");
    let replace = Command::Replace {
        node: updated(6),
        token: TOKEN,
        now: UnixTime(19),
        replaced: node_id(2),
    };
    log.command(1, replace).expect("a valid token");
    assert!(log.state.session(CLIENT).is_some());
    assert!(log.store().owner == node_id(3) && log.store().is_promoted(node_id(3)));
    log.fail_over(5, 3).expect("it is promoted");
    assert_eq!(log.outdated(), []);
}

#[test]
fn snapshots_contain_the_replicas_with_the_bytes_of_version_4() {
    let mut log = Log::with_followers(&[1]);
    let (store, nodes) = (store_id(2), ids(&[1]));
    log.command(1, Command::PlaceReplicas { store, nodes })
        .expect("members");
    log.follow(2, &[3, 4], true);
    let snapshot = log.state.snapshot().next().expect("a chunk");
    let item = golden("2b 02 02 03 04 01 01 07 00 01 01");
    assert!(snapshot.windows(item.len()).any(|bytes| bytes == item));
    let mut decoder = SnapshotDecoder::default();
    decoder.add(&snapshot).expect("version 4");
    assert_eq!(decoder.finish(), Ok(log.state));
}
