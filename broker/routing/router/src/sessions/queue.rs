//! Message queue of a session.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::task::Waker;

use dunlin_codec::Qos;
use dunlin_journal::Amount;
use dunlin_session::{Delivery, Identifiers, Message};
use parking_lot::MutexGuard;

use super::access;
use super::inbox::{Inbox, Phase, QUEUE_BYTES_EXEMPT_FROM_TENANT_QUOTA};
use super::session::{NO_EXPIRY, Session};
use crate::queues::backlogs::QueueMemory;
use crate::queues::limits::QueueLimits;

/// Maximum number of messages in a backlog on disk (deferred messages). They are counted in the `u32`
/// [`Inbox::reserved`], which must also have room for the messages that are on their way into memory.
const MAX_DEFERRED: u32 = 4_000_000_000;

/// Result of adding a delivery to a session's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushOutcome {
    /// The delivery is queued.
    Queued,
    /// The delivery is queued, but the queue is more than half full: the publisher should pause.
    AboveHighWater,
    /// The delivery is queued, and the queue is now full.
    Filled,
    /// The queue is full or the session has ended. The delivery was not added.
    Full,
    /// A QoS 0 message was dropped because no client is connected, as MQTT permits, or because the client is a bridge
    /// that can't reach its remote broker.
    NotConnected,
}

impl PushOutcome {
    /// Returns whether the delivery was added to the queue.
    pub fn is_queued(self) -> bool {
        !matches!(self, PushOutcome::Full | PushOutcome::NotConnected)
    }
}

/// Result of [`Session::take`]: which kinds of messages remain in the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TakeOutcome {
    /// Whether the session still has [`Control`](crate::Control) messages for its connection, such as a request to
    /// close the connection.
    pub has_control: bool,
    /// Whether the session's queue still has deliveries.
    pub has_deliveries: bool,
    /// Whether the store has further messages. The caller must then call
    /// [`Router::read_ahead`](crate::Router::read_ahead).
    pub has_backlog: bool,
    /// Whether a member of a shared subscription has run out of send quota, or has caught up. The caller must then call
    /// [`Router::note_stall_change`](crate::Router::note_stall_change).
    pub has_stall_changed: bool,
}

/// Locked queue of a session that has space for some deliveries; see [`Session::lock_queue_if_messages_fit`].
pub(crate) struct QueueSpace<'s> {
    session: &'s Session,
    inbox: MutexGuard<'s, Inbox>,
    limits: &'s QueueLimits,
    bytes: usize,
}

impl QueueSpace<'_> {
    /// Adds the deliveries for which the space was requested, and wakes the connection if it waits for deliveries.
    #[inline]
    pub fn fill(self, deliveries: impl Iterator<Item = Delivery>) -> PushOutcome {
        let QueueSpace {
            session,
            mut inbox,
            limits,
            bytes,
        } = self;
        inbox.add(bytes);
        inbox.queue.extend(deliveries);
        let waker = inbox.take_delivery_waker();
        let pushed = session.outcome_after_push(&inbox, limits);
        drop(inbox);
        if let Some(waker) = waker {
            waker.wake();
        }
        pushed
    }
}

impl Session {
    /// Locks the queue if it has space for all `messages`, so that [`QueueSpace::fill`] can add them at once. Returns
    /// `None` if they must be [pushed](Session::push) one by one. The caller must ensure that the deliveries are above
    /// QoS 0 and that no message has an expiry.
    #[inline]
    pub(crate) fn lock_queue_if_messages_fit<'s>(
        &'s self,
        messages: &[Message],
        identifiers: &Identifiers,
        limits: &'s QueueLimits,
    ) -> Option<QueueSpace<'s>> {
        debug_assert!(
            !self.is_stored() && messages.iter().all(|message| message.expires().is_none()),
            "messages that are stored or expire are pushed one by one"
        );
        let bytes = messages.iter().map(Message::memory_bytes).sum::<usize>()
            + messages.len() * identifiers.memory_bytes();
        let inbox = self.inbox.lock();
        let has_space = inbox.queued_and_incoming_message_count() + messages.len()
            <= limits.messages
            && inbox.total_bytes().saturating_add(bytes) <= limits.bytes;
        (has_space && inbox.phase == Phase::Open).then_some(QueueSpace {
            session: self,
            inbox,
            limits,
            bytes,
        })
    }

    /// Adds a delivery to the session's queue, and wakes the connection if it waits for deliveries.
    ///
    /// # Errors
    /// Returns the delivery if the queue is full or the session has ended.
    #[inline(always)]
    pub fn push(&self, delivery: Delivery, limits: &QueueLimits) -> Result<PushOutcome, Delivery> {
        debug_assert!(
            !self.is_stored() || delivery.qos == Qos::AtMostOnce,
            "a message above QoS 0 is recorded before it enters a persistent session's queue"
        );
        let mut inbox = self.inbox.lock();
        match self.check_capacity(&mut inbox, &delivery, limits) {
            None => {}
            Some(PushOutcome::Full) => return Err(delivery),
            Some(refused) => return Ok(refused),
        }
        inbox.add(delivery.memory_bytes());
        self.note_expiry(&delivery);
        let waker = inbox.push(delivery);
        let pushed = self.outcome_after_push(&inbox, limits);
        drop(inbox);
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(pushed)
    }

    /// Reserves space in the queue for a delivery that goes through a mailbox, or that the store must record first.
    /// [`Session::push_reserved`] adds the delivery afterwards. This order ensures that limits apply before a message
    /// is acknowledged, and that the store records a message before its acknowledgement or removal.
    #[inline]
    pub(crate) fn reserve(&self, delivery: &Delivery, limits: &QueueLimits) -> PushOutcome {
        self.reserve_or_defer(delivery, limits, None).0
    }

    /// Reserves space like [`Session::reserve`]. If `memory` is set, the delivery may go into the
    /// [backlog](super::deferred) instead. The returned flag is then `true`, and the caller must record the delivery as
    /// deferred instead of pushing it.
    #[inline]
    pub(crate) fn reserve_or_defer(
        &self,
        delivery: &Delivery,
        limits: &QueueLimits,
        memory: Option<QueueMemory>,
    ) -> (PushOutcome, bool) {
        let mut inbox = self.inbox.lock();
        if let Some(refused) = self.check_capacity(&mut inbox, delivery, limits) {
            return (refused, false);
        }
        let is_deferred = memory.is_some_and(|memory| {
            let max_bytes = if inbox.is_queue_being_consumed() {
                memory.connected_bytes
            } else if self.owner().is_feed() {
                // In a declared queue or stream, even the first message goes into the backlog if it is larger than the
                // memory allowed for new messages.
                let window = inbox.declared_queue_or_stream_state().window_bytes;
                if delivery.memory_bytes() <= window {
                    window
                } else {
                    0
                }
            } else {
                memory.offline_bytes
            };
            inbox.must_defer(delivery.memory_bytes(), max_bytes)
        });
        if is_deferred {
            if limits.is_backlog_full(inbox.disk_backlog_size()) || inbox.reserved >= MAX_DEFERRED {
                self.activate_back_pressure();
                return (PushOutcome::Full, false);
            }
            inbox.defer(Amount::one(delivery.memory_bytes()));
            if delivery.group.is_some() {
                // Marks the queue as congested, so that the shared subscription prefers other members.
                self.activate_back_pressure();
            }
        } else {
            inbox.add(delivery.memory_bytes());
            inbox.reserved += delivery.message.count() as u32;
        }
        (self.outcome_after_push(&inbox, limits), is_deferred)
    }

    /// Adds a delivery to the queue, in the space that [`Session::reserve`] has reserved. Returns the delivery if the
    /// session has ended.
    pub(crate) fn push_reserved(&self, delivery: Delivery) -> Option<Delivery> {
        let mut inbox = self.inbox.lock();
        if inbox.phase == Phase::Ended {
            return Some(delivery);
        }
        let messages = delivery.message.count() as u32;
        debug_assert!(
            inbox.reserved >= messages,
            "the delivery has reserved space"
        );
        debug_assert!(
            !delivery.stored || delivery.message.id().is_some(),
            "a message is recorded before it enters a persistent session's queue"
        );
        inbox.reserved -= messages;
        self.note_expiry(&delivery);
        let waker = inbox.push(delivery);
        drop(inbox);
        if let Some(waker) = waker {
            waker.wake();
        }
        None
    }

    /// Sets whether a client is connected to the session.
    pub(crate) fn set_connected(&self, attached: bool) {
        let mut inbox = self.inbox.lock();
        inbox.is_connected = attached;
        if let Some(cold_state) = &mut inbox.cold_state {
            cold_state.is_awaiting_client = false;
            cold_state.is_draining = false;
            cold_state.credit = None;
        }
        self.set_stalled(false);
        access::set_connected(self, attached);
        if !attached {
            inbox.waker = None;
            let wakers = self.end_back_pressure(&mut inbox);
            inbox.clear_traffic();
            drop(inbox);
            wakers.into_iter().for_each(Waker::wake);
        }
    }

    /// Moves up to `limit` deliveries with about `bytes` in total from the queue to the empty `batch`. If the queue is
    /// empty afterwards, wakes `waker` at the next delivery or control message. With a `limit` of 0, only control
    /// messages wake it.
    pub fn take(
        &self,
        limit: usize,
        bytes: usize,
        batch: &mut VecDeque<Delivery>,
        waker: &Waker,
    ) -> TakeOutcome {
        let mut inbox = self.inbox.lock();
        let before = inbox.len();
        let bytes_before = inbox.bytes;
        inbox.take(limit, bytes, batch);
        let taken_bytes = bytes_before - inbox.bytes;
        inbox.grant_credit(taken_bytes);
        let taken = before - inbox.len();
        if inbox.queue.is_empty() && inbox.queue.capacity() > 0 {
            inbox.queue = VecDeque::new();
        }
        let is_empty = inbox.queue.is_empty();
        if is_empty && self.byte_limit_from_tenant_quota() < usize::MAX {
            self.restriction.store(0, Ordering::Relaxed);
        }
        if is_empty && self.next_expiry().is_some() {
            self.next_expiry.store(NO_EXPIRY, Ordering::Relaxed);
        }
        if !inbox.has_control() && (is_empty || taken == 0) {
            inbox.wants_deliveries = limit > 0;
            match &mut inbox.waker {
                Some(registered) => registered.clone_from(waker),
                empty => *empty = Some(waker.clone()),
            }
        }
        let wakers = self.release_publishers(&mut inbox, taken);
        let has_backlog = inbox.disk_backlog_size().messages > 0;
        let has_stall_changed = if limit == 0 && !is_empty {
            // The session is stalled: messages are queued, but the client has no send quota.
            self.set_stalled(true)
        } else if limit > 0 && is_empty && !has_backlog {
            self.set_stalled(false)
        } else {
            false
        };
        let taken = TakeOutcome {
            has_control: inbox.has_control(),
            has_deliveries: !is_empty,
            has_backlog,
            has_stall_changed,
        };
        drop(inbox);
        wakers.into_iter().for_each(Waker::wake);
        taken
    }

    /// Puts deliveries back at the front of the queue, for example because the client has reached its Receive Maximum.
    pub fn put_back(&self, deliveries: impl DoubleEndedIterator<Item = Delivery>) {
        let mut inbox = self.inbox.lock();
        let bytes_before = inbox.bytes;
        inbox.queue.reserve_exact(deliveries.size_hint().0);
        for delivery in deliveries.rev() {
            inbox.add(delivery.memory_bytes());
            self.note_expiry(&delivery);
            inbox.may_have_qos_0 |= delivery.message.qos() == Qos::AtMostOnce;
            inbox.count_burst(&delivery);
            inbox.queue.push_front(delivery);
        }
        inbox.update_bytes_ahead_of_backlog(bytes_before);
    }

    /// Sets whether QoS 0 messages are queued for a connected client. A bridge refuses them while it can't reach the
    /// remote broker, because they would use the space of messages above QoS 0. Returns the number of messages refused
    /// since the last call.
    pub fn set_accepts_qos_0_and_count_refused(&self, accepts: bool) -> u32 {
        let mut inbox = self.inbox.lock();
        let previous = if accepts {
            inbox
                .cold_state
                .as_mut()
                .and_then(|cold_state| cold_state.refused_qos_0.take())
        } else {
            inbox.cold_state().refused_qos_0.replace(0)
        };
        previous.unwrap_or_default()
    }

    #[inline]
    fn outcome_after_push(&self, inbox: &Inbox, limits: &QueueLimits) -> PushOutcome {
        debug_assert!(
            inbox.is_within(limits),
            "a session's queue must not grow beyond its limits"
        );
        if inbox.bytes > QUEUE_BYTES_EXEMPT_FROM_TENANT_QUOTA {
            self.lower_byte_limit_if_tenant_near_quota(inbox);
        }
        if !inbox.is_above_high_water(limits) {
            return PushOutcome::Queued;
        }
        let must_pause = self.activate_back_pressure();
        if inbox.lacks_space(1, limits) {
            PushOutcome::Filled
        } else if must_pause {
            PushOutcome::AboveHighWater
        } else {
            PushOutcome::Queued
        }
    }

    /// Lowers the byte limit of a clean session's queue if its tenant has used half of its quota for such queues. The
    /// new limit is two to four times the queue's current size. Publishers pause when a queue is half full, so they are
    /// slowed down before this queue has to drop messages.
    fn lower_byte_limit_if_tenant_near_quota(&self, inbox: &Inbox) {
        if inbox.is_tenant_short_of_buffer() && self.restriction.load(Ordering::Relaxed) == 0 {
            let bits = (inbox.bytes.ilog2() + 2).min(usize::BITS - 1);
            self.restriction.store(bits as u8, Ordering::Relaxed);
        }
    }

    #[inline(always)]
    fn check_capacity(
        &self,
        inbox: &mut Inbox,
        delivery: &Delivery,
        limits: &QueueLimits,
    ) -> Option<PushOutcome> {
        if delivery.qos == Qos::AtMostOnce {
            let cold_state = inbox.cold_state.as_mut();
            if let Some(refused) =
                cold_state.and_then(|cold_state| cold_state.refused_qos_0.as_mut())
            {
                *refused = refused.saturating_add(1);
                return Some(PushOutcome::NotConnected);
            }
            if limits.skips(delivery.qos, inbox.is_connected) {
                return Some(PushOutcome::NotConnected);
            }
        }
        if inbox.phase != Phase::Open || limits.backlog_bytes == 0 {
            return Some(PushOutcome::Full);
        }
        let messages = inbox.queued_and_incoming_message_count() + delivery.message.count();
        let bytes = inbox
            .bytes_counted_towards_limit(limits)
            .saturating_add(delivery.memory_bytes());
        // An empty queue accepts a message that is larger than the limit.
        if (messages > limits.messages || bytes > limits.bytes) && messages > 1 {
            self.activate_back_pressure();
            return Some(PushOutcome::Full);
        }
        None
    }
}

/// Methods for the [deferred](super::deferred) messages of a queue, which are only in its backlog in the store.
impl Session {
    /// Returns the number and size of the queued messages that are not in memory.
    pub fn deferred(&self) -> Amount {
        self.inbox.lock().disk_backlog_size()
    }

    /// Returns the size of the backlog. Unlike [`Session::deferred`], it is exact beyond 4 GiB on a 32-bit system.
    pub fn backlog_bytes(&self) -> u64 {
        self.inbox.lock().deferred_bytes()
    }

    /// Returns the size of the queued messages that are in memory.
    pub fn bytes_in_memory(&self) -> usize {
        self.inbox.lock().bytes
    }

    /// Adds a part of a restored session's stored backlog to the size of its queue.
    pub fn restore_deferred(&self, amount: Amount) {
        self.inbox.lock().defer(amount);
    }

    /// Subtracts `amount` from the backlog on disk, and adds `deliveries`, which the store has loaded from there, to
    /// the queue in memory. `amount` also covers messages that the store has dropped instead of loading them. If an
    /// operator has purged some of `deliveries`, these aren't queued but returned.
    pub(crate) fn move_from_backlog_to_memory(
        &self,
        amount: Amount,
        mut deliveries: Vec<Delivery>,
    ) -> Vec<Delivery> {
        let mut inbox = self.inbox.lock();
        if inbox.phase == Phase::Ended {
            return Vec::new();
        }
        let purged_count = inbox.purged_count().min(deliveries.len());
        let purged = Vec::from_iter(deliveries.drain(..purged_count));
        inbox.release_deferred(amount);
        let dropped = amount.messages.saturating_sub(deliveries.len());
        let has_loaded = !deliveries.is_empty();
        let mut wakers = Vec::new();
        for delivery in deliveries {
            inbox.add(delivery.memory_bytes());
            self.note_expiry(&delivery);
            wakers.extend(inbox.push(delivery));
        }
        let in_memory = inbox.bytes;
        if has_loaded && let Some(deferred) = inbox.deferred_mut() {
            deferred.ahead_bytes = in_memory;
        }
        if dropped > 0 {
            wakers.extend(self.release_publishers(&mut inbox, dropped));
        }
        drop(inbox);
        wakers.into_iter().for_each(Waker::wake);
        purged
    }

    /// Returns whether the next messages of the backlog are needed in memory.
    pub(crate) fn needs_load(&self, read_ahead_bytes: usize) -> bool {
        self.inbox.lock().needs_load(read_ahead_bytes)
    }

    /// Marks the session as waiting for the store if messages must be loaded from its backlog on disk, or if the caller
    /// passes `exceeds_queue_limits` because the queue exceeds its limits. Returns `true` if the mark is new; the
    /// caller must then send the request to the store.
    pub(crate) fn try_mark_backlog_work_requested(
        &self,
        read_ahead_bytes: usize,
        exceeds_queue_limits: bool,
    ) -> bool {
        let mut inbox = self.inbox.lock();
        if !exceeds_queue_limits && !inbox.needs_load(read_ahead_bytes) {
            return false;
        }
        let Some(deferred) = inbox.deferred_mut() else {
            return false;
        };
        let was_requested = std::mem::replace(&mut deferred.is_requested, true);
        !was_requested
    }

    /// Notes that the store has handled a request to load messages.
    pub(crate) fn clear_backlog_work_request(&self) {
        let mut inbox = self.inbox.lock();
        if let Some(deferred) = inbox.deferred_mut() {
            deferred.is_requested = false;
        }
        if self.owner().is_feed() {
            inbox.declared_queue_or_stream_state().is_requested = false;
        }
    }

    /// Sets whether messages leave the queue although its client is offline, so that its backlog must be loaded.
    pub(crate) fn set_loads_backlog_without_client(&self, is_draining: bool) {
        let mut inbox = self.inbox.lock();
        if is_draining || inbox.cold_state.is_some() {
            inbox.cold_state().is_draining = is_draining;
        }
    }
}
