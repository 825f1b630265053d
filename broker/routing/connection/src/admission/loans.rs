//! Slots of `limits.connections` for sockets that aren't clients, but need the same file descriptors.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::Admissions;

/// Slot that no client can take until this is dropped.
#[derive(Debug)]
pub struct LentSlot(Arc<Admissions>);

impl Admissions {
    /// Returns the number of free slots apart from the last eighth of all slots. `max_open_files` replaces a higher limit
    /// of connections.
    pub fn lendable(&self, max_open_files: u32) -> u32 {
        let limit = self.connections.limit.load(Relaxed).min(max_open_files);
        (limit - limit / 8).saturating_sub(self.connections.taken.load(Relaxed))
    }

    /// Lends a slot, if more than `spare` are [lendable](Self::lendable).
    pub fn lend(self: &Arc<Self>, max_open_files: u32, spare: u32) -> Option<LentSlot> {
        if self.lendable(max_open_files) <= spare || !self.connections.take() {
            return None;
        }
        self.lent.fetch_add(1, Relaxed);
        Some(LentSlot(self.clone()))
    }
}

impl Drop for LentSlot {
    fn drop(&mut self) {
        self.0.lent.fetch_sub(1, Relaxed);
        self.0.connections.free();
        self.0.slot_freed.notify_waiters();
    }
}
