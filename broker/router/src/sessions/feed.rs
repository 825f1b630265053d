//! Parts of a queue that only declared queues and streams use.

use std::task::Waker;

use dunlin_journal::Amount;
use dunlin_session::Delivery;

use super::inbox::Phase;
use super::session::Session;

impl Session {
    /// Sets how many bytes new messages may take in memory. Returns whether the backlog has grown since the last call.
    pub(crate) fn set_window(&self, bytes: usize) -> bool {
        let mut inbox = self.inbox.lock();
        inbox.feed().window_bytes = bytes;
        std::mem::take(&mut inbox.feed().has_grown)
    }

    /// Wakes `waker` once, when the next message is recorded.
    pub(crate) fn wake_at_next_message(&self, waker: &Waker) {
        let mut inbox = self.inbox.lock();
        inbox.wants_deliveries = true;
        inbox.waker = Some(waker.clone());
    }

    /// Records that the store has added a message to the backlog, and wakes the task that waits for the next message.
    pub(crate) fn note_deferred(&self) {
        let mut inbox = self.inbox.lock();
        inbox.feed().has_grown = true;
        let waker = inbox.take_delivery_waker();
        drop(inbox);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Marks that the store is asked to run the selector. Returns `false` if a request is already pending.
    pub(crate) fn begin_selection_request(&self) -> bool {
        let mut inbox = self.inbox.lock();
        let was_requested = std::mem::replace(&mut inbox.feed().is_requested, true);
        !was_requested
    }

    /// Removes all messages from memory, counts them as a part of the backlog, and returns them. The store must write
    /// them in front of the backlog. Returns `None` while newer messages are on their way into memory, or the backlog
    /// is being purged.
    pub(crate) fn defer_all(&self) -> Option<Vec<Delivery>> {
        let mut inbox = self.inbox.lock();
        let is_settled =
            inbox.reserved as usize == inbox.deferred().messages && inbox.purged_count() == 0;
        if !is_settled || inbox.phase != Phase::Open {
            return None;
        }
        let deliveries = Vec::from(std::mem::take(&mut inbox.queue));
        let bytes = inbox.bytes;
        inbox.subtract(bytes);
        if !deliveries.is_empty() {
            let messages = deliveries.len();
            inbox.defer(Amount { messages, bytes });
        }
        Some(deliveries)
    }
}
