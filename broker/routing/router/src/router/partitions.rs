//! Finds the stored partitions of a declared queue, stream, connector or webhook on all nodes.

use std::collections::BTreeSet;

use super::Router;
use crate::partitions::{Partition, Partitioning};

impl Router {
    /// Returns the partitions that have sessions, and `None` if there is an unpartitioned session. `owner` is the client ID
    /// without a partition, such as `$queue.jobs`.
    pub fn stored_partitions(&self, owner: &str) -> BTreeSet<Option<Partition>> {
        let prefix = format!("{owner}:");
        let mut client_ids = self.subscriptions.partitions.with_prefix(&prefix);
        if let Some(cluster) = self.cluster() {
            client_ids.extend(cluster.remote_partitions(&prefix));
        }
        if self.session(owner).is_some()
            || self
                .cluster()
                .is_some_and(|cluster| cluster.has_session(owner))
        {
            client_ids.push(owner.into());
        }
        client_ids
            .iter()
            .map(|client_id| Partition::from_client_id(client_id))
            .collect()
    }

    /// Returns the partitioning that the sessions of `owner` were created with, or `None` if it has no sessions. It takes
    /// precedence over the configuration, because another partitioning would break the order of keys.
    pub fn stored_partitioning(&self, owner: &str) -> Option<Partitioning> {
        // Nodes with different configurations can create two sets of sessions at the same time. All choose the same one.
        Some(match self.stored_partitions(owner).pop_first()? {
            Some(partition) => partition.partitioning().clone(),
            None => Partitioning::NONE,
        })
    }
}
