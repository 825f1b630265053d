//! A commit between the sync of its batches and their replication.
//!
//! The thread that finishes last completes the commit: the log's after its sync, or the one that reads the last
//! follower's response. The log's thread sleeps until the next commit can be due, and then waits for the followers
//! itself if they are still behind.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use parking_lot::Mutex;

use crate::batch::Batch;
use crate::queue::{Queue, Urgency};
use crate::stats::Counters;
use crate::watermark::Watermark;

/// A commit that only lacks the confirmation of the replica. Any thread can complete it. A log has at most one.
pub struct CommitInFlight {
    /// Position of the last batch of the commit.
    pub(crate) position: u64,
    pub(crate) records: u32,
    /// The last batch, unless its sync was deferred. It counts towards `buffered` until the commit is completed.
    pub(crate) batch: Mutex<Option<Batch>>,
    /// Value of [`Log::buffered_bytes`](crate::Log::buffered_bytes).
    pub(crate) buffered: Arc<AtomicUsize>,
    /// Time at which [`Log::run`](crate::Log::run) began the commit. `None` for other callers, which read no clock.
    pub(crate) start: Option<Instant>,
    pub(crate) committed: Arc<Watermark>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) queue: Arc<Mutex<Queue>>,
    /// Urgency of the queued records when the commit was completed. Not set before that.
    pub(crate) queued_at_end: OnceLock<Option<Urgency>>,
}

impl CommitInFlight {
    /// Reports the records as committed, and wakes the tasks that wait for them. Only the first call has an effect.
    pub fn complete(&self) {
        self.complete_and_get_queued();
    }

    /// Returns whether the records are reported as committed.
    pub(crate) fn is_complete(&self) -> bool {
        self.committed.reached() >= self.position
    }

    /// Completes the commit if no other thread has. Returns the urgency of the records that were queued at its end.
    pub(crate) fn complete_and_get_queued(&self) -> Option<Urgency> {
        *self.queued_at_end.get_or_init(|| {
            self.counters.committed(self.records);
            if let Some(start) = self.start {
                self.counters.commit_times.record_shared(start.elapsed());
            }
            // Tasks that wait for room in the buffer must find it when they are woken, or they wait for another commit.
            let batch = self.batch.lock().take();
            if let Some(batch) = batch {
                let mut queue = self.queue.lock();
                queue.release(batch);
                self.buffered.store(queue.bytes(), Ordering::Relaxed);
            }
            // The watermark precedes `finish_commit`, because the committer thread checks it under the queue's lock
            // before it sleeps.
            self.committed.advance(self.position);
            self.queue.lock().finish_commit()
        })
    }
}
