//! Connects the log of a session store to its replication, with the bugs that can be injected there.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use dunlin_log::{CommitInFlight, LogOffset, Replicator};
use dunlin_replication::Replication;
use parking_lot::Mutex;

use crate::bug::Bug;

/// Replicates the log of a session store to another node. Never blocks, because all simulated nodes share one thread.
pub struct PolledReplicator {
    replicas: Arc<Replication>,
    bug: Option<Bug>,
    /// The last two log offsets for which [`Replicator::wait_replicated`] was called, newest first.
    requested: Mutex<[LogOffset; 2]>,
    /// Number of calls of [`Replicator::wait_replicated`] for the newest offset.
    attempts: AtomicU32,
}

impl PolledReplicator {
    pub fn new(replicas: Arc<Replication>, bug: Option<Bug>) -> Self {
        PolledReplicator {
            replicas,
            bug,
            requested: Mutex::default(),
            attempts: AtomicU32::default(),
        }
    }
}

impl Replicator for PolledReplicator {
    fn appended(&self, end: LogOffset) {
        self.replicas.appended(end);
    }

    fn request_sync(&self, end: LogOffset) {
        self.replicas.request_sync(end);
    }

    // The injected bugs still take effect, because the log also completes a commit when `wait_replicated` allows it.
    fn complete_when_replicated(&self, end: LogOffset, commit: Arc<CommitInFlight>) {
        self.replicas.complete_when_replicated(end, commit);
    }

    fn wait_replicated(&self, end: LogOffset) -> bool {
        let mut requested = self.requested.lock();
        if requested[0].segment != end.segment {
            tracing::debug!(end.segment, "a commit waits for the replicas of a new file");
        }
        if requested[0] != end {
            *requested = [end, requested[0]];
            self.attempts.store(0, Ordering::Relaxed);
        }
        let attempts = self.attempts.fetch_add(1, Ordering::Relaxed);
        match self.bug {
            Some(Bug::ReplicaNotAwaited) => true,
            Some(Bug::ReplicaBehind) => self.replicas.has_replicated(requested[1]),
            Some(Bug::SlowReplicaIgnored) if attempts > 3 => true,
            _ => self.replicas.has_replicated(end),
        }
    }
}
