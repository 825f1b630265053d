//! Slots of `limits.connections` for sockets that aren't clients, but need the same file descriptors.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::Admissions;

/// Slot that no client can take until this is dropped.
#[derive(Debug)]
pub struct LentSlot(Arc<Admissions>);

impl Admissions {
    /// Lends a slot, if the last eighth of all slots and `spare` further ones stay free. `max_open_files` replaces a
    /// higher limit of connections.
    pub fn lend(self: &Arc<Self>, max_open_files: u32, spare: u32) -> Option<LentSlot> {
        let limit = self.connections.limit.load(Relaxed).min(max_open_files);
        let lendable = (limit - limit / 8).saturating_sub(spare);
        if self.connections.taken.load(Relaxed) >= lendable || !self.connections.take() {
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
