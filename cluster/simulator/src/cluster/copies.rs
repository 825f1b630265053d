//! Tracks which machines have the acknowledged changes of each session store, according to the metadata log.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_meta::{ClusterState, NodeId, StoreId};

use crate::time::SimTime;

/// The copies of all stores. Machines are identified by the ID of their regular node.
#[derive(Default)]
pub struct Copies {
    by_store: BTreeMap<StoreId, StoreCopies>,
    /// Machines that were destroyed with their disks.
    pub lost: BTreeSet<NodeId>,
    /// Time since which the cluster has enough nodes to require a second disk by default.
    large_since: Option<SimTime>,
}

#[derive(Default)]
struct StoreCopies {
    /// Machines of the owner and of the followers.
    current: Vec<NodeId>,
    /// While the store has no follower: the last machine other than the owner's that had all changes, and the time until
    /// which it had them.
    last_replica: Option<(NodeId, SimTime)>,
    /// Time at which the number of current copies last grew.
    grown_at: Option<SimTime>,
    /// Number of current copies before `grown_at`.
    count_before: usize,
}

/// Effect of the loss of a machine on the session stores.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MachineLossEffect {
    /// Losing the machine would lose data that the cluster guarantees to keep: some session store would have no copy
    /// left, or only a copy that lacks changes that were acknowledged as replicated.
    Fatal,
    /// Losing the machine would lose the changes that some session store has made since this time, because the store's
    /// only other copy is a replica that has been outdated since then.
    ChangesSince(SimTime),
    None,
}

impl Copies {
    /// Records a new state of the cluster.
    pub fn record_current_store_copies(&mut self, state: &ClusterState, now: SimTime) {
        let is_large = state.default_min_copies() > 1;
        self.large_since = is_large.then(|| self.large_since.unwrap_or(now));
        self.by_store.retain(|id, _| state.store(*id).is_some());
        for (id, store) in state.stores() {
            let holder = state.failover_parent(store.owner).unwrap_or(store.owner);
            let mut current = store.followers.clone();
            current.push(holder);
            let copies = self.by_store.entry(id).or_default();
            let is_kept = |node: &NodeId| store.outdated_on(*node).is_some() && *node != holder;
            if current.len() > 1 {
                copies.last_replica = None;
            } else if current != copies.current {
                let mut dropped = copies.current.iter().copied().filter(is_kept);
                copies.last_replica = dropped
                    .find(|it| !self.lost.contains(it))
                    .map(|it| (it, now));
            }
            copies.last_replica = copies.last_replica.filter(|(node, _)| is_kept(node));
            if current.len() > copies.current.len() {
                (copies.grown_at, copies.count_before) = (Some(now), copies.current.len());
            }
            copies.current = current;
        }
    }

    /// Returns whether the cluster has had at least three nodes ever since `time`.
    pub fn is_large_since(&self, time: SimTime) -> bool {
        self.large_since.is_some_and(|since| since <= time)
    }

    /// Returns the last time at which a store had fewer than `count` current copies, as far as its latest changes show.
    pub fn last_time_store_had_copies_below(
        &self,
        store: StoreId,
        count: usize,
        now: SimTime,
    ) -> Option<SimTime> {
        let copies = self.by_store.get(&store)?;
        if copies.current.len() < count {
            return Some(now);
        }
        copies.grown_at.filter(|_| copies.count_before < count)
    }

    /// Returns the worst effect that the loss of a further machine would have on a store.
    pub fn effect_of_losing(&self, machine: NodeId) -> MachineLossEffect {
        let is_left = |node: &NodeId| *node != machine && !self.lost.contains(node);
        let damage = |copies: &StoreCopies| match copies.last_replica {
            _ if copies.current.iter().any(is_left) => MachineLossEffect::None,
            // An earlier loss of a machine has already caused this damage, and losing `machine` adds none.
            Some((node, _)) if is_left(&node) && !copies.current.contains(&machine) => {
                MachineLossEffect::None
            }
            Some((node, since)) if is_left(&node) => MachineLossEffect::ChangesSince(since),
            _ => MachineLossEffect::Fatal,
        };
        self.by_store
            .values()
            .map(damage)
            .min()
            .unwrap_or(MachineLossEffect::Fatal)
    }

    /// Returns the stores whose last current copy is on a machine.
    pub fn stores_with_last_copy_on(&self, machine: NodeId) -> Vec<StoreId> {
        let stores = self.by_store.iter().filter(|(_, copies)| {
            let left = copies
                .current
                .iter()
                .filter(|node| !self.lost.contains(node));
            left.eq([&machine])
        });
        stores.map(|(id, _)| *id).collect()
    }

    /// Returns the stores whose current copies are all lost, with the machine that has the best outdated replica.
    pub fn replicas_to_promote(&self) -> impl Iterator<Item = (StoreId, NodeId)> {
        let is_lost = |copies: &StoreCopies| copies.current.iter().all(|it| self.lost.contains(it));
        let lost = self
            .by_store
            .iter()
            .filter(move |(_, copies)| is_lost(copies));
        lost.filter_map(|(id, copies)| Some((*id, copies.last_replica?.0)))
    }

    /// Returns the machines of the followers of a store, and then that of its owner.
    pub fn current(&self, store: StoreId) -> &[NodeId] {
        self.by_store
            .get(&store)
            .map_or(&[], |copies| &copies.current)
    }
}
