//! Messages of a queue that only the store has, in the session's [backlog](dunlin_journal::Backlog).
//!
//! A deferred message keeps the space that it has reserved in the queue, so limits and back-pressure apply as if it
//! were in memory. While a queue has deferred messages, it defers all further ones that it can, which keeps their
//! order.

use dunlin_journal::Amount;

use super::backlog_transfer::BacklogTransfer;
use super::inbox::{DiskBacklogState, Inbox};
use crate::queues::limits::clamp_bytes;

impl Inbox {
    /// Returns the size of the backlog.
    #[inline]
    pub(super) fn disk_backlog_size(&self) -> Amount {
        self.deferred()
            .map_or_else(Amount::default, |deferred| Amount {
                messages: deferred.messages,
                bytes: clamp_bytes(deferred.bytes),
            })
    }

    /// Returns the bytes of the queue's backlog on disk. Unlike [`Inbox::disk_backlog_size`], the result isn't capped
    /// at 4 GiB on a 32-bit system.
    #[inline]
    pub(super) fn deferred_bytes(&self) -> u64 {
        self.deferred().map_or(0, |deferred| deferred.bytes)
    }

    /// Returns the bytes in memory and in the backlog.
    #[inline]
    pub(super) fn total_bytes(&self) -> usize {
        clamp_bytes(self.bytes as u64 + self.deferred_bytes())
    }

    #[inline]
    fn deferred(&self) -> Option<&DiskBacklogState> {
        self.cold_state.as_ref()?.deferred.as_deref()
    }

    #[inline]
    pub(super) fn deferred_mut(&mut self) -> Option<&mut DiskBacklogState> {
        self.cold_state.as_mut()?.deferred.as_deref_mut()
    }

    /// Returns the number of messages in the backlog that an operator has purged, and that the store has not dropped
    /// yet.
    pub(super) fn purged_count(&self) -> usize {
        self.deferred().map_or(0, |deferred| deferred.purged)
    }

    /// Returns whether a connected client or the balancer of a shared subscription takes messages from the queue.
    #[inline]
    pub(super) fn is_queue_being_consumed(&self) -> bool {
        self.is_connected
            || self
                .cold_state
                .as_ref()
                .is_some_and(|state| state.is_draining)
    }

    /// Returns whether a new message of size `bytes` goes into the backlog. `max_bytes` is the most that the queue may
    /// have in memory, including this message.
    #[inline]
    pub(super) fn must_defer(&self, bytes: usize, max_bytes: usize) -> bool {
        // The first message stays in memory unless `max_bytes` is 0, so that a client that keeps up needs no backlog
        // for large messages.
        let is_long = self.bytes + bytes > max_bytes && (self.bytes > 0 || max_bytes == 0);
        let starts_backlog = match self.backlog_transfer_mode() {
            None => is_long,
            Some(BacklogTransfer::InMemory) => false,
            Some(BacklogTransfer::ByPages) => true,
        };
        starts_backlog || self.disk_backlog_size().messages > 0
    }

    /// Counts messages as deferred, which means that they are kept only in the backlog on disk. They still count
    /// towards the queue's limits and its tenant's quota.
    pub(super) fn defer(&mut self, amount: Amount) {
        let ahead_bytes = self.bytes;
        let deferred = self.cold_state().deferred.get_or_insert_with(|| {
            Box::new(DiskBacklogState {
                ahead_bytes,
                ..DiskBacklogState::default()
            })
        });
        deferred.messages += amount.messages;
        deferred.bytes += amount.bytes as u64;
        if let Some(account) = self.account() {
            account.queued_bytes.add(amount.bytes as u64);
        }
        self.reserved += amount.messages as u32;
    }

    /// Frees the space of messages that have left the backlog.
    pub(super) fn release_deferred(&mut self, amount: Amount) {
        let before = self.disk_backlog_size();
        debug_assert!(
            before.messages >= amount.messages && before.bytes >= amount.bytes,
            "{amount:?} have left a backlog with {before:?}"
        );
        let bytes_before = self.deferred_bytes();
        let Some(state) = &mut self.cold_state else {
            return;
        };
        let rest = before.without(amount);
        if rest.messages == 0 {
            state.deferred = None;
        }
        if let Some(deferred) = &mut state.deferred {
            deferred.messages = rest.messages;
            deferred.bytes = bytes_before.saturating_sub(amount.bytes as u64);
            deferred.purged = deferred.purged.saturating_sub(amount.messages);
        }
        if let Some(account) = self.account() {
            account
                .queued_bytes
                .subtract(bytes_before - self.deferred_bytes());
        }
        self.reserved -= (before.messages - rest.messages) as u32;
    }

    /// Updates `ahead_bytes`, the size of the messages in memory that are delivered before the first message of the
    /// backlog on disk. Call it after deliveries were taken from the front of the queue or put back. `bytes_before` is
    /// the queue's size in memory before that change.
    #[inline]
    pub(super) fn update_bytes_ahead_of_backlog(&mut self, bytes_before: usize) {
        let bytes = self.bytes;
        if let Some(deferred) = self.deferred_mut() {
            let ahead = deferred.ahead_bytes.saturating_add(bytes);
            deferred.ahead_bytes = ahead.saturating_sub(bytes_before);
        }
    }

    /// Returns whether the store must read the queue's backlog from disk. That is so in three cases:
    ///
    /// - Messages are being delivered, and fewer than `read_ahead_bytes` are left in memory before the backlog is
    ///   needed.
    /// - The session moves to another node, and its backlog is sent from memory.
    /// - An operator has purged messages, which the store must still delete from the backlog.
    #[inline]
    pub(super) fn needs_load(&self, read_ahead_bytes: usize) -> bool {
        self.deferred().is_some_and(|deferred| {
            let ahead = deferred.ahead_bytes.min(self.bytes);
            let needs_messages = match self.backlog_transfer_mode() {
                None => self.is_queue_being_consumed() && ahead < read_ahead_bytes,
                Some(BacklogTransfer::InMemory) => true,
                Some(BacklogTransfer::ByPages) => false,
            };
            needs_messages || deferred.purged > 0
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_beyond_4_gib_is_counted_exactly() {
        let mut inbox = Inbox::default();
        let gibibyte = Amount::one(1 << 30);
        inbox.add(100);
        (0..6).for_each(|_| inbox.defer(gibibyte));
        assert_eq!(inbox.deferred_bytes(), 6 << 30);
        assert_eq!(inbox.bytes, 100);
        (0..5).for_each(|_| inbox.release_deferred(gibibyte));
        assert_eq!(inbox.disk_backlog_size(), gibibyte);
        assert_eq!(inbox.total_bytes(), (1 << 30) + 100);
    }
}
