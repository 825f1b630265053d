//! Decides the steps of a node that gets its session store back from a failover instance.
//!
//! The node stays down and receives the log like any follower, into its outdated log. Once it has caught up, it loads
//! the log and follows it. The instance keeps the store as long as the node reports a reason why it is not ready.
//!
//! If the instance has lost its data, for example in a rollback of `data_dir`, and the returning node has the only
//! current replica, the node takes its store back from that replica. A node whose copy has missed a whole failover
//! restarts before it serves that copy, so that its streams continue after a gap.

use dunlin_meta::Incarnation;
use dunlin_node::{ClusterView, FailoverRecord};

/// Next step of a returning node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReturnStep {
    /// The returning node tells the failover instance whether it has loaded the log, and waits for the cluster state to
    /// change.
    Wait { is_loaded: bool },
    /// The returning node discards any sessions that it has loaded into memory, and loads its log again from the start.
    Load,
    /// The node owns its store again, and can start with it.
    Returned {
        /// Whether the node had caught up. If not, the log must be [trimmed](dunlin_log::trim_replica).
        is_complete: bool,
        /// Whether the part of the log that was loaded after the last [`ReturnStep::Load`] is unchanged, and so still
        /// valid. Records may have been appended since, but the log was not truncated.
        is_unchanged: bool,
    },
}

/// State machine of a node whose session store a failover instance serves.
pub struct Returning {
    record: FailoverRecord,
    requested_loads: u64,
    truncations_at_load: Option<u64>,
}

impl Returning {
    pub fn new(record: FailoverRecord) -> Self {
        Returning {
            record,
            requested_loads: 0,
            truncations_at_load: None,
        }
    }

    /// Returns the next step. `truncations` is
    /// [`ReplicaStreams::truncations`](dunlin_replication::ReplicaStreams::truncations), and `loads` the number of
    /// [`ReturnStep::Load`] steps that are complete.
    pub fn poll(&mut self, view: &ClusterView, truncations: u64, loads: u64) -> ReturnStep {
        debug_assert!(loads <= self.requested_loads, "a load was not requested");
        debug_assert!(
            self.truncations_at_load <= Some(truncations),
            "the number of truncations only grows"
        );
        let is_unchanged = self.truncations_at_load == Some(truncations);
        match view.state.store(self.record.store) {
            Some(store) if store.owner == view.me && store.incarnation > self.record.since => {
                let is_complete = view.has_full_replica;
                ReturnStep::Returned {
                    is_complete,
                    is_unchanged: is_unchanged && is_complete,
                }
            }
            // The store had already returned when this node noticed the failover, so nothing was copied back. The
            // default incarnation only means that the metadata log was discarded.
            Some(store)
                if store.owner == view.me
                    && store.incarnation == self.record.since
                    && self.record.since != Incarnation::default() =>
            {
                ReturnStep::Returned {
                    is_complete: false,
                    is_unchanged: false,
                }
            }
            // This node loads its log once it is a follower, which means that it has caught up. That requires an
            // up-to-date view of the cluster: an older view could come from a data directory that was rolled back, and
            // a log that is loaded is not compared with other copies again.
            Some(store)
                if view.is_current && !is_unchanged && store.followers.contains(&view.me) =>
            {
                self.truncations_at_load = Some(truncations);
                self.requested_loads += 1;
                ReturnStep::Load
            }
            _ => ReturnStep::Wait {
                is_loaded: is_unchanged && loads == self.requested_loads,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{follow, id, three_nodes, view_of};

    #[test]
    fn only_the_current_state_of_the_cluster_causes_a_load() {
        let mut state = three_nodes();
        let store = state.member(id(1)).expect("a member").store;
        follow(&mut state, store, 1, 2);
        let since = state.store(store).expect("a store").incarnation;
        let mut returning = Returning::new(FailoverRecord { store, since });
        let mut view = view_of(&state, 2);
        view.is_current = false;
        assert_eq!(
            returning.poll(&view, 0, 0),
            ReturnStep::Wait { is_loaded: false }
        );
        view.is_current = true;
        assert_eq!(returning.poll(&view, 0, 0), ReturnStep::Load);
    }

    #[test]
    fn a_store_that_returned_before_the_failover_was_noticed_is_incomplete() {
        let state = three_nodes();
        let store = state.member(id(1)).expect("a member").store;
        let since = state.store(store).expect("a store").incarnation;
        let mut returning = Returning::new(FailoverRecord { store, since });
        assert_eq!(
            returning.poll(&view_of(&state, 1), 0, 0),
            ReturnStep::Returned {
                is_complete: false,
                is_unchanged: false
            }
        );
    }
}
