//! Window of the bytes that another node has not confirmed.
//!
//! A node confirms a batch once it has stored it, so its confirmations are the [`Credit`] of this node's publishers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use dunlin_router::ports::PendingAcks;
use dunlin_router::{Credit, CreditWindows};
use dunlin_session::SessionId;
use parking_lot::Mutex;

/// Unconfirmed bytes of several lanes of a link. Written once per batch.
pub(super) struct Window {
    size: AtomicUsize,
    unconfirmed: AtomicUsize,
    /// Result of [`Credit::is_needed`]. A race can leave it outdated until the next batch or tick.
    needs_credit: AtomicBool,
    // Only locked while a link needs credit, and after the lock of any lane.
    credit: Mutex<Credit>,
}

impl Default for Window {
    fn default() -> Self {
        Window {
            size: AtomicUsize::new(CreditWindows::default().link_bytes),
            unconfirmed: AtomicUsize::new(0),
            needs_credit: AtomicBool::new(false),
            credit: Mutex::default(),
        }
    }
}

impl Window {
    pub fn resize(&self, bytes: usize) {
        debug_assert!(bytes > 0, "an empty window never opens");
        self.size.store(bytes, Ordering::Relaxed);
    }

    fn size(&self) -> usize {
        self.size.load(Ordering::Relaxed)
    }

    pub fn unconfirmed_bytes(&self) -> usize {
        self.unconfirmed.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn needs_credit(&self) -> bool {
        self.needs_credit.load(Ordering::Relaxed)
    }

    /// Counts a batch that waits for its confirmation.
    pub fn add(&self, bytes: usize) {
        let before = self.unconfirmed.fetch_add(bytes, Ordering::Relaxed);
        if before + bytes >= self.size() {
            self.needs_credit.store(true, Ordering::Relaxed);
        }
    }

    /// Subtracts batches that were confirmed or moved to the queue for the node.
    pub fn remove(&self, bytes: usize) {
        let before = self.unconfirmed.fetch_sub(bytes, Ordering::Relaxed);
        debug_assert!(
            before >= bytes,
            "the bytes of a window never underflow: {before} - {bytes}"
        );
        if !self.needs_credit() {
            return;
        }
        let mut credit = self.credit.lock();
        let level = self.unconfirmed_bytes();
        credit.note_taken(bytes, level, self.size());
        let is_needed = credit.is_needed(level, self.size());
        self.needs_credit.store(is_needed, Ordering::Relaxed);
    }

    /// Passes on credit that publishers have not used, because no confirmation follows it.
    pub fn tick(&self) {
        self.remove(0);
    }

    /// Admits a message, or returns the wait for its publisher's turn.
    pub fn request(&self, publisher: SessionId, bytes: usize) -> Option<Arc<PendingAcks>> {
        let mut credit = self.credit.lock();
        // The flag is only cleared under the lock, so no publisher waits for an open window.
        if !self.needs_credit() {
            return None;
        }
        credit.request(publisher, bytes, self.size())
    }

    /// See [`Credit::has_turn`].
    pub fn has_turn(&self, publisher: SessionId) -> bool {
        self.credit.lock().has_turn(publisher)
    }

    /// Ends all waits, so that the publishers plan their messages again.
    pub fn wake_all(&self) {
        *self.credit.lock() = Credit::default();
    }
}
