//! Tracks whether the disk is full or low on space.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::waker_slot::WakerSlot;

/// Whether the disk of a log is full or low on space, and why.
#[derive(Default)]
pub(crate) struct SpaceStatus {
    /// Whether `reasons` contains any reason. While there is enough space, readers only check this flag.
    full: AtomicBool,
    // Reasons why the disk counts as full or low on space. Locked for updates, after each written batch and about once
    // a second, and by readers while the log is low on space.
    reasons: Mutex<LowSpaceReasons>,
    /// Woken when `full` changes.
    pub watcher: WakerSlot,
}

#[derive(Default)]
struct LowSpaceReasons {
    write: Option<String>,
    watermark: Option<String>,
}

impl SpaceStatus {
    /// Sets the error of a write that didn't fit on the disk. `None` after a successful write.
    pub fn set_write_failure(&self, reason: Option<String>) {
        self.set(|reasons| reasons.write = reason);
    }

    /// Sets why the disk has less free space than required. `None` if there is enough.
    pub fn set_low_space(&self, reason: Option<String>) {
        self.set(|reasons| reasons.watermark = reason);
    }

    fn set(&self, change: impl FnOnce(&mut LowSpaceReasons)) {
        let mut reasons = self.reasons.lock();
        change(&mut reasons);
        let full = reasons.write.is_some() || reasons.watermark.is_some();
        let was_full = self.full.swap(full, Ordering::Release);
        drop(reasons);
        if full != was_full {
            self.watcher.wake();
        }
    }

    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Acquire)
    }

    /// Returns why the last write didn't fit on the disk, or `None` if it did.
    pub fn write_failure_reason(&self) -> Option<String> {
        if !self.is_full() {
            return None;
        }
        self.reasons.lock().write.clone()
    }

    pub fn low_space_reason(&self) -> Option<String> {
        if !self.is_full() {
            return None;
        }
        let reasons = self.reasons.lock();
        reasons.write.clone().or_else(|| reasons.watermark.clone())
    }
}
