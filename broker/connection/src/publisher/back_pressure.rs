//! Back-pressure: a client's packets wait while the queue of a subscriber is filling up or the store is busy.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dunlin_codec::{Packet, PacketType, Publish, Qos, packet_length};
use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_router::ports::Commit;
use dunlin_router::{Origin, Session};
use dunlin_session::{DeferredAck, Message};
use dunlin_time::Monotonic;

use crate::client::Client;
use crate::client::filter_changes::FilterChanges;
use crate::publisher::large_fan_out::UnfinishedPublish;
use crate::worker::turn::Turn;

/// Maximum time for which a publisher's packets wait for a slow subscriber. Each timeout halves this time for the
/// publisher, so that many slow subscribers delay it little more than one. Each subscriber that catches up in time
/// doubles it again.
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum value of a publisher's timeout counter. With this value, its packets no longer wait for slow subscribers.
const MAX_TIMEOUTS: u8 = 31;
/// Number of bytes of received packets waiting to be handled above which the client's socket is no longer read.
const MAX_WAITING_BYTES: usize = 64 * 1024;

/// Received packets of a client that can't be handled yet, for example because a subscriber is slow or the store is
/// busy. Acknowledgements and PINGREQ don't wait. Otherwise, clients that send messages to each other or to themselves
/// could wait forever.
#[derive(Default)]
pub(crate) struct BackPressure {
    /// Boxed, because few clients have waiting packets.
    blocked: Option<Box<BlockedInput>>,
    /// Number of recent timeouts while waiting for a slow subscriber.
    timeouts: u8,
    /// Whether the connection is closing, so that its packets no longer wait for slow subscribers and the store.
    is_disabled: bool,
}

struct BlockedInput {
    reason: WaitReason,
    packets: Vec<u8>,
    /// Whether the waiting packets include a QoS 0 message. New QoS 0 messages must then wait, too, to keep their order
    /// [MQTT-4.6.0-6].
    has_qos_0: bool,
}

enum WaitReason {
    /// The queue of a subscriber is more than half full.
    SlowConsumer {
        session: Arc<Session>,
        until: Monotonic,
    },
    /// The store is still writing earlier changes.
    Store {
        /// Message to publish when the store is no longer busy.
        message: Option<Box<PendingPublish>>,
        /// Commit for which the connection's waker is registered, or the default value if there is none.
        requested: Commit,
    },
    /// The client's last message has very many recipients, and is not in all their queues yet.
    FanOut(Box<UnfinishedPublish>),
    /// Other connections are polled first, because this one has done much work, for example for messages with many
    /// recipients, or is closing.
    Yield {
        /// Whether the next poll of this connection is already scheduled.
        requested: bool,
    },
    /// The next packet needs the worker's [budget](crate::worker::budget) for expensive work.
    Budget,
    /// A SUBSCRIBE or UNSUBSCRIBE isn't complete, because the worker's budget is spent.
    Filters(Box<FilterChanges>),
}

/// Reason of packets that may be handled at once.
const READY: WaitReason = WaitReason::Yield { requested: true };

/// Message to publish when the store is no longer busy.
pub(crate) struct PendingPublish {
    pub message: Message,
    pub origin: Origin,
    /// PUBACK or PUBREC to send when the message is published; `None` for QoS 0.
    pub deferred_ack: Option<DeferredAck>,
}

impl BackPressure {
    /// Returns whether packets are waiting, or must wait when they arrive.
    #[inline]
    pub fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// Returns whether reading from the socket should pause, because too many received bytes are waiting.
    pub fn is_full(&self) -> bool {
        self.blocked
            .as_ref()
            .is_some_and(|blocked| blocked.is_full())
    }

    /// Returns the time at which packets that wait for a slow subscriber are handled even if it hasn't caught up.
    pub fn deadline(&self) -> Option<Monotonic> {
        match self.blocked.as_ref()?.reason {
            WaitReason::SlowConsumer { until, .. } => Some(until),
            _ => None,
        }
    }

    /// Delays a received packet if it must wait. `raw` contains its encoded bytes. Returns whether the packet waits.
    pub fn delay(&mut self, packet: &Packet<'_>, raw: &[u8]) -> bool {
        match &mut self.blocked {
            Some(blocked) if !blocked.may_pass(packet) => {
                blocked.push(packet, raw);
                true
            }
            _ => false,
        }
    }

    /// If the client waits for the worker's budget, delays a complete SUBSCRIBE or UNSUBSCRIBE at the start of `input`
    /// without checking its topic filters, which is expensive. Returns the length of the delayed packet. `maximum` is the
    /// maximum packet size.
    #[inline]
    pub fn delay_undecoded(&mut self, input: &[u8], maximum: u32) -> Option<usize> {
        let blocked = self.blocked.as_mut()?;
        let packet_type = PacketType::from_first_byte(*input.first()?)?;
        if !matches!(blocked.reason, WaitReason::Budget | WaitReason::Filters(_))
            || !matches!(packet_type, PacketType::Subscribe | PacketType::Unsubscribe)
        {
            return None;
        }
        let length = packet_length(input).filter(|length| *length <= maximum as usize)?;
        blocked.packets.extend_from_slice(input.get(..length)?);
        Some(length)
    }

    /// Delays the next packets of the client with the session `own` until a slow subscriber has caught up. Does nothing
    /// if the packets already wait, if the client itself is the slow subscriber, or if it has waited in vain too often.
    pub fn wait_for_consumer(&mut self, own: &Session, session: Arc<Session>, now: Monotonic) {
        if !self.is_blocked()
            && let Some(reason) = self.slow_consumer(own, session, now)
        {
            self.block(reason, false);
        }
    }

    fn slow_consumer(
        &self,
        own: &Session,
        session: Arc<Session>,
        now: Monotonic,
    ) -> Option<WaitReason> {
        let timeout = CONSUMER_TIMEOUT / (1 << self.timeouts);
        let until = now + timeout;
        (session.id != own.id && !timeout.is_zero())
            .then_some(WaitReason::SlowConsumer { session, until })
    }

    /// Delays the client's next packets until the store is no longer busy, and then publishes `message`. If the
    /// connection is closing, `message` is dropped. It wasn't acknowledged, so the client can send it again if it is
    /// above QoS 0.
    pub fn wait_for_store(&mut self, counters: &WorkerCounters, message: Option<PendingPublish>) {
        if self.is_disabled {
            counters.add(Counter::PublishesStorageFull, 1);
            return;
        }
        counters.add(Counter::StoreWaits, 1);
        let has_qos_0 = message
            .as_ref()
            .is_some_and(|message| message.deferred_ack.is_none());
        let reason = WaitReason::Store {
            message: message.map(Box::new),
            requested: Commit::default(),
        };
        self.block(reason, has_qos_0);
    }

    /// Delays the client's next packets until a message with very many recipients is in all their queues.
    pub fn wait_for_fan_out(&mut self, message: UnfinishedPublish) {
        match &mut self.blocked {
            // This QoS 0 message has passed packets that wait for the store. The next ones must not pile up behind it.
            Some(blocked) => blocked.has_qos_0 = true,
            None => self.block(WaitReason::FanOut(Box::new(message)), false),
        }
    }

    /// Waits until the last message of a closed connection is in all its queues.
    pub fn poll_closed(&mut self, client: &mut Client, context: &mut Context<'_>) -> Poll<()> {
        match self.blocked.as_mut().map(|blocked| &mut blocked.reason) {
            Some(WaitReason::FanOut(message)) => message.poll_closed(client, context),
            _ => Poll::Ready(()),
        }
    }

    /// Delays the client's next packets until the worker thread has polled its other connections.
    pub fn yield_to_others(&mut self) {
        if !self.is_blocked() {
            self.block(WaitReason::Yield { requested: false }, false);
        }
    }

    /// Delays the client's next packets until the connection may use the worker's budget for expensive work.
    pub fn wait_for_budget(&mut self) {
        self.block(WaitReason::Budget, false);
    }

    /// Delays the client's next packets until [`BackPressure::complete_filter_changes`] is called.
    pub fn wait_for_filter_changes(&mut self, changes: FilterChanges) {
        self.block(WaitReason::Filters(Box::new(changes)), false);
    }

    /// Returns the SUBSCRIBE or UNSUBSCRIBE that the client's next packets wait for.
    #[inline]
    pub fn filter_changes(&mut self) -> Option<&mut FilterChanges> {
        match &mut self.blocked.as_mut()?.reason {
            WaitReason::Filters(changes) => Some(changes),
            _ => None,
        }
    }

    /// Ends the wait for a SUBSCRIBE or UNSUBSCRIBE, and returns this packet if there is one.
    pub fn complete_filter_changes(&mut self) -> Option<FilterChanges> {
        self.filter_changes()?;
        match std::mem::replace(&mut self.blocked.as_mut()?.reason, READY) {
            WaitReason::Filters(changes) => Some(*changes),
            _ => None,
        }
    }

    fn block(&mut self, reason: WaitReason, has_qos_0: bool) {
        debug_assert!(
            self.blocked.is_none(),
            "packets that already wait must not be lost"
        );
        self.blocked = Some(Box::new(BlockedInput {
            reason,
            packets: Vec::new(),
            has_qos_0,
        }));
    }

    /// Prevents messages that the client sends to itself from waking the connection while it yields to other
    /// connections. Otherwise the worker would keep running this task without polling its sockets.
    pub fn suppress_delivery_wakeups(&self, session: &Session, context: &Context<'_>) {
        let reason = self.blocked.as_ref().map(|blocked| &blocked.reason);
        if matches!(reason, Some(WaitReason::Yield { .. })) {
            let empty = &mut VecDeque::new();
            session.take(0, 0, empty, context.waker());
        }
    }

    /// Returns the waiting packets if the reason for the delay is gone. They are complete, and some of them may have to
    /// wait again. Otherwise the connection is polled again when the reason is gone.
    pub fn take_ready(&mut self, client: &mut Client, turn: &mut Turn<'_, '_>) -> Option<Vec<u8>> {
        let mut blocked = self.blocked.take()?;
        if let WaitReason::Store { message, requested } = &mut blocked.reason
            && let Some(next) = poll_store(client, turn, message, requested)
        {
            blocked.reason = next;
        }
        if let WaitReason::FanOut(message) = &mut blocked.reason
            && let Poll::Ready(published) = message.poll_acknowledge(client, turn)
        {
            let now = turn.now.monotonic;
            let slow_consumer = published.slow_consumer;
            let next = slow_consumer.and_then(|it| self.slow_consumer(&client.session, it, now));
            blocked.reason = next.unwrap_or(READY);
        }
        let is_ready = match &mut blocked.reason {
            WaitReason::SlowConsumer { session, until } => {
                self.has_consumer_caught_up(turn, session, *until)
            }
            WaitReason::Store { .. } | WaitReason::FanOut(_) => false,
            WaitReason::Yield { requested } => {
                if !*requested {
                    turn.schedule_next();
                }
                std::mem::replace(requested, true)
            }
            WaitReason::Budget => turn.worker.budget.admit(turn.context.waker()),
            WaitReason::Filters(_) => false,
        };
        if !is_ready {
            self.blocked = Some(blocked);
            return None;
        }
        if blocked.is_full() {
            // The socket wasn't read while too many packets were waiting, so the connection must be polled again to
            // read it.
            turn.context.waker().wake_by_ref();
        }
        Some(blocked.packets)
    }

    /// Returns whether a slow subscriber has caught up, or the maximum time to wait for it has passed.
    fn has_consumer_caught_up(
        &mut self,
        turn: &Turn<'_, '_>,
        session: &Session,
        until: Monotonic,
    ) -> bool {
        let limits = turn.worker.router.queue_limits(session);
        if !session.wait_for_room(&limits, turn.context.waker()) {
            self.timeouts = self.timeouts.saturating_sub(1);
            return true;
        }
        if until > turn.now.monotonic {
            return false;
        }
        session.suspend_back_pressure();
        self.timeouts = MAX_TIMEOUTS.min(self.timeouts + 1);
        true
    }

    /// Unregisters the connection's waker from the slow subscriber that its packets wait for.
    pub fn cancel_wait_for_consumer(&self, context: &Context<'_>) {
        if let Some(blocked) = &self.blocked
            && let WaitReason::SlowConsumer { session, .. } = &blocked.reason
        {
            session.cancel_wait_for_room(context.waker());
        }
    }

    /// Stops delaying the client's packets for slow subscribers and the store, because the connection is closing. A
    /// message that waits for the store is dropped without an acknowledgement. Other connections are still polled in
    /// between.
    pub fn disable(&mut self, turn: &Turn<'_, '_>) {
        self.cancel_wait_for_consumer(turn.context);
        self.timeouts = MAX_TIMEOUTS;
        self.is_disabled = true;
        let Some(blocked) = &mut self.blocked else {
            return;
        };
        if matches!(
            blocked.reason,
            WaitReason::Budget | WaitReason::Filters(_) | WaitReason::FanOut(_)
        ) {
            return;
        }
        let reason = std::mem::replace(&mut blocked.reason, WaitReason::Yield { requested: false });
        if let WaitReason::Store {
            message: Some(_), ..
        } = reason
        {
            let counters = &turn.worker.counters;
            counters.add(Counter::PublishesStorageFull, 1);
        }
    }
}

/// Returns `None` if the store is still busy. Otherwise, publishes the message that has waited for it, and returns what
/// the client's packets wait for next.
fn poll_store(
    client: &mut Client,
    turn: &mut Turn<'_, '_>,
    message: &Option<Box<PendingPublish>>,
    requested: &mut Commit,
) -> Option<WaitReason> {
    let worker = turn.worker;
    loop {
        if worker.router.is_store_busy() {
            let next = worker.router.next_commit();
            if *requested == next || worker.router.wake_on_commit(next, turn.context.waker()) {
                *requested = next;
                return None;
            }
            continue;
        }
        let Some(waiting) = message else {
            return Some(READY);
        };
        let mut dispatch = worker.dispatch.borrow_mut();
        let Some(published) = dispatch.retry(&waiting.message, waiting.origin) else {
            continue;
        };
        drop(dispatch);
        if !published.is_complete() {
            let message =
                UnfinishedPublish::with_deferred_ack(turn, published, waiting.deferred_ack);
            return Some(WaitReason::FanOut(Box::new(message)));
        }
        if let Some(deferred_ack) = waiting.deferred_ack {
            turn.conditions.hold_for_commit(published.commit);
            if let Some(arrival) = waiting.message.arrival() {
                turn.conditions.acked.add(arrival.at_us);
            }
            client
                .mqtt
                .acknowledge_deferred(deferred_ack, published.reason(), turn.out);
        }
        return Some(READY);
    }
}

impl BlockedInput {
    /// Returns whether a new packet may be handled before the packets that are already waiting.
    fn may_pass(&self, packet: &Packet<'_>) -> bool {
        match packet {
            Packet::Puback(_)
            | Packet::Pubrec(_)
            | Packet::Pubrel(_)
            | Packet::Pubcomp(_)
            | Packet::Pingreq => true,
            // QoS 0 messages that aren't retained don't need the store. A message with a topic alias must wait, because
            // a waiting packet may define this alias.
            Packet::Publish(publish) => {
                matches!(self.reason, WaitReason::Store { .. })
                    && publish.qos == Qos::AtMostOnce
                    && !publish.retain
                    && !self.has_qos_0
                    && publish.properties.topic_alias().is_none()
            }
            _ => false,
        }
    }

    fn push(&mut self, packet: &Packet<'_>, raw: &[u8]) {
        let is_qos_0 = |publish: &Publish<'_>| publish.qos == Qos::AtMostOnce;
        self.has_qos_0 |= matches!(packet, Packet::Publish(publish) if is_qos_0(publish));
        self.packets.extend_from_slice(raw);
    }

    fn is_full(&self) -> bool {
        self.packets.len() > MAX_WAITING_BYTES
    }
}
