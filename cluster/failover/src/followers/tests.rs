//! Choice of followers in a cluster of three nodes.

use dunlin_meta::{OutdatedReplica, UnixTime};

use super::*;
use crate::testing::{apply_command, id, three_nodes, view_of};

/// Owner of store 1 in a cluster of three nodes, with a follower on node 2.
struct Owner {
    followers: Followers,
    view: ClusterView,
    id: StoreId,
    store: SessionStore,
    log_bytes: u64,
    start: Instant,
}

impl Owner {
    fn new(min_copies: usize, log_bytes: u64) -> Self {
        Owner::with_copies(2, Some(min_copies), log_bytes)
    }

    fn with_copies(copies: usize, min_copies: Option<usize>, log_bytes: u64) -> Self {
        let mut state = three_nodes();
        for node in [2, 3] {
            apply_command(&mut state, node, dunlin_meta::Command::Ready);
        }
        let view = view_of(&state, 1);
        let mut store = view.state.stores().next().expect("a store").1.clone();
        store.followers = vec![id(2)];
        let settings = ReplicationSettings {
            copies,
            min_copies,
            rebuild_after: Duration::from_secs(60),
            syncs: true,
        };
        let mut owner = Owner {
            followers: Followers::new(settings),
            view,
            id: StoreId::new(1).expect("not 0"),
            store,
            log_bytes,
            start: Instant::now(),
        };
        owner.plan(0);
        owner
    }

    fn record(&mut self, node: u64, events: &[StreamEvent], second: u64) {
        for event in events {
            self.followers
                .record(id(node), *event, self.start + Duration::from_secs(second));
        }
    }

    /// Names the followers, and returns the nodes that get a stream afterwards.
    fn plan(&mut self, second: u64) -> Vec<u64> {
        self.plan_once(second);
        self.plan_once(second)
    }

    fn decide(&mut self, second: u64) -> Plan {
        let situation = OwnerContext {
            view: &self.view,
            store: (self.id, &self.store),
            connected: &[id(2), id(3)].into(),
            log_bytes: self.log_bytes,
            is_stopping: false,
        };
        self.followers
            .plan(&situation, self.start + Duration::from_secs(second))
    }

    fn plan_once(&mut self, second: u64) -> Vec<u64> {
        let plan = self.decide(second);
        let dropped = self
            .store
            .followers
            .iter()
            .filter(|node| !plan.followers.contains(node));
        self.store
            .outdated
            .extend(dropped.map(|&node| OutdatedReplica {
                node,
                since: UnixTime(0),
                is_promoted: false,
            }));
        self.store.outdated.retain(|_| plan.followers.is_empty());
        self.store.followers = plan.followers;
        plan.streams.iter().map(|node| node.0.get()).collect()
    }
}

const RETURN: [StreamEvent; 2] = [StreamEvent::Responded, StreamEvent::CaughtUp];

#[test]
fn by_default_three_nodes_need_one_of_two_followers() {
    let mut owner = Owner::with_copies(3, None, 1 << 30);
    assert_eq!(owner.plan(0), [2, 3]);
    owner.record(3, &RETURN, 1);
    owner.plan(1);
    assert_eq!(owner.store.followers, [id(2), id(3)]);
    for node in [2, 3] {
        owner.record(node, &[StreamEvent::Failed], 2);
        owner.plan(2);
        assert_eq!(owner.store.followers, [id(3)]);
    }
    assert_eq!(owner.decide(2).needed, 1);
}

#[test]
fn a_large_store_continues_during_its_first_copy_after_the_cluster_has_grown() {
    for (log_bytes, needed_during_copy) in [(1 << 30, 0), (1 << 10, 1)] {
        let mut owner = Owner::with_copies(3, None, log_bytes);
        let three_nodes = owner.view.state.clone();
        let remove = dunlin_meta::Command::Remove { node: id(3) };
        apply_command(std::sync::Arc::make_mut(&mut owner.view.state), 1, remove);
        assert_eq!(owner.decide(0).needed, 0);
        owner.store.followers.clear();
        assert_eq!(owner.decide(0).needed, 0);

        owner.view.state = three_nodes;
        assert_eq!(owner.decide(1).needed, needed_during_copy);
        owner.record(2, &RETURN, 2);
        owner.plan(2);
        assert_eq!(owner.decide(2).needed, 1);
        owner.store.followers.clear();
        assert_eq!(owner.decide(3).needed, 1);
    }
}

#[test]
fn a_node_that_has_often_failed_is_tried_again_when_clients_wait_for_it() {
    let mut owner = Owner::with_copies(3, None, 1 << 30);
    owner.record(3, &[StreamEvent::Failed; 8], 0);
    assert_eq!(owner.plan(1), [2]);
    owner.record(2, &[StreamEvent::Failed], 1);
    owner.plan(1);
    assert_eq!(owner.plan(2), [2, 3]);
}

#[test]
fn a_returning_node_that_has_often_refused_its_store_is_tried_again_soon() {
    let mut owner = Owner::with_copies(3, None, 1 << 30);
    owner.id = owner.view.state.member(id(3)).expect("a member").store;
    owner.record(3, &[StreamEvent::Failed; 8], 0);
    assert_eq!(owner.plan(1), [2]);
    assert_eq!(owner.plan(5), [2, 3]);
}

#[test]
fn a_large_store_waits_for_its_follower() {
    let mut owner = Owner::new(1, 1 << 30);
    owner.record(2, &[StreamEvent::Failed], 0);
    assert_eq!((owner.plan(0), owner.store.followers.len()), (vec![2], 0));
    assert_eq!(owner.plan(59), [2]);
    assert_eq!(owner.plan(60), [2, 3]);
    owner.record(2, &RETURN, 61);
    assert_eq!(
        (owner.plan(61), owner.store.followers),
        (vec![2], vec![id(2)])
    );
}

#[test]
fn a_stalled_follower_is_replaced_unless_most_nodes_are_stalled() {
    let mut owner = Owner::new(1, 1 << 30);
    owner.view.stalled = [id(1), id(2)].into();
    assert_eq!(owner.plan(0), [2]);
    owner.view.stalled = [id(2)].into();
    assert_eq!(owner.plan(1), [2, 3]);
    assert_eq!(owner.store.followers, [id(2)]);
    owner.record(3, &RETURN, 2);
    assert_eq!(owner.plan(2), [3]);
    assert_eq!(owner.store.followers, [id(3)]);
}

#[test]
fn a_follower_that_stays_down_is_replaced_although_its_stream_works() {
    for (log_bytes, wait_seconds) in [(1 << 20, 20), (1 << 30, 60)] {
        let mut owner = Owner::new(1, log_bytes);
        owner.record(2, &RETURN, 0);
        let mut state = (*owner.view.state).clone();
        let epoch = state.member(id(2)).expect("a member").epoch;
        let down = dunlin_meta::Command::Down { node: id(2), epoch };
        apply_command(&mut state, 2, down);
        owner.view = view_of(&state, 1);
        assert_eq!(owner.plan(0), [2]);
        assert_eq!(owner.plan(wait_seconds - 1), [2]);
        assert_eq!(owner.plan(wait_seconds), [2, 3]);
        assert_eq!(owner.store.followers, [id(2)]);
        owner.record(3, &RETURN, wait_seconds);
        assert_eq!(owner.plan(wait_seconds), [3]);
        assert_eq!(owner.store.followers, [id(3)]);
    }
}

#[test]
fn a_small_store_gets_another_follower_at_once() {
    let mut owner = Owner::new(1, 1 << 20);
    owner.record(2, &[StreamEvent::Failed], 0);
    assert_eq!(owner.plan(0), [2, 3]);
    owner.record(3, &RETURN, 0);
    assert_eq!(
        (owner.plan(0), owner.store.followers),
        (vec![3], vec![id(3)])
    );
}

#[test]
fn a_needed_follower_stays_named_until_it_is_replaced() {
    let mut owner = Owner::new(2, 1 << 30);
    owner.record(2, &[StreamEvent::Failed], 0);
    assert_eq!(owner.plan(2), [2]);
    assert_eq!(owner.plan(3), [2, 3]);
    assert_eq!(owner.store.followers, [id(2)]);
    owner.record(3, &RETURN, 9);
    owner.plan(9);
    assert_eq!(owner.store.followers, [id(3)]);
}

#[test]
fn a_follower_stays_until_the_placed_node_has_caught_up() {
    let mut owner = Owner::new(1, 1 << 30);
    owner.store.placement = vec![id(3)];
    assert_eq!(owner.plan(1), [2, 3]);
    assert_eq!(owner.store.followers, [id(2)]);
    owner.record(3, &RETURN, 9);
    assert_eq!(
        (owner.plan(9), owner.store.followers),
        (vec![3], vec![id(3)])
    );
}

#[test]
fn an_outdated_replica_is_surplus_once_the_placement_has_returned_to_a_working_follower() {
    let mut owner = Owner::new(2, 1 << 30);
    owner.store.outdated = vec![OutdatedReplica {
        node: id(3),
        since: UnixTime(0),
        is_promoted: false,
    }];
    owner.store.placement = vec![id(2)];
    assert!(!owner.decide(0).has_surplus_replica);
    owner.record(2, &RETURN, 1);
    owner.store.placement = vec![id(3)];
    assert!(!owner.decide(1).has_surplus_replica);
    owner.store.placement = vec![id(2)];
    assert!(owner.decide(2).has_surplus_replica);
    owner.record(2, &[StreamEvent::Failed], 3);
    assert!(!owner.decide(3).has_surplus_replica);
}

#[test]
fn the_copy_on_a_leaving_node_is_replaced_before_it_is_given_up() {
    for (leaving, followers) in [(1, vec![id(2), id(3)]), (2, vec![id(3)])] {
        let mut owner = Owner::new(1, 1 << 30);
        let leave = dunlin_meta::Command::SetLeaving {
            node: id(leaving),
            is_leaving: true,
        };
        apply_command(std::sync::Arc::make_mut(&mut owner.view.state), 1, leave);
        assert_eq!(owner.plan(1), [2, 3]);
        assert_eq!(owner.store.followers, [id(2)]);
        owner.record(3, &RETURN, 9);
        owner.plan(9);
        assert_eq!(owner.store.followers, followers);
    }
}

#[test]
fn a_full_disk_gets_a_new_replica_only_as_the_last_resort() {
    for (min_copies, full, expected) in [
        (1, vec![2, 3], vec![]),
        (2, vec![2], vec![3]),
        (2, vec![2, 3], vec![2]),
    ] {
        let mut owner = Owner::new(min_copies, 0);
        owner.store.followers.clear();
        for node in full {
            owner
                .view
                .conditions
                .entry(id(node))
                .or_default()
                .is_disk_full = true;
        }
        assert_eq!(owner.plan(0), expected);
    }
}

#[test]
fn a_follower_without_room_is_replaced_by_another_full_node() {
    let mut owner = Owner::new(2, 1 << 30);
    for node in [2, 3] {
        let condition = owner.view.conditions.entry(id(node)).or_default();
        condition.is_disk_full = true;
    }
    assert_eq!(owner.plan(0), [2]);
    for second in [0, 2] {
        owner.record(2, &[StreamEvent::Failed, StreamEvent::Responded], second);
    }
    assert_eq!(owner.plan(3), [2, 3]);
    owner.record(3, &RETURN, 4);
    assert_eq!(owner.plan(4), [3]);
    assert_eq!(owner.store.followers, [id(3)]);
}

#[test]
fn only_an_owner_with_a_failed_follower_has_timeouts() {
    let mut owner = Owner::new(1, 0);
    owner.record(2, &[StreamEvent::Responded, StreamEvent::CaughtUp], 0);
    owner.plan(0);
    assert!(!owner.followers.has_timeouts(owner.start));
    owner.record(2, &[StreamEvent::Failed], 0);
    assert!(owner.followers.has_timeouts(owner.start));
}
