//! Decides which nodes give up their sessions because their disks are slow.
//!
//! The leader ignores such a node, so that its lease expires and the usual failover follows. The node stays down until
//! its disk has recovered. Decision 081 explains the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use dunlin_log::DiskState;
use dunlin_meta::{ClusterState, NodeId};

/// Time after which a report is forgotten. Nodes repeat their reports until their disks are healthy.
const REPORT_LIFETIME: Duration = Duration::from_secs(4);

/// State machine for the disks of all members, including this node.
#[derive(Default)]
pub(crate) struct SlowDisks {
    /// Disks that are not healthy, with the time of their last report.
    reports: BTreeMap<NodeId, (DiskState, Instant)>,
    /// Members that the cluster continues without.
    excluded: BTreeSet<NodeId>,
}

impl SlowDisks {
    pub fn record(&mut self, node: NodeId, disk: DiskState, now: Instant) {
        if disk.is_healthy() {
            self.reports.remove(&node);
        } else {
            self.reports.insert(node, (disk, now));
        }
    }

    /// Decides which members the cluster continues without, because their disks are too slow.
    ///
    /// Returns the members whose failure timeout the leader must restart: those that the cluster takes back, and, while
    /// no majority of the voters is healthy, those with a slow disk.
    pub fn update(&mut self, state: &ClusterState, voters: &[NodeId], now: Instant) -> Vec<NodeId> {
        self.reports
            .retain(|_, (_, at)| now - *at < REPORT_LIFETIME);
        let has_majority = self.has_healthy_majority(state, voters);
        let mut excluded = BTreeSet::new();
        let mut excused = Vec::new();
        for member in state.members() {
            let node = member.node.id;
            let disk = self.disk(state, node);
            let Some(store) = state.store(member.store) else {
                continue;
            };
            let mut followers = store.followers.iter();
            let has_successor = followers.any(|follower| self.is_healthy(state, *follower));
            let is_excluded = if store.owner == node {
                disk.is_slow && has_majority && has_successor
            } else {
                !disk.is_healthy()
            };
            if is_excluded {
                excluded.insert(node);
            } else if self.is_excluded(node) || disk.is_slow && !has_majority {
                excused.push(node);
            }
        }
        self.excluded = excluded;
        excused
    }

    /// Returns whether a member must neither get a lease nor come up.
    pub fn is_excluded(&self, node: NodeId) -> bool {
        self.excluded.contains(&node)
    }

    /// Returns the voter that should replace `leader`, if the disk of the leader is slow and most others are not.
    pub fn replacement_for_slow_leader(
        &self,
        state: &ClusterState,
        voters: &[NodeId],
        leader: NodeId,
    ) -> Option<NodeId> {
        if !self.disk(state, leader).is_slow || !self.has_healthy_majority(state, voters) {
            return None;
        }
        voters
            .iter()
            .copied()
            .find(|voter| self.is_healthy(state, *voter))
    }

    /// Returns the members that report a stalled disk.
    pub fn stalled(&self) -> BTreeSet<NodeId> {
        let stalled = self.reports.iter().filter(|(_, (disk, _))| disk.is_stalled);
        stalled.map(|(node, _)| *node).collect()
    }

    /// Returns the state of a member's disk. A failover instance uses the disk of its parent.
    fn disk(&self, state: &ClusterState, node: NodeId) -> DiskState {
        let of_parent = || self.reports.get(&state.failover_parent(node)?);
        let report = self.reports.get(&node).or_else(of_parent);
        report.map(|(disk, _)| *disk).unwrap_or_default()
    }

    fn is_healthy(&self, state: &ClusterState, node: NodeId) -> bool {
        state.is_up(node) && self.disk(state, node).is_healthy()
    }

    fn has_healthy_majority(&self, state: &ClusterState, voters: &[NodeId]) -> bool {
        let healthy = voters
            .iter()
            .filter(|voter| self.is_healthy(state, **voter));
        2 * healthy.count() > voters.len()
    }
}

#[cfg(test)]
mod tests {
    use dunlin_meta::Command;

    use super::*;
    use crate::testing::{apply_command, cluster_of_version, id};

    const STALLED: DiskState = DiskState {
        is_slow: true,
        is_stalled: true,
    };
    const RECOVERING: DiskState = DiskState {
        is_slow: false,
        is_stalled: true,
    };

    /// Returns a cluster of three nodes in which the store of node 1 has this owner and this follower.
    fn cluster(owner: u64, follower: Option<u64>) -> ClusterState {
        let mut state = cluster_of_version(5);
        let store = state.member(id(1)).expect("a member").store;
        let assign = Command::AssignStore {
            store,
            incarnation: state.store(store).expect("a store").incarnation,
            owner: id(owner),
            follower: follower.map(id),
        };
        apply_command(&mut state, 1, assign);
        state
    }

    fn voters() -> [NodeId; 3] {
        [1, 2, 3].map(id)
    }

    fn decide(state: &ClusterState, reports: &[(u64, DiskState)]) -> SlowDisks {
        let now = Instant::now();
        let mut disks = SlowDisks::default();
        for (node, disk) in reports {
            disks.record(id(*node), *disk, now);
        }
        disks.update(state, &voters(), now);
        disks
    }

    #[test]
    fn a_slow_node_is_excluded_until_its_reports_end() {
        let state = cluster(1, Some(2));
        let mut disks = decide(&state, &[(1, STALLED)]);
        assert_eq!(disks.excluded, [id(1)].into());
        assert_eq!(
            disks.replacement_for_slow_leader(&state, &voters(), id(1)),
            Some(id(2))
        );
        assert_eq!(
            disks.replacement_for_slow_leader(&state, &voters(), id(3)),
            None
        );
        let later = Instant::now() + REPORT_LIFETIME;
        assert_eq!(disks.update(&state, &voters(), later), [id(1)]);
        assert!(disks.excluded.is_empty());
    }

    #[test]
    fn a_node_without_a_replica_only_gives_up_the_leadership() {
        let state = cluster(1, None);
        let disks = decide(&state, &[(1, STALLED)]);
        assert!(disks.excluded.is_empty());
        assert_eq!(
            disks.replacement_for_slow_leader(&state, &voters(), id(1)),
            Some(id(2))
        );
    }

    #[test]
    fn nothing_moves_if_most_disks_are_slow() {
        let state = cluster(1, Some(2));
        let mut disks = decide(&state, &[(1, STALLED), (3, STALLED)]);
        assert!(disks.excluded.is_empty());
        assert_eq!(
            disks.replacement_for_slow_leader(&state, &voters(), id(1)),
            None
        );
        let (_, now) = disks.reports[&id(1)];
        assert_eq!(disks.update(&state, &voters(), now), [id(1), id(3)]);
    }

    #[test]
    fn a_recovering_node_keeps_its_store_but_does_not_get_it_back() {
        let reports = [(1, RECOVERING)];
        assert!(!decide(&cluster(1, Some(2)), &reports).is_excluded(id(1)));
        assert!(decide(&cluster(2, None), &reports).is_excluded(id(1)));
    }
}
