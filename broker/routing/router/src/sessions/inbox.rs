//! Data behind the lock of a session: its message queue and the tasks to wake.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use dunlin_codec::Qos;
use dunlin_journal::Amount;
use dunlin_session::Delivery;
use dunlin_time::Monotonic;

use super::backlog_transfer::BacklogTransfer;
use super::control::Control;
use super::traffic::TrafficMeter;
use crate::credit::Credit;
use crate::queues::limits::QueueLimits;
use crate::tenants::{TenantAccount, UsageCounter};

#[derive(Default)]
pub(super) struct Inbox {
    pub(super) queue: VecDeque<Delivery>,
    /// Bytes of the queued deliveries, and of those that have reserved space in memory.
    pub(super) bytes: usize,
    /// Number of messages that have reserved space in the queue: they wait in a mailbox or for their record in the
    /// store, or are [deferred](super::deferred).
    pub(super) reserved: u32,
    pub(super) cold_state: Option<Box<ColdState>>,
    /// Waker of the connection while it waits for deliveries or control messages.
    pub(super) waker: Option<Waker>,
    /// Whether new deliveries wake the connection. Control messages always wake it.
    pub(super) wants_deliveries: bool,
    pub(super) is_connected: bool,
    pub(super) phase: Phase,
    /// Whether the queue may contain messages that were published with QoS 0, which can be dropped if the queue is
    /// full.
    pub(super) may_have_qos_0: bool,
}

/// Stage in the life of a queue, which determines the deliveries that it accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Open,
    /// The session is ending: only deliveries that have reserved space are accepted.
    Ending,
    Ended,
}

/// State of [back-pressure](super::back_pressure) that exists only until the queue has drained.
#[derive(Default)]
pub(super) struct Congestion {
    // Each connection is in at most one of the two lists, and at most once.
    /// Publishers that pause until the queue has drained.
    pub(super) waiting_for_drain: VecDeque<Waker>,
    /// Publishers whose next message doesn't fit into the queue, in the order of their arrival.
    pub(super) waiting_for_space: VecDeque<Waker>,
    /// Approximate time since which the client has received and acknowledged nothing. Cleared whenever the client does,
    /// and set again when a publisher next checks the congested queue.
    pub(super) idle_since: Option<Monotonic>,
}

/// State of the queue for another node while that node is connected.
#[derive(Default)]
pub(super) struct QueueCredit {
    pub(super) credit: Credit,
    /// Size of the queue from which publishers take turns.
    pub(super) window: usize,
    /// Time at which a publisher first needed credit after the node last took a message.
    pub(super) idle_since: Option<Monotonic>,
}

/// State of a queue that has [deferred](super::deferred) messages.
#[derive(Default)]
pub(super) struct DiskBacklogState {
    pub(super) messages: usize,
    /// Size of the messages, which can exceed the address space of a 32-bit system.
    pub(super) bytes: u64,
    /// Bytes of the messages in memory that are delivered before the first message of the backlog on disk. The backlog
    /// is loaded when this number gets low. Newer messages that stay in memory, such as those with QoS 0, don't count,
    /// because a steady flow of them would postpone the load forever.
    pub(super) ahead_bytes: usize,
    /// Whether the store has been asked to load messages.
    pub(super) is_requested: bool,
    /// Number of the oldest messages that an operator has purged, and that the store has not dropped yet.
    pub(super) purged: usize,
}

/// State that idle sessions don't need, boxed to keep them small.
#[derive(Default)]
pub(super) struct ColdState {
    pub(super) control: VecDeque<Control>,
    congestion: Option<Box<Congestion>>,
    pub(super) credit: Option<Box<QueueCredit>>,
    /// Number of QoS 0 messages refused since the last call of
    /// [`Session::set_accepts_qos_0_and_count_refused`](crate::Session::set_accepts_qos_0_and_count_refused). Set only
    /// while the session's client is a bridge that can't reach its remote broker.
    pub(super) refused_qos_0: Option<u32>,
    /// Number of queued messages that have no entry of their own, because one entry holds a whole burst of messages.
    extra_messages_in_batched_entries: usize,
    /// Whether the session has moved here while its client is still connected to the old node. The queue then behaves
    /// like that of a connected client.
    pub(super) is_awaiting_client: bool,
    pub(super) deferred: Option<Box<DiskBacklogState>>,
    /// How the backlog is transferred. Set only while the session is moving between nodes.
    pub(super) transfer: Option<BacklogTransfer>,
    /// Whether messages leave the queue although no client is connected: they go to other members of a shared
    /// subscription.
    pub(super) is_draining: bool,
    /// Rates and totals of the current connection.
    pub(super) traffic: TrafficMeter,
    /// Account of the tenant, to which the session charges its queue.
    pub(super) account: Option<Arc<TenantAccount>>,
    /// Whether the session is charged to a tenant's account and was created as a clean session.
    pub(super) is_clean: bool,
    pub(super) feed: Option<Box<FeedState>>,
}

/// State of the session of a declared queue or stream.
#[derive(Default)]
pub(super) struct FeedState {
    /// Bytes that new messages may take in memory. Further ones go into the backlog.
    pub(super) window_bytes: usize,
    /// Whether a new message has gone into the backlog on disk instead of memory.
    /// `Session::set_memory_limit_and_take_spill_flag` returns and clears this flag.
    pub(super) has_grown: bool,
    /// Whether the store has been asked to run the declared queue's [`Selector`](crate::Selector), which chooses the
    /// messages to load from disk.
    pub(super) is_requested: bool,
}

/// Bytes in the queue of a clean session that its tenant isn't charged for. A client that keeps up thus causes no
/// writes to the shared account.
pub(super) const QUEUE_BYTES_EXEMPT_FROM_TENANT_QUOTA: usize = 64 << 10;

impl Drop for Inbox {
    /// Frees the space of a session that is dropped without having ended, such as an incomplete copy.
    fn drop(&mut self) {
        self.release_queue_bytes_and_tenant_usage();
    }
}

impl Inbox {
    /// Returns the number of queued messages in memory.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.queue.len() + self.extra_messages_in_batched_entries()
    }

    /// Returns the number of messages that count towards the limit of the queue.
    #[inline]
    pub(super) fn queued_and_incoming_message_count(&self) -> usize {
        self.len() + self.reserved as usize
    }

    #[inline]
    fn extra_messages_in_batched_entries(&self) -> usize {
        self.cold_state
            .as_ref()
            .map_or(0, |state| state.extra_messages_in_batched_entries)
    }

    /// Keeps the queue's message count right for a delivery that packs several QoS 0 messages (a burst) into one entry:
    /// adds all but the first message to the counter `extra_messages_in_batched_entries`. Call it when the delivery
    /// enters the queue.
    #[inline]
    pub(super) fn count_burst(&mut self, delivery: &Delivery) {
        if let count @ 2.. = delivery.message.count() {
            self.cold_state().extra_messages_in_batched_entries += count - 1;
        }
    }

    /// Replaces bursts by their messages, so that these can be removed and counted one by one.
    pub(super) fn split_entries_into_single_messages(&mut self) {
        if self.extra_messages_in_batched_entries() > 0 {
            let queue = std::mem::take(&mut self.queue);
            self.queue
                .reserve(queue.len() + self.extra_messages_in_batched_entries());
            for delivery in queue {
                match delivery.message.count() {
                    1 => self.queue.push_back(delivery),
                    _ => self.queue.extend(delivery.split()),
                }
            }
            self.cold_state().extra_messages_in_batched_entries = 0;
        }
    }

    /// Adds a delivery to the queue. Returns the waker of the session's connection if it waits for deliveries.
    #[inline(always)]
    pub(super) fn push(&mut self, delivery: Delivery) -> Option<Waker> {
        if self.queue.capacity() == 0 {
            let capacity = if self.is_connected {
                INITIAL_CAPACITY
            } else {
                1
            };
            self.queue = VecDeque::with_capacity(capacity);
        }
        self.may_have_qos_0 |= delivery.message.qos() == Qos::AtMostOnce;
        self.count_burst(&delivery);
        self.queue.push_back(delivery);
        self.take_delivery_waker()
    }

    /// Returns the waker of the session's connection if it waits for deliveries.
    #[inline]
    pub(super) fn take_delivery_waker(&mut self) -> Option<Waker> {
        if self.wants_deliveries {
            self.waker.take()
        } else {
            None
        }
    }

    pub(super) fn take(&mut self, limit: usize, bytes: usize, batch: &mut VecDeque<Delivery>) {
        if self.queue.len() <= limit && self.bytes <= bytes && self.reserved == 0 {
            *batch = std::mem::take(&mut self.queue);
            debug_assert_eq!(
                self.bytes,
                batch.iter().map(Delivery::memory_bytes).sum::<usize>(),
                "the queue counts the bytes of its deliveries"
            );
            self.subtract(self.bytes);
            if let Some(cold_state) = &mut self.cold_state {
                cold_state.extra_messages_in_batched_entries = 0;
            }
            return;
        }
        let mut size = 0;
        while batch.len() < limit && size < bytes {
            let Some(delivery) = self.queue.pop_front() else {
                break;
            };
            size += delivery.memory_bytes();
            if let count @ 2.. = delivery.message.count() {
                self.cold_state().extra_messages_in_batched_entries -= count - 1;
            }
            batch.push_back(delivery);
        }
        self.subtract(size);
        self.update_bytes_ahead_of_backlog(self.bytes + size);
    }

    /// Subtracts the bytes of deliveries that were removed from the queue.
    pub(super) fn subtract(&mut self, bytes: usize) {
        debug_assert!(self.bytes >= bytes, "the bytes of a queue never underflow");
        self.bytes -= bytes;
        if let Some((figure, charged)) = self.tenant_counter_and_counted_bytes(self.bytes, bytes) {
            figure.subtract(charged);
        }
    }

    /// Adds the bytes of deliveries that enter the queue or reserve space in it.
    #[inline]
    pub(super) fn add(&mut self, bytes: usize) {
        if let Some((figure, charged)) = self.tenant_counter_and_counted_bytes(self.bytes, bytes) {
            figure.add(charged);
        }
        self.bytes += bytes;
    }

    /// Returns the tenant's usage counter for this queue, and how many of `bytes` additional bytes count towards it.
    /// `preceding` is the queue's size in memory without them, which matters because the first
    /// [`QUEUE_BYTES_EXEMPT_FROM_TENANT_QUOTA`] of a clean session's queue don't count. Returns `None` if nothing
    /// counts.
    #[inline]
    fn tenant_counter_and_counted_bytes(
        &self,
        preceding: usize,
        bytes: usize,
    ) -> Option<(&UsageCounter, u64)> {
        let state = self.cold_state.as_ref()?;
        let account = state.account.as_ref()?;
        if !state.is_clean {
            return Some((&account.queued_bytes, bytes as u64));
        }
        let charged =
            bytes.saturating_sub(QUEUE_BYTES_EXEMPT_FROM_TENANT_QUOTA.saturating_sub(preceding));
        (charged > 0).then_some((&account.buffered_bytes, charged as u64))
    }

    /// Returns whether the queue is that of a clean session, and its tenant has used half of its quota for such queues.
    pub(super) fn is_tenant_short_of_buffer(&self) -> bool {
        let state = self.cold_state.as_ref().filter(|state| state.is_clean);
        let account = state.and_then(|state| state.account.as_ref());
        account.is_some_and(|account| {
            let quota = account.quota();
            quota.is_some_and(|quota| account.buffered_bytes.get() >= quota / 2)
        })
    }

    pub(super) fn declared_queue_or_stream_state(&mut self) -> &mut FeedState {
        self.cold_state().feed.get_or_insert_default()
    }

    #[inline]
    pub(super) fn account(&self) -> Option<&TenantAccount> {
        self.cold_state.as_ref()?.account.as_deref()
    }

    /// Frees all space of an ended session, also in the account of its tenant.
    pub(super) fn release_queue_bytes_and_tenant_usage(&mut self) {
        self.subtract(self.bytes);
        if let Some(state) = &mut self.cold_state
            && let Some(account) = state.account.take()
            && !state.is_clean
        {
            account.sessions.subtract(1);
        }
    }

    pub(super) fn cold_state(&mut self) -> &mut ColdState {
        self.cold_state.get_or_insert_default()
    }

    pub(super) fn has_control(&self) -> bool {
        self.cold_state
            .as_ref()
            .is_some_and(|cold_state| !cold_state.control.is_empty())
    }

    pub(super) fn next_control(&mut self) -> Option<Control> {
        let cold_state = self.cold_state.as_mut()?;
        let control = cold_state.control.pop_front();
        self.release_cold_state();
        control
    }

    /// Resets the rates and totals of a client that has disconnected.
    pub(super) fn clear_traffic(&mut self) {
        if let Some(cold_state) = &mut self.cold_state {
            cold_state.traffic = TrafficMeter::default();
        }
        self.release_cold_state();
    }

    /// Frees the boxed [`ColdState`] if none of its fields is in use.
    fn release_cold_state(&mut self) {
        self.cold_state.take_if(|state| {
            state.control.is_empty()
                && state.congestion.is_none()
                && state.credit.is_none()
                && state.extra_messages_in_batched_entries == 0
                && state.deferred.is_none()
                && state.transfer.is_none()
                && !state.is_draining
                && !state.is_awaiting_client
                && state.refused_qos_0.is_none()
                && state.traffic.is_empty()
                && state.account.is_none()
                && state.feed.is_none()
        });
    }

    #[inline]
    pub(super) fn credit(&mut self) -> Option<&mut QueueCredit> {
        self.cold_state.as_mut()?.credit.as_deref_mut()
    }

    /// Grants credit for `bytes` that another node has taken from its queue. Does nothing for other queues.
    #[inline]
    pub(super) fn grant_credit(&mut self, bytes: usize) {
        let level = self.total_bytes();
        if let Some(state) = self.credit()
            && bytes > 0
        {
            state.idle_since = None;
            state.credit.note_taken(bytes, level, state.window);
        }
    }

    pub(super) fn congestion(&mut self) -> &mut Congestion {
        self.cold_state().congestion.get_or_insert_default()
    }

    pub(super) fn back_pressure_state_if_allocated(&mut self) -> Option<&mut Congestion> {
        self.cold_state.as_mut()?.congestion.as_deref_mut()
    }

    pub(super) fn take_congestion(&mut self) -> Congestion {
        let congestion = self
            .cold_state
            .as_mut()
            .and_then(|state| state.congestion.take());
        congestion.map_or_else(Congestion::default, |congestion| *congestion)
    }

    pub(super) fn remove_waiter(&mut self, waker: &Waker) {
        if let Some(congestion) = self.back_pressure_state_if_allocated() {
            let is_other = |other: &Waker| !other.will_wake(waker);
            congestion.waiting_for_drain.retain(is_other);
            congestion.waiting_for_space.retain(is_other);
        }
    }

    /// Returns whether the queue has reached its limit of bytes, or has no space for `messages` more messages. The size
    /// of the new messages is ignored, because small messages would otherwise keep taking the space that a large one
    /// waits for.
    pub(super) fn lacks_space(&self, messages: usize, limits: &QueueLimits) -> bool {
        let queued = self.queued_and_incoming_message_count();
        let is_full = queued + messages > limits.messages
            || self.bytes_counted_towards_limit(limits) >= limits.bytes;
        queued > 0 && is_full || limits.is_backlog_full(self.disk_backlog_size())
    }

    /// Returns the bytes that count towards [`QueueLimits::bytes`].
    #[inline]
    pub(super) fn bytes_counted_towards_limit(&self, limits: &QueueLimits) -> usize {
        if limits.lifted.bytes {
            self.bytes
        } else {
            self.total_bytes()
        }
    }

    /// Returns by how much the queue would exceed its limits with `added` more messages. A queue with only one message
    /// may exceed the byte limit.
    pub(super) fn excess(&self, limits: &QueueLimits, added: Amount) -> Amount {
        let messages = self.queued_and_incoming_message_count();
        let bytes = self.bytes_counted_towards_limit(limits);
        let total = Amount { messages, bytes } + added;
        let messages = limits.messages;
        let bytes = limits.bytes;
        match total.messages {
            0 | 1 => Amount::default(),
            _ => total.without(Amount { messages, bytes }),
        }
    }

    /// Returns whether the queue respects its limits, including reserved space. A queue with only one message may
    /// exceed the byte limit.
    pub(super) fn is_within(&self, limits: &QueueLimits) -> bool {
        self.excess(limits, Amount::default()) == Amount::default()
    }

    pub(super) fn is_above_high_water(&self, limits: &QueueLimits) -> bool {
        self.queued_and_incoming_message_count() > limits.messages / 2
            || self.bytes_counted_towards_limit(limits) > limits.bytes / 2
    }
}

/// Capacity of a connected client's queue when it gets its first message. It is greater than one, because more
/// messages often follow. An empty queue uses no memory.
const INITIAL_CAPACITY: usize = 16;
