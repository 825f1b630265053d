//! Parts of a queue that only declared queues and streams use.

use std::task::Waker;

use dunlin_journal::Amount;
use dunlin_session::Delivery;

use super::inbox::Phase;
use super::session::Session;

impl Session {
    /// Sets how many bytes of new messages a declared queue keeps in memory. Further messages go into its backlog on
    /// disk. Returns whether any message has gone there since the last call.
    pub(crate) fn set_memory_limit_and_take_spill_flag(&self, bytes: usize) -> bool {
        let mut inbox = self.inbox.lock();
        inbox.declared_queue_or_stream_state().window_bytes = bytes;
        std::mem::take(&mut inbox.declared_queue_or_stream_state().has_grown)
    }

    /// Wakes `waker` once, when the next message is recorded.
    pub(crate) fn wake_at_next_message(&self, waker: &Waker) {
        let mut inbox = self.inbox.lock();
        inbox.wants_deliveries = true;
        inbox.waker = Some(waker.clone());
    }

    /// Records that the store has added a message to the backlog, and wakes the task that waits for the next message.
    pub(crate) fn notify_message_added_to_backlog(&self) {
        let mut inbox = self.inbox.lock();
        inbox.declared_queue_or_stream_state().has_grown = true;
        let waker = inbox.take_delivery_waker();
        drop(inbox);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Sets the flag that the store should run this declared queue's [`Selector`](crate::Selector), which chooses the
    /// messages to load from disk. Returns `false` if the flag was already set.
    pub(crate) fn try_mark_selector_run_requested(&self) -> bool {
        let mut inbox = self.inbox.lock();
        let was_requested = std::mem::replace(
            &mut inbox.declared_queue_or_stream_state().is_requested,
            true,
        );
        !was_requested
    }

    /// Removes all queued messages from memory and returns them. From now on they count as messages on disk, so the
    /// store must write them to the start of the session's backlog, before the messages already there. Returns `None`
    /// while newer messages are on their way into memory, or the backlog is being purged.
    pub(crate) fn take_all_for_disk_backlog(&self) -> Option<Vec<Delivery>> {
        let mut inbox = self.inbox.lock();
        let is_settled = inbox.reserved as usize == inbox.disk_backlog_size().messages
            && inbox.purged_count() == 0;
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
