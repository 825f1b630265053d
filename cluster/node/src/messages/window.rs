//! Window of the bytes that another node has not confirmed.
//!
//! A node confirms a batch once it has stored it, so its confirmations are the [`Credit`] of this node's publishers.
//! Every message waits behind the whole window, so the window holds what the node takes in [`TICKS_PER_PERIOD`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use dunlin_router::ports::PendingAcks;
use dunlin_router::{Credit, CreditWindows};
use dunlin_session::SessionId;
use parking_lot::Mutex;

/// Size below which a window doesn't shrink. From here, it doubles with each round trip if the node keeps up.
const MIN_BYTES: usize = 256 << 10;
/// Length of the periods in which the node's speed is measured, in ticks of 100 ms.
const TICKS_PER_PERIOD: usize = 2;
/// Number of periods whose best speed counts, so that a short stall doesn't shrink the window.
const PERIODS: usize = 8;

/// Unconfirmed bytes of several lanes of a link. Written once per batch.
pub(super) struct Window {
    max_size: AtomicUsize,
    /// Most bytes that the node has confirmed in one of the last complete periods.
    best_period: AtomicUsize,
    /// Bytes that the node has confirmed in the current period.
    current_period: AtomicUsize,
    history: Mutex<History>,
    unconfirmed: AtomicUsize,
    /// Result of [`Credit::is_needed`]. A race can leave it outdated until the next batch or tick.
    needs_credit: AtomicBool,
    // Only locked while a link needs credit, and after the lock of any lane.
    credit: Mutex<Credit>,
}

#[derive(Default)]
struct History {
    ticks: usize,
    confirmed_bytes: [usize; PERIODS],
}

impl Default for Window {
    fn default() -> Self {
        Window {
            max_size: AtomicUsize::new(CreditWindows::default().link_bytes),
            best_period: AtomicUsize::new(0),
            current_period: AtomicUsize::new(0),
            history: Mutex::default(),
            unconfirmed: AtomicUsize::new(0),
            needs_credit: AtomicBool::new(false),
            credit: Mutex::default(),
        }
    }
}

impl Window {
    pub fn set_max_size(&self, bytes: usize) {
        debug_assert!(bytes > 0, "an empty window never opens");
        self.max_size.store(bytes, Ordering::Relaxed);
    }

    fn size(&self) -> usize {
        let best = self.best_period.load(Ordering::Relaxed);
        let best = best.max(self.current_period.load(Ordering::Relaxed));
        best.max(MIN_BYTES)
            .min(self.max_size.load(Ordering::Relaxed))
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

    /// Subtracts batches that the node has confirmed.
    pub fn confirm(&self, bytes: usize) {
        self.current_period.fetch_add(bytes, Ordering::Relaxed);
        self.remove(bytes);
    }

    /// Subtracts batches that have left the link.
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

    /// Measures the node's speed, and passes on credit that publishers have not used. Call it every 100 ms.
    pub fn tick(&self) {
        let mut history = self.history.lock();
        history.ticks += 1;
        if history.ticks.is_multiple_of(TICKS_PER_PERIOD) {
            history.confirmed_bytes.rotate_right(1);
            history.confirmed_bytes[0] = self.current_period.swap(0, Ordering::Relaxed);
            let best = history.confirmed_bytes.into_iter().max();
            self.best_period.store(best.unwrap_or(0), Ordering::Relaxed);
        }
        drop(history);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_follows_the_speed_of_the_node() {
        let window = Window::default();
        let size_after = |ticks: usize, bytes_per_tick: usize| {
            for _ in 0..ticks {
                window.add(bytes_per_tick);
                window.confirm(bytes_per_tick);
                window.tick();
            }
            window.size()
        };
        assert_eq!(size_after(1, 1 << 30), CreditWindows::default().link_bytes);
        assert_eq!(size_after(20, 200_000), 400_000);
        assert_eq!(size_after(10, 0), 400_000);
        assert_eq!(size_after(10, 0), MIN_BYTES);
    }
}
