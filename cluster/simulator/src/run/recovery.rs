//! Last phase of a run, in which all faults are repaired and the cluster must recover.

use std::collections::BTreeMap;
use std::time::Duration;

use dunlin_meta::StoreId;

use super::device::Device;
use super::feed_clients::FeedClient;
use super::world::World;
use super::{RECOVERY_TIMEOUT, Run, SETTLE_TIME, stores};
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

/// Time within which the next session must leave the store of a removed node, or the cluster must recover after the last
/// one. It covers the pause of a queue or stream after a failed move, which is four times as long as that move.
const MOVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Time within which a store that was in place must have all its replicas again, while moves prolong the recovery. Even
/// without a fault, the slowest simulated network can delay a replica for so long that it becomes outdated.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limits of a recovery.
struct Deadline {
    /// Time by which all nodes must be ready, and their stores in place.
    for_nodes: SimTime,
    /// Time by which everything else must have recovered. Queues, streams and partitions leave a removed node one at a
    /// time for each target, so no fixed time is enough for them.
    for_moves: SimTime,
    /// Lowest number of sessions so far in the store of each removed node.
    fewest_sessions: BTreeMap<StoreId, usize>,
    /// Latest time at which each store was served by its node with all its replicas.
    in_place_at: BTreeMap<StoreId, SimTime>,
}

impl Deadline {
    fn new(end: SimTime) -> Self {
        Deadline {
            for_nodes: end,
            for_moves: end,
            fewest_sessions: BTreeMap::new(),
            in_place_at: BTreeMap::new(),
        }
    }

    fn observe(&mut self, world: &World) {
        let Some(state) = world.cluster.state() else {
            return;
        };
        let now = world.cluster.now;
        for (store, _) in state.stores() {
            if state.preferred_owner(store).is_none() {
                self.record_sessions_of_removed_node(store, state.session_count(store), now);
            } else if stores::reason_not_in_place(world, store).is_none() {
                self.in_place_at.insert(store, now);
            }
        }
    }

    /// Returns whether the store was in place so recently that a replica may still be catching up.
    fn may_lack_replica(&self, store: StoreId, now: SimTime) -> bool {
        let in_place_at = self.in_place_at.get(&store);
        in_place_at.is_some_and(|at| now <= *at + CATCH_UP_TIMEOUT)
    }

    /// Extends the time for moves if the store has fewer sessions than ever, which can't happen endlessly.
    fn record_sessions_of_removed_node(&mut self, store: StoreId, count: usize, now: SimTime) {
        let fewest = self.fewest_sessions.entry(store).or_insert(count);
        if count < *fewest {
            *fewest = count;
            self.for_moves = self.for_moves.max(now + MOVE_TIMEOUT);
        }
    }
}

impl Run {
    /// Repairs all faults and waits until the cluster has recovered.
    pub(super) fn recover(&mut self) -> Result<(), Violation> {
        self.world.cluster.log(|| "repairing all faults".into());
        self.faults.end(&mut self.world);
        // A node that was suspended must first notice that the other nodes consider it down.
        self.run_for(Duration::from_secs(2))?;
        let mut deadline = Deadline::new(self.world.cluster.now + RECOVERY_TIMEOUT);
        loop {
            self.wait_for_recovery(&mut deadline)?;
            self.clients.close_abandoned();
            self.world.cluster.environment.moves_sessions.set(false);
            // Gives nodes time to deliver the messages that they have queued for each other.
            self.run_for(SETTLE_TIME)?;
            if self.reason_not_yet_recovered().is_none() {
                return Ok(());
            }
        }
    }

    /// Starts all nodes and connects all clients, and waits until no client waits for the cluster.
    fn wait_for_recovery(&mut self, deadline: &mut Deadline) -> Result<(), Violation> {
        while let Some(problem) = self.reason_not_yet_recovered() {
            let now = self.world.cluster.now;
            deadline.observe(&self.world);
            let overdue = if now > deadline.for_moves {
                Some(problem)
            } else if now > deadline.for_nodes {
                self.reason_nodes_not_recovered(|store| deadline.may_lack_replica(store, now))
            } else {
                None
            };
            if let Some(problem) = overdue {
                return Err(ViolationKind::NotRecovered.because(format!(
                    "not recovered a minute after the last fault: {problem}"
                )));
            }
            let world = &mut self.world;
            for node in 0..world.max_members {
                world.cluster.start(node);
            }
            world.join_machines();
            self.clients.reconnect(world);
            self.workloads.reconnect(world);
            (self.feed_clients.iter_mut()).for_each(|it| it.reconnect(world));
            self.watchers.reconnect(world);
            if self.watchers.are_subscribed() {
                for device in &mut self.devices {
                    device.end_pause(world.cluster.now);
                    device.handle_deadline(world, false);
                }
            }
            self.run_for(Duration::from_millis(500))?;
        }
        Ok(())
    }

    /// Returns why the cluster has not recovered yet, or `None` if it has.
    fn reason_not_yet_recovered(&self) -> Option<String> {
        self.reason_nodes_not_recovered(|_| false)
            .or_else(|| self.clients.reason_not_yet_recovered())
            .or_else(|| stores::reason_not_yet_recovered(&self.world))
            .or_else(|| self.watchers.reason_not_yet_recovered())
            .or_else(|| self.workloads.reason_not_yet_recovered(&self.world))
            .or_else(|| {
                self.devices
                    .iter()
                    .find_map(Device::reason_not_yet_recovered)
            })
            .or_else(|| (self.feed_clients.iter()).find_map(FeedClient::reason_not_yet_recovered))
    }

    /// Returns which node is not ready or doesn't have its store in place, or `None` if there is none.
    fn reason_nodes_not_recovered(
        &self,
        may_lack_replica: impl Fn(StoreId) -> bool,
    ) -> Option<String> {
        let world = &self.world;
        if let Some(node) = (0..world.max_members).find(|node| !world.is_ready(*node)) {
            return Some(format!("node {node} is not ready"));
        }
        let state = world.cluster.state()?;
        let stores = state.stores().map(|(store, _)| store);
        stores
            .filter(|store| state.preferred_owner(*store).is_some())
            .find_map(|store| {
                if may_lack_replica(store) {
                    stores::reason_not_served_by_its_node(world, store)
                } else {
                    stores::reason_not_in_place(world, store)
                }
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_store_that_was_just_in_place_may_lack_a_replica() {
        let [store, other] = [1, 2].map(|id| StoreId::new(id).expect("the number is valid"));
        let mut deadline = Deadline::new(RECOVERY_TIMEOUT);
        deadline.in_place_at.insert(store, SimTime::from_secs(61));
        assert!(deadline.may_lack_replica(store, SimTime::from_secs(66)));
        assert!(!deadline.may_lack_replica(store, SimTime::from_secs(67)));
        assert!(!deadline.may_lack_replica(other, SimTime::from_secs(62)));
    }

    #[test]
    fn only_progress_of_a_removal_extends_the_deadline() {
        let store = StoreId::new(1).expect("the number is valid");
        let mut deadline = Deadline::new(RECOVERY_TIMEOUT);
        for (second, sessions, expected) in [
            (10, 9, 60),
            (20, 8, 60),
            (50, 7, 70),
            (60, 7, 70),
            (62, 8, 70),
            (64, 7, 70),
            (66, 0, 86),
        ] {
            deadline.record_sessions_of_removed_node(store, sessions, SimTime::from_secs(second));
            assert_eq!(deadline.for_moves, SimTime::from_secs(expected));
            assert_eq!(deadline.for_nodes, RECOVERY_TIMEOUT);
        }
    }
}
