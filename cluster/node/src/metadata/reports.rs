//! Reports of other nodes about the log entries that they have applied.

use std::collections::{BTreeSet, HashMap};

use dunlin_meta::{ClusterState, NodeId};

#[derive(Default)]
pub(crate) struct AppliedReports {
    /// Index of the last log entry that each other node has applied.
    pub applied: HashMap<NodeId, u64>,
    /// Nodes whose table of the cluster's subscriptions differs from this node's, although both have applied the same
    /// log entries.
    pub diverged: BTreeSet<NodeId>,
}

impl AppliedReports {
    /// Records the index of the last log entry that another node has applied, and compares the
    /// subscriptions that it knows with those in `state`. `routes` is a hash of the subscriptions.
    pub fn record(&mut self, node: NodeId, index: u64, routes: u64, state: &ClusterState) {
        self.applied.insert(node, index);
        if index == state.last_applied() {
            if routes == state.routes_hash() {
                self.diverged.remove(&node)
            } else {
                self.diverged.insert(node)
            };
        }
    }

    /// Returns the index of the last log entry that a node has reported as applied, or 0.
    pub fn applied_by(&self, node: NodeId) -> u64 {
        self.applied.get(&node).copied().unwrap_or_default()
    }

    /// Forgets the reports of a node that was marked as down.
    pub fn remove(&mut self, node: NodeId) {
        self.applied.remove(&node);
        self.diverged.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    #[test]
    fn nodes_with_diverged_routes_are_detected() {
        let (state, node, mut reports) =
            (ClusterState::default(), id(2), AppliedReports::default());
        let (index, routes) = (state.last_applied(), state.routes_hash());
        for (index, routes, is_diverged) in [
            (index, routes, false),
            (index, routes + 1, true),
            // A hash of subscriptions that refers to another log index is ignored.
            (index + 1, routes, true),
            (index, routes, false),
            (index + 1, routes + 1, false),
        ] {
            reports.record(node, index, routes, &state);
            assert_eq!(
                reports.diverged.contains(&node),
                is_diverged,
                "{index}, {routes}"
            );
        }
    }
}
