//! Even distribution of replicas over machines, zones and nodes, which the leader decides.

use std::collections::BTreeMap;

use dunlin_meta::{Member, MemberStatus, NodeId, StoreId};
use dunlin_node::ClusterView;

/// Cost of two copies of a store in one zone, which outweighs any uneven number of replicas per node.
const SAME_ZONE_COST: i64 = 1 << 20;
/// Cost of two copies of a store on one machine.
const SAME_MACHINE_COST: i64 = 1 << 30;

/// Returns the stores whose replicas should move, with their new nodes. Moves a replica only if that improves the
/// distribution, and never because a node is down, since moving a replica copies the whole store.
pub(crate) fn plan_replica_moves(
    view: &ClusterView,
    followers: usize,
) -> Vec<(StoreId, Vec<NodeId>)> {
    let state = &view.state;
    let ready: Vec<_> = state
        .nodes()
        .filter(|member| member.status == MemberStatus::Ready)
        .map(|member| member.node.id)
        .filter(|node| !state.is_leaving(*node))
        .collect();
    // A node whose machine is unknown would look like the best choice.
    if !ready.iter().all(|node| view.conditions.contains_key(node)) {
        return Vec::new();
    }
    let stores = state.stores().filter_map(|(id, store)| {
        let home = state.preferred_owner(id)?.node.id;
        let current = if store.placement.is_empty() {
            &store.followers
        } else {
            &store.placement
        };
        let replicas = current
            .iter()
            .copied()
            .filter(|node| *node != home && !state.is_leaving(*node))
            .take(followers);
        Some((id, [home].into_iter().chain(replicas).collect()))
    });
    let (ids, copies): (Vec<_>, Vec<_>) = stores.unzip();
    let has_room = |node: &NodeId| !view.is_disk_full(*node);
    let mut targets: Vec<_> = ready.iter().copied().filter(has_room).collect();
    targets.retain(|node| !view.is_too_slow(*node));
    let mut layout = Layout::new(copies, |one, other| shared_risk(view, one, other));
    layout.add_missing_replicas(followers, &targets);
    while layout.try_move_replica_to_lower_cost(&ready, &targets) {}
    // An owner that wants a single replica would copy its store if the order changed.
    let wants_several = |node: &NodeId| {
        let store = state
            .member(*node)
            .ok()
            .and_then(|it| state.store(it.store));
        store.is_some_and(|store| store.wanted_copies > Some(2))
    };
    layout.spread_first_replicas(&Vec::from_iter(ready.into_iter().filter(wants_several)));
    let placed = ids
        .into_iter()
        .zip(layout.copies)
        .map(|(id, copies)| (id, copies[1..].to_vec()));
    placed
        .filter(|(id, nodes)| {
            state
                .store(*id)
                .is_some_and(|store| store.placement != *nodes)
        })
        .collect()
}

/// Returns the cost of having copies of one store on both nodes, because they can fail together.
pub(crate) fn shared_risk(view: &ClusterView, one: NodeId, other: NodeId) -> i64 {
    let zone = |node| {
        view.state
            .member(node)
            .map_or("", |member: &Member| &member.node.zone)
    };
    let is_same_zone = !zone(one).is_empty() && zone(one) == zone(other);
    let is_same_machine = view.share_machine(one, other) == Some(true);
    i64::from(is_same_machine) * SAME_MACHINE_COST + i64::from(is_same_zone) * SAME_ZONE_COST
}

/// Position of a replica in [`Layout::copies`]: the index of the store, and the index in that store's list of nodes.
type Slot = (usize, usize);

/// Placement of the copies of all stores on nodes. Its cost, which is to be minimized, is the sum of the penalties for
/// two copies of a store in one zone or on one machine, plus the squared number of replicas on each node.
struct Layout<R> {
    /// For each store, the node that it belongs to, and then the nodes with replicas.
    copies: Vec<Vec<NodeId>>,
    replicas_on: BTreeMap<NodeId, i64>,
    shared_risk: R,
}

impl<R: Fn(NodeId, NodeId) -> i64> Layout<R> {
    fn new(copies: Vec<Vec<NodeId>>, shared_risk: R) -> Self {
        let mut replicas_on = BTreeMap::new();
        for node in copies.iter().flat_map(|nodes| &nodes[1..]) {
            *replicas_on.entry(*node).or_default() += 1;
        }
        Layout {
            copies,
            replicas_on,
            shared_risk,
        }
    }

    /// Adds missing replicas.
    fn add_missing_replicas(&mut self, followers: usize, targets: &[NodeId]) {
        for store in 0..self.copies.len() {
            for slot in (self.copies[store].len()..=followers).map(|place| (store, place)) {
                let free = targets
                    .iter()
                    .filter(|node| !self.copies[store].contains(node));
                let Some(&node) =
                    free.min_by_key(|node| self.penalty_for_adding_replica(slot, **node))
                else {
                    break;
                };
                self.copies[store].push(node);
                *self.replicas_on.entry(node).or_default() += 1;
            }
        }
    }

    /// Lowers the cost by moving one replica. If no single move helps, moves one replica and then a second one to the
    /// node that the first has left. Only considers stores whose copies are all on `ready` nodes. Returns whether a
    /// replica has moved.
    fn try_move_replica_to_lower_cost(&mut self, ready: &[NodeId], targets: &[NodeId]) -> bool {
        let stores = self.copies.iter().enumerate();
        let stores = stores.filter(|(_, nodes)| nodes.iter().all(|node| ready.contains(node)));
        let slots =
            stores.flat_map(|(store, nodes)| (1..nodes.len()).map(move |place| (store, place)));
        let slots: Vec<_> = slots.collect();
        let moves = || {
            slots
                .iter()
                .flat_map(|slot| targets.iter().map(move |to| (*slot, *to)))
        };
        if let Some((slot, to)) =
            moves().find(|(slot, to)| self.cost_reduction_of_move(*slot, *to) > Some(0))
        {
            self.move_replica(slot, to);
            return true;
        }
        for (slot, to) in moves() {
            let Some(gain) = self.cost_reduction_of_move(slot, to) else {
                continue;
            };
            let vacated = self.move_replica(slot, to);
            let is_better =
                |second: &&Slot| self.cost_reduction_of_move(**second, vacated) > Some(-gain);
            if let Some(&second) = slots
                .iter()
                .find(is_better)
                .filter(|_| targets.contains(&vacated))
            {
                self.move_replica(second, vacated);
                return true;
            }
            self.move_replica(slot, vacated);
        }
        false
    }

    /// Orders the replicas of each store so that few stores have their first one, which takes over, on the same node.
    /// Only changes stores whose copies are all on `ready` nodes.
    fn spread_first_replicas(&mut self, ready: &[NodeId]) {
        let firsts_on = |copies: &[Vec<NodeId>], node| {
            let firsts = copies.iter().filter(|nodes| nodes.get(1) == Some(&node));
            firsts.count()
        };
        // Each swap lowers the sum of the squared counts, so the loop ends.
        while let Some(store) = self.copies.iter().position(|nodes| {
            matches!(nodes[..], [_, first, second, ..]
                if firsts_on(&self.copies, first) > firsts_on(&self.copies, second) + 1)
                && nodes.iter().all(|node| ready.contains(node))
        }) {
            self.copies[store].swap(1, 2);
        }
    }

    /// Returns by how much moving a replica to the node `to` lowers the cost of the layout, which penalizes copies that
    /// can fail together and uneven numbers of replicas. `None` if that node already has a copy of the store.
    fn cost_reduction_of_move(&self, slot @ (store, place): Slot, to: NodeId) -> Option<i64> {
        let nodes = &self.copies[store];
        // Adding a replica to a node that has n costs (n + 1)² - n² = 2n + 1. The current node's n already
        // includes this replica, so removing it saves only n² - (n - 1)² = 2n - 1, which is 2 less.
        (!nodes.contains(&to)).then(|| {
            self.penalty_for_adding_replica(slot, nodes[place])
                - 2
                - self.penalty_for_adding_replica(slot, to)
        })
    }

    /// Returns the cost of a further replica on a node, given the other copies of its store.
    fn penalty_for_adding_replica(&self, (store, place): Slot, node: NodeId) -> i64 {
        let others = self.copies[store]
            .iter()
            .enumerate()
            .filter(|(at, _)| *at != place);
        let risk: i64 = others
            .map(|(_, other)| (self.shared_risk)(node, *other))
            .sum();
        risk + 2 * self.replicas_on.get(&node).copied().unwrap_or(0) + 1
    }

    /// Moves a replica, and returns its previous node.
    fn move_replica(&mut self, (store, place): Slot, to: NodeId) -> NodeId {
        debug_assert!(place > 0, "only replicas move");
        debug_assert!(
            !self.copies[store].contains(&to),
            "a node has at most one copy of a store"
        );
        let from = std::mem::replace(&mut self.copies[store][place], to);
        let count = self.replicas_on.entry(from).or_default();
        debug_assert!(*count > 0, "each replica is counted");
        *count -= 1;
        *self.replicas_on.entry(to).or_default() += 1;
        from
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    fn zone(node: NodeId) -> u64 {
        node.0.get() % 3
    }

    fn settled(copies: Vec<Vec<NodeId>>, followers: usize, ready: &[NodeId]) -> Vec<Vec<NodeId>> {
        let mut layout = Layout::new(copies, |one, other| {
            i64::from(zone(one) == zone(other)) * SAME_ZONE_COST
        });
        layout.add_missing_replicas(followers, ready);
        while layout.try_move_replica_to_lower_cost(ready, ready) {}
        layout.spread_first_replicas(ready);
        layout.copies
    }

    #[test]
    fn replicas_are_spread_evenly_over_other_zones() {
        let nodes: Vec<_> = (1..=9).map(id).collect();
        for (followers, busy) in
            (1..=2).flat_map(|followers| (0..9).map(move |busy| (followers, busy)))
        {
            let piled =
                |home: &NodeId| vec![*home, nodes[(busy + usize::from(nodes[busy] == *home)) % 9]];
            let copies = settled(nodes.iter().map(piled).collect(), followers, &nodes);
            for node in &nodes {
                let held = copies.iter().filter(|it| it[1..].contains(node));
                assert_eq!(held.count(), followers, "{copies:?}");
            }
            for nodes in &copies {
                let zones: std::collections::BTreeSet<_> =
                    nodes.iter().copied().map(zone).collect();
                assert_eq!(zones.len(), followers + 1, "{copies:?}");
            }
            assert_eq!(
                settled(copies.clone(), followers, &nodes[1..]),
                copies,
                "a restart moves nothing"
            );
        }
    }

    #[test]
    fn each_of_three_nodes_takes_over_first_for_one_other() {
        let nodes = [1, 2, 3].map(id);
        let copies = settled(nodes.map(|home| vec![home]).into(), 2, &nodes);
        let mut firsts: Vec<_> = copies.iter().map(|copies| copies[1]).collect();
        firsts.sort_unstable();
        assert_eq!(firsts, nodes);
    }

    #[test]
    fn a_new_node_takes_one_replica() {
        let nodes = [1, 2, 3, 4].map(id);
        let before = settled(
            nodes[..3].iter().map(|home| vec![*home]).collect(),
            1,
            &nodes[..3],
        );
        let after = settled([before.clone(), vec![vec![nodes[3]]]].concat(), 1, &nodes);
        let mut followers: Vec<_> = after.iter().map(|copies| copies[1]).collect();
        followers.sort_unstable();
        assert_eq!(followers, nodes);
        // The new node shares a zone with the first one, so a second replica may have to make room.
        assert!(
            before
                .iter()
                .zip(&after)
                .filter(|(old, new)| old != new)
                .count()
                <= 2
        );
    }
}
