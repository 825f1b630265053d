//! Detects returning nodes that wait for each other.
//!
//! A returning node normally runs no failover instances, and it only comes up when an instance has given its store back.
//! If returning nodes have the only usable copies of each other's stores, one of them must make an exception.

use std::collections::BTreeSet;

use dunlin_meta::{ClusterState, NodeId};
use dunlin_node::ClusterView;

/// Returns whether this node waits for its store, and only returning nodes that in turn wait for this one could serve
/// it. `connected` are the nodes to which this node has a link.
pub(crate) fn is_deadlocked(view: &ClusterView, connected: &BTreeSet<NodeId>) -> bool {
    if !view.is_current {
        return false;
    }
    let state = &*view.state;
    let is_running =
        |node: &NodeId| *node == view.me || state.is_up(*node) || connected.contains(node);
    let mut reached = BTreeSet::new();
    let mut unvisited = vec![view.me];
    while let Some(node) = unvisited.pop() {
        let Some(awaited) = awaited_nodes(state, node) else {
            // This node is not stuck, so it is going to end the waits that lead to it.
            return false;
        };
        for other in awaited.into_iter().filter(is_running) {
            if reached.insert(other) {
                unvisited.push(other);
            }
        }
    }
    reached.contains(&view.me)
}

/// Returns the nodes that could run a failover instance for the store of `node`. Returns `None` unless `node` is a
/// returning node whose store no process serves.
fn awaited_nodes(state: &ClusterState, node: NodeId) -> Option<Vec<NodeId>> {
    let id = state.member(node).ok()?.store;
    let store = state.store(id)?;
    // A node that has inherited the store of a removed node owns it, but doesn't serve it.
    let is_loaded = state.member(store.owner).ok()?.store == id;
    if store.owner == node || is_loaded && state.is_up(store.owner) {
        return None;
    }
    let machine = state.machine_of(store.owner);
    let could_serve = |other: &NodeId| {
        *other == machine || store.followers.contains(other) || store.is_promoted(*other)
    };
    let nodes = state.nodes().map(|member| member.node.id);
    let others = nodes.filter(|other| *other != node);
    Some(others.filter(could_serve).collect())
}

#[cfg(test)]
mod tests {
    use dunlin_meta::{Command, NodeInfo, Proposal, StoreId, TokenHash, UnixTime};

    use super::*;
    use crate::testing::{apply_command, follow, id, three_nodes, view_of};

    /// Node that is down, and has run most of the failover instances.
    const LOST: u64 = 5;
    /// Node that stays up.
    const HEALTHY: u64 = 6;

    /// A returning node, the parent of its failover instance, and the followers of that instance.
    type Failover = (u64, u64, &'static [u64]);

    const PAIR: &[Failover] = &[(1, LOST, &[2]), (2, LOST, &[1])];

    /// Returns a cluster of six nodes, in which [`LOST`], the returning nodes and their instances are down.
    fn cluster(failovers: &[Failover]) -> ClusterState {
        let mut state = three_nodes();
        for number in 4..=HEALTHY {
            let join = Command::Join {
                node: info(&state, number),
                token: TokenHash([0; 32]),
                now: UnixTime(0),
            };
            apply_command(&mut state, 1, join);
            mark_up(&mut state, number);
        }
        for &(node, parent, followers) in failovers {
            let store = store_of(&state, node);
            follow(&mut state, store, node, parent);
            mark_down(&mut state, node);
            let start = Command::StartFailover {
                node: info(&state, instance_of(node)),
                store,
                parent: id(parent),
            };
            apply_command(&mut state, HEALTHY, start);
            set_followers(&mut state, node, followers);
        }
        mark_down(&mut state, LOST);
        state
    }

    fn instance_of(node: u64) -> u64 {
        10 + node
    }

    fn store_of(state: &ClusterState, node: u64) -> StoreId {
        state.member(id(node)).expect("a member").store
    }

    fn info(state: &ClusterState, number: u64) -> NodeInfo {
        NodeInfo {
            id: id(number),
            name: format!("n{number}"),
            ..state.member(id(1)).expect("a member").node.clone()
        }
    }

    /// Lets the instance for `node` come up, name its followers, and go down.
    fn set_followers(state: &mut ClusterState, node: u64, followers: &[u64]) {
        let store = store_of(state, node);
        mark_up(state, instance_of(node));
        let command = Command::SetFollowers {
            store,
            incarnation: state.store(store).expect("a store").incarnation,
            followers: followers.iter().copied().map(id).collect(),
            are_enough: false,
            now: UnixTime(0),
        };
        apply_command(state, instance_of(node), command);
        mark_down(state, instance_of(node));
    }

    fn mark_up(state: &mut ClusterState, number: u64) {
        let up = Proposal::Up {
            node: info(state, number),
            previous_epoch: state.member(id(number)).expect("a member").epoch,
            process: number,
        };
        let applied = state.apply(state.last_applied() + 1, up);
        assert_eq!(applied.expect("a valid proposal").refused, []);
    }

    fn mark_down(state: &mut ClusterState, number: u64) {
        let node = id(number);
        let epoch = state.member(node).expect("a member").epoch;
        apply_command(state, HEALTHY, Command::Down { node, epoch });
    }

    fn is_node_1_deadlocked(state: &ClusterState, connected: &[u64]) -> bool {
        let connected = connected.iter().copied().map(id).collect();
        is_deadlocked(&view_of(state, 1), &connected)
    }

    #[test]
    fn only_waits_that_lead_back_and_have_no_other_end_are_a_deadlock() {
        let check = |name: &str, failovers: &[Failover], connected: &[u64], expected: bool| {
            let is_found = is_node_1_deadlocked(&cluster(failovers), connected);
            assert_eq!(is_found, expected, "{name}");
        };
        check("no failover", &[], &[2], false);
        check("two nodes", PAIR, &[2], true);
        check("the other node doesn't run", PAIR, &[], false);
        check("the parent is starting", PAIR, &[2, LOST], false);
        let ring: &[Failover] = &[(1, LOST, &[2]), (2, LOST, &[3]), (3, LOST, &[1])];
        check("three nodes", ring, &[2, 3], true);
        check("a gap in the ring", ring, &[2], false);
        let parents: &[Failover] = &[(1, 2, &[]), (2, 1, &[])];
        check("parents of down instances", parents, &[2], true);
        let loaded: &[Failover] = &[(1, LOST, &[1, 2]), (2, LOST, &[2, 1])];
        check("both have caught up", loaded, &[2], true);
        let alone: &[Failover] = &[(1, LOST, &[1, 2]), (2, LOST, &[])];
        check("no wait for itself", alone, &[2], false);
        let branch: &[Failover] = &[(1, LOST, &[2, 3]), (2, LOST, &[1]), (3, LOST, &[])];
        check("a further follower is down", branch, &[2], true);
        check("a further follower is stuck", branch, &[2, 3], true);
        let helped: &[Failover] = &[(1, LOST, &[2]), (2, LOST, &[1, HEALTHY])];
        check("a follower is up", helped, &[2], false);
        let outside: &[Failover] = &[(1, LOST, &[2]), (2, LOST, &[3]), (3, LOST, &[2])];
        check("a cycle of other nodes", outside, &[2, 3], false);
    }

    #[test]
    fn heirs_of_a_removed_node_wait_for_each_other() {
        let mut state = cluster(PAIR);
        apply_command(&mut state, HEALTHY, Command::Remove { node: id(LOST) });
        assert!(is_node_1_deadlocked(&state, &[2]));
    }

    #[test]
    fn an_outdated_replica_counts_once_it_is_promoted() {
        let mut state = cluster(PAIR);
        set_followers(&mut state, 1, &[]);
        assert!(!is_node_1_deadlocked(&state, &[2]));
        let promote = Command::Promote {
            store: store_of(&state, 1),
            node: id(2),
        };
        apply_command(&mut state, HEALTHY, promote);
        assert!(is_node_1_deadlocked(&state, &[2]));
    }

    #[test]
    fn a_served_store_or_an_old_view_shows_no_deadlock() {
        let mut state = cluster(PAIR);
        let mut view = view_of(&state, 1);
        view.is_current = false;
        assert!(!is_deadlocked(&view, &[id(2)].into()));
        mark_up(&mut state, instance_of(2));
        assert!(!is_node_1_deadlocked(&state, &[2]));
    }
}
