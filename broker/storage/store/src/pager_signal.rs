//! Wakes the thread of the pager, and slows publishers down if the pager can't keep up.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Publishers are slowed down once the backlog messages in memory reach this multiple of the spill limit, the size at
/// which the pager starts to write them to files.
const SPILL_LIMIT_MULTIPLE_FOR_BACKPRESSURE: u64 = 2;

pub(crate) struct PagerSignal {
    // No other lock is taken while it is held.
    has_work: Mutex<bool>,
    wake: Condvar,
    /// Threshold in bytes: once the backlog messages that are only in memory reach this size, the pager writes them to
    /// files.
    spill_limit: AtomicU64,
    /// Whether the pager can't write backlog messages to files as fast as they arrive, so that those in memory have
    /// reached a multiple of `spill_limit`. Changed only while the journal is locked.
    is_behind: AtomicBool,
    /// Bytes of backlog messages that wait in memory to be written to files. Only updated while `is_behind` is set.
    /// Once this reaches `max_tail_bytes`, the store rejects messages from publishers that cannot be slowed down.
    tail_bytes: AtomicU64,
    max_tail_bytes: AtomicU64,
}

impl PagerSignal {
    pub fn new() -> Self {
        PagerSignal {
            has_work: Mutex::new(false),
            wake: Condvar::new(),
            spill_limit: AtomicU64::new(u64::MAX),
            is_behind: AtomicBool::new(false),
            tail_bytes: AtomicU64::new(0),
            max_tail_bytes: AtomicU64::new(u64::MAX),
        }
    }

    pub fn wake(&self) {
        *self.has_work.lock() = true;
        self.wake.notify_one();
    }

    /// Reports how many bytes of backlog messages wait in memory to be written to files, and wakes the pager if they
    /// have reached the spill limit. Called after each record that may have added such messages.
    #[inline]
    pub fn report_unwritten_backlog_bytes(&self, bytes: u64) {
        let limit = self.spill_limit.load(Ordering::Relaxed);
        if bytes >= limit {
            if bytes / SPILL_LIMIT_MULTIPLE_FOR_BACKPRESSURE >= limit {
                self.is_behind.store(true, Ordering::Relaxed);
                self.tail_bytes.store(bytes, Ordering::Relaxed);
            }
            self.wake();
        }
    }

    pub fn needs_publisher_backpressure(&self) -> bool {
        self.is_behind.load(Ordering::Relaxed)
    }

    /// Returns whether the pager is so slow that the backlog messages waiting in memory to be written to files have
    /// reached `max_tail_bytes`, although publishers are being slowed down.
    pub fn is_unwritten_backlog_at_limit(&self) -> bool {
        let max_bytes = self.max_tail_bytes.load(Ordering::Relaxed);
        self.needs_publisher_backpressure() && self.tail_bytes.load(Ordering::Relaxed) >= max_bytes
    }

    pub fn set_max_unwritten_backlog_bytes(&self, bytes: u64) {
        // Allow at least 16 MiB. The caller derives `bytes` from `PagerOptions`, whose memory limits are tiny if the
        // disk budget is small, even on a machine with plenty of memory.
        self.max_tail_bytes
            .store(bytes.max(16 << 20), Ordering::Relaxed);
    }

    /// Blocks until [`PagerSignal::wake`] has been called, but at most for `timeout`.
    pub fn wait(&self, timeout: Duration) {
        let mut has_work = self.has_work.lock();
        if !*has_work {
            self.wake.wait_for(&mut has_work, timeout);
        }
        *has_work = false;
    }

    /// Sets the spill limit: the pager is woken when the backlog messages waiting in memory reach `limit` bytes. Also
    /// compares their current size, `tail_bytes`, with the new limit, and returns `true` if this ends the backpressure
    /// on publishers.
    pub fn set_write_threshold_and_try_end_backpressure(
        &self,
        limit: u64,
        tail_bytes: u64,
    ) -> bool {
        self.spill_limit.store(limit, Ordering::Relaxed);
        if tail_bytes / SPILL_LIMIT_MULTIPLE_FOR_BACKPRESSURE >= limit {
            return false;
        }
        self.is_behind.swap(false, Ordering::Relaxed)
    }
}
