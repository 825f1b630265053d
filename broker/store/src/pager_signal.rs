//! Wakes the thread of the pager, and slows publishers down if the pager can't keep up.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Multiple of the spill limit from which the store counts as busy.
const BUSY_FACTOR: u64 = 2;

pub(crate) struct PagerSignal {
    // No other lock is taken while it is held.
    has_work: Mutex<bool>,
    wake: Condvar,
    /// Memory use of tails from which they are written to files.
    spill_limit: AtomicU64,
    /// Whether tails need far more memory than they should. Changed only while the journal is locked.
    is_behind: AtomicBool,
    /// Memory use of tails after the last record while the pager was behind. From `max_tail_bytes` on, messages whose
    /// publishers can't wait aren't stored.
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

    /// Notes the memory use of tails after a record.
    #[inline]
    pub fn note_tails(&self, bytes: u64) {
        let limit = self.spill_limit.load(Ordering::Relaxed);
        if bytes >= limit {
            if bytes / BUSY_FACTOR >= limit {
                self.is_behind.store(true, Ordering::Relaxed);
                self.tail_bytes.store(bytes, Ordering::Relaxed);
            }
            self.wake();
        }
    }

    pub fn is_behind(&self) -> bool {
        self.is_behind.load(Ordering::Relaxed)
    }

    /// Returns whether the tails of backlogs keep growing despite the backpressure on publishers.
    pub fn is_far_behind(&self) -> bool {
        let max_bytes = self.max_tail_bytes.load(Ordering::Relaxed);
        self.is_behind() && self.tail_bytes.load(Ordering::Relaxed) >= max_bytes
    }

    pub fn set_max_tail_bytes(&self, bytes: u64) {
        // A small disk budget makes the pager's sizes tiny even if there is enough memory, so the limit has a minimum.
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

    /// Sets the memory use of tails that wakes the pager. Returns whether the pager was behind and has now caught up,
    /// given that the tails need `tail_bytes`.
    pub fn set_spill_limit(&self, limit: u64, tail_bytes: u64) -> bool {
        self.spill_limit.store(limit, Ordering::Relaxed);
        if tail_bytes / BUSY_FACTOR >= limit {
            return false;
        }
        self.is_behind.swap(false, Ordering::Relaxed)
    }
}
