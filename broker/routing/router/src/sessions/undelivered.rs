//! Removal of messages that can't be delivered: they expired, are denied or purged, the session ended, or space is
//! short.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_journal::Amount;
use dunlin_session::{Delivery, Message};
use dunlin_time::WallTime;
use parking_lot::MutexGuard;

use super::inbox::{Inbox, Phase};
use super::session::{NO_EXPIRY, Session};
use crate::queues::limits::QueueLimits;

impl Session {
    /// Removes expired messages from the queue and returns them.
    pub(crate) fn take_expired(&self, now: WallTime) -> VecDeque<Delivery> {
        let inbox = self.inbox.lock();
        let expiries = inbox
            .queue
            .iter()
            .filter_map(|delivery| delivery.message.expires());
        let next = expiries.filter(|at| *at > now).min();
        let next = next.map(|at| at.max(now + EXPIRY_CHECK_INTERVAL));
        self.next_expiry
            .store(next.map_or(NO_EXPIRY, |at| at.0), Ordering::Relaxed);
        let is_expired =
            |delivery: &Delivery| delivery.message.expires().is_some_and(|at| at <= now);
        self.remove_matching(inbox, is_expired)
    }

    /// Returns the messages in memory that are delivered with the RETAIN flag, without removing them.
    pub(crate) fn messages_with_retain_flag(&self) -> Vec<Message> {
        let inbox = self.inbox.lock();
        let flagged = inbox.queue.iter().filter(|delivery| delivery.retain);
        flagged.map(|delivery| delivery.message.clone()).collect()
    }

    /// Removes some messages, such as those that the client may no longer read, and returns them.
    pub(crate) fn take_matching(
        &self,
        is_taken: impl FnMut(&Delivery) -> bool,
    ) -> VecDeque<Delivery> {
        self.remove_matching(self.inbox.lock(), is_taken)
    }

    /// Removes up to `limit` of the oldest messages of a shared subscription, and returns them. Returns none while the
    /// session is moving to another node.
    pub(crate) fn take_shared(&self, group: NonZeroU32, mut limit: usize) -> VecDeque<Delivery> {
        let mut inbox = self.inbox.lock();
        let is_shared = |delivery: &Delivery| delivery.group == Some(group);
        if inbox.is_moving() || !inbox.queue.iter().any(is_shared) {
            return VecDeque::new();
        }
        if !inbox.queue.iter().take(limit).all(is_shared) {
            return self.remove_matching(inbox, |delivery| {
                let is_taken = limit > 0 && is_shared(delivery);
                if is_taken {
                    limit -= 1;
                }
                is_taken
            });
        }
        let mut taken = VecDeque::new();
        inbox.take(limit, usize::MAX, &mut taken);
        let wakers = self.release_publishers(&mut inbox, taken.len());
        drop(inbox);
        wakers.into_iter().for_each(Waker::wake);
        taken
    }

    /// Makes room by removing and returning the oldest messages that were published with QoS 0, which may be lost
    /// because their publishers got no acknowledgement. If there are enough, removes at least `bytes` and at least a
    /// sixteenth of the queue, so that the next new messages fit without another pass over the whole queue.
    pub(crate) fn evict_oldest_qos_0_messages(&self, mut bytes: usize) -> VecDeque<Delivery> {
        let inbox = self.inbox.lock();
        if !inbox.may_have_qos_0 {
            return VecDeque::new();
        }
        let mut messages = inbox.len() / 16 + 1;
        self.remove_matching(inbox, |delivery| {
            let is_removed =
                delivery.message.qos() == Qos::AtMostOnce && (messages > 0 || bytes > 0);
            if is_removed {
                messages = messages.saturating_sub(1);
                bytes = bytes.saturating_sub(delivery.memory_bytes());
            }
            is_removed
        })
    }

    /// Removes the oldest messages in memory until the queue has room for `added`, and returns them.
    pub(crate) fn take_oldest(&self, limits: &QueueLimits, added: Amount) -> VecDeque<Delivery> {
        let mut inbox = self.inbox.lock();
        let mut removed = VecDeque::new();
        inbox.split_entries_into_single_messages();
        let bytes_before = inbox.bytes;
        while inbox.phase == Phase::Open
            && inbox.excess(limits, added) != Amount::default()
            && let Some(oldest) = inbox.queue.pop_front()
        {
            inbox.subtract(oldest.memory_bytes());
            removed.push_back(oldest);
        }
        inbox.update_bytes_ahead_of_backlog(bytes_before);
        removed
    }

    /// Returns how many of the oldest messages must be dropped: those that are purged, and those beyond `limits`.
    pub(crate) fn excess(&self, limits: &QueueLimits) -> Amount {
        let inbox = self.inbox.lock();
        let mut excess = inbox.excess(limits, Amount::default());
        excess.messages = excess.messages.max(inbox.purged_count());
        excess
    }

    /// Removes the messages in memory, and marks the messages in the backlog as purged. Returns the removed messages
    /// and the number of newly marked ones. Returns `None` if the session is moving to another node.
    pub(crate) fn take_all(&self) -> Option<(VecDeque<Delivery>, usize)> {
        let mut inbox = self.inbox.lock();
        if inbox.is_moving() {
            return None;
        }
        let mut newly_purged = 0;
        if let Some(deferred) = inbox.deferred_mut() {
            newly_purged = deferred.messages - deferred.purged;
            deferred.purged = deferred.messages;
        }
        let in_memory = self.remove_matching(inbox, |_| true);
        Some((in_memory, newly_purged))
    }

    /// Removes all matching deliveries from the queue, and wakes publishers that may continue.
    fn remove_matching(
        &self,
        mut inbox: MutexGuard<'_, Inbox>,
        is_removed: impl FnMut(&Delivery) -> bool,
    ) -> VecDeque<Delivery> {
        inbox.split_entries_into_single_messages();
        let queue = std::mem::take(&mut inbox.queue);
        let (removed, kept): (VecDeque<_>, VecDeque<_>) = queue.into_iter().partition(is_removed);
        inbox.subtract(removed.iter().map(Delivery::memory_bytes).sum());
        let is_qos_0 = |delivery: &Delivery| delivery.message.qos() == Qos::AtMostOnce;
        inbox.may_have_qos_0 = kept.iter().any(is_qos_0);
        inbox.queue = kept;
        if removed.is_empty() {
            return removed;
        }
        let wakers = self.release_publishers(&mut inbox, removed.len());
        drop(inbox);
        wakers.into_iter().for_each(Waker::wake);
        removed
    }

    /// Ends the session's queue, so that it accepts no more messages. Returns the messages in memory and the number of
    /// messages in the backlog.
    pub(crate) fn close_queue_and_take_messages(&self) -> (VecDeque<Delivery>, usize) {
        let mut inbox = self.inbox.lock();
        inbox.phase = Phase::Ended;
        let deferred = inbox.disk_backlog_size();
        inbox.release_deferred(deferred);
        inbox.release_queue_bytes_and_tenant_usage();
        inbox.split_entries_into_single_messages();
        (std::mem::take(&mut inbox.queue), deferred.messages)
    }
}

/// Minimum interval between searches for expired messages in a queue, unless a message that expires earlier is added.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
