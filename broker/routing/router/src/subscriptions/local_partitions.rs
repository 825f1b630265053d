//! List of the partitions whose sessions are on this node.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::partitions::Partition;

/// Client IDs of partitions. Bounded by the number of sessions.
#[derive(Default)]
pub(crate) struct LocalPartitions {
    client_ids: Mutex<BTreeSet<Arc<str>>>,
    may_have_keyless: AtomicBool,
}

impl LocalPartitions {
    /// Adds a session. Returns whether it is a partition that wasn't listed yet.
    pub fn insert(&self, client_id: &Arc<str>) -> bool {
        let Some(partition) = Partition::from_client_id(client_id) else {
            return false;
        };
        if partition.partitioning().key().is_none() {
            self.may_have_keyless.store(true, Ordering::Relaxed);
        }
        self.client_ids.lock().insert(client_id.clone())
    }

    /// Removes a session. Returns whether it was listed.
    pub fn remove(&self, client_id: &str) -> bool {
        // Ordinary sessions shouldn't contend for the lock.
        Partition::from_client_id(client_id).is_some() && self.client_ids.lock().remove(client_id)
    }

    /// Returns the client IDs that begin with `prefix`.
    pub fn with_prefix(&self, prefix: &str) -> Vec<Arc<str>> {
        let all = self.client_ids.lock();
        let following = all.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        following
            .take_while(|client_id| client_id.starts_with(prefix))
            .cloned()
            .collect()
    }

    /// Returns whether this process has had a partition of a queue without a key.
    #[inline]
    pub fn may_have_keyless(&self) -> bool {
        self.may_have_keyless.load(Ordering::Relaxed)
    }
}
