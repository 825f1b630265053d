//! Back-pressure: a client's packets wait while the queue of a subscriber is filling up or the store is busy.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dunlin_codec::{Packet, PacketType, Publish, packet_length};
use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_router::{FullQueue, Obstacle, Published, QueueFillLevel, Router, Session};
use dunlin_time::Monotonic;

use crate::client::Client;
use crate::client::filter_changes::FilterChanges;
use crate::client::publish_refusal::PublishRefusal;
use crate::publisher::blocked_input::{BlockedInput, WAIT_ENDED, WaitReason};
use crate::publisher::delayed::{DelayedPublish, RemainingWork};
use crate::publisher::derived_publish::DerivedPublish;
use crate::publisher::large_fan_out::UnfinishedPublish;
use crate::publisher::plugin_time;
use crate::worker::Worker;
use crate::worker::turn::Turn;

/// Maximum time for which a publisher pauses until a slow subscriber's queue has drained. The publisher's next pause is
/// halved after each timeout, so all slow subscribers together delay it by about twice this time at most. The pause
/// doubles again whenever a subscriber catches up in time. Messages above QoS 0 also [wait for full
/// queues](DelayedPublish), regardless of this time.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// While a full subscriber queue has paused reading from a publisher, the broker checks at this interval whether it
/// awaits acknowledgements from that publisher. They are stuck in the unread input, which could cause a deadlock.
const FULL_INPUT_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum count of a publisher's pauses for slow subscribers that have timed out. Each one halves the next pause, so
/// at this count the publisher no longer pauses.
const MAX_SLOW_SUBSCRIBER_TIMEOUT_COUNT: u8 = 31;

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
    /// Whether the closing connection has dropped a message that waited for the store, was refused by a queue, or got no
    /// credit.
    has_dropped_message: bool,
    /// Whether the first dropped message got no credit from another node.
    lacks_credit: bool,
    /// Whether the client's earlier messages may still be in the queues of a node that has just failed.
    may_overtake_failed_node: bool,
}

impl BackPressure {
    /// Returns whether packets are waiting, or must wait when they arrive.
    #[inline]
    pub fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// Returns whether the client's next PUBLISH can be handled immediately: no earlier packets are waiting, here or on a
    /// failed node, and no earlier message was dropped, which would require dropping later ones too.
    #[inline]
    pub fn can_handle_publish_immediately(&self) -> bool {
        !self.is_blocked() && !self.has_dropped_message && !self.may_overtake_failed_node
    }

    /// Notes for a new connection whether its client may come from a node that has just failed.
    pub fn check_for_failed_nodes(&mut self, router: &Router) {
        let cluster = router.cluster();
        self.may_overtake_failed_node = cluster.is_some_and(|it| it.awaits_earlier_queues());
    }

    /// Delays the first message above QoS 0 until failed nodes have delivered their queues. QoS 0 is never queued.
    pub fn wait_for_failed_nodes(&mut self, publish: &Publish<'_>, worker: &Worker) {
        if !self.may_overtake_failed_node || self.is_blocked() {
            return;
        }
        if publish.packet_id.is_none() {
            return self.check_for_failed_nodes(&worker.router);
        }
        self.may_overtake_failed_node = false;
        let cluster = worker.router.cluster();
        if let Some(acks) = cluster.and_then(|it| it.wait_for_earlier_queues()) {
            let delayed = DelayedPublish::without_message(Obstacle::EarlierMessages(acks));
            self.block_input_until_published(&worker.counters, delayed);
        }
    }

    /// Returns whether a message above QoS 0 must be dropped without an acknowledgement, because an earlier one was. It
    /// would otherwise overtake that message, which the client sends again on its next connection [MQTT-4.6.0-6].
    pub fn has_dropped_message(&self) -> bool {
        self.has_dropped_message
    }

    /// Drops a message for which another node has no credit, because the closing connection can't wait.
    #[cold]
    pub fn drop_without_credit(&mut self, client: &Client, counters: &WorkerCounters) {
        self.has_dropped_message = true;
        self.lacks_credit = true;
        self.report_dropped_message(client, counters);
    }

    /// Counts a message that the closing connection drops, with the reason of the first one.
    #[cold]
    pub fn report_dropped_message(&self, client: &Client, counters: &WorkerCounters) {
        if self.lacks_credit {
            // Without a topic, all dropped messages share one incident.
            client.report_refused(counters, &PublishRefusal::SlowNode.into(), "");
        } else {
            counters.add(Counter::PublishesStorageFull, 1);
        }
    }

    /// Returns whether the connection is closing.
    pub fn is_disabled(&self) -> bool {
        self.is_disabled
    }

    /// Returns whether reading from the socket should pause, because too many received bytes are waiting.
    pub fn is_full(&self) -> bool {
        self.blocked
            .as_ref()
            .is_some_and(|blocked| blocked.is_full())
    }

    /// Returns the time at which packets that wait for a subscriber are checked again even if it hasn't caught up.
    pub fn deadline(&self, now: Monotonic) -> Option<Monotonic> {
        let blocked = self.blocked.as_ref()?;
        match &blocked.reason {
            WaitReason::SlowConsumer { until, .. } => Some(*until),
            _ if blocked.is_full() => Some(
                blocked
                    .obstacle()?
                    .until?
                    .min(now + FULL_INPUT_CHECK_INTERVAL),
            ),
            _ => blocked.obstacle()?.until,
        }
    }

    /// Delays a received packet if it must wait. `raw` contains its encoded bytes. Returns whether the packet waits.
    pub fn try_queue_behind_waiting_packets(&mut self, packet: &Packet<'_>, raw: &[u8]) -> bool {
        match &mut self.blocked {
            Some(blocked) if !blocked.may_overtake_waiting_packets(packet) => {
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
    pub fn try_queue_undecoded_subscription_packet(
        &mut self,
        input: &[u8],
        maximum: u32,
    ) -> Option<usize> {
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

    /// Delays the next packets of the client with the session `own` until a slow subscriber has caught up. Does nothing if
    /// the packets already wait, if the client itself is the slow subscriber, or if too many of the client's earlier waits
    /// have timed out.
    pub fn wait_for_consumer(&mut self, own: &Session, session: Arc<Session>, turn: &Turn<'_, '_>) {
        if !self.is_blocked()
            && let Some(reason) = self.slow_consumer(own, session, turn)
        {
            self.block(reason, false);
        }
    }

    fn slow_consumer(
        &self,
        own: &Session,
        session: Arc<Session>,
        turn: &Turn<'_, '_>,
    ) -> Option<WaitReason> {
        let maximum = MAX_PAUSE.min(turn.worker.router.settings().back_pressure_timeout);
        let timeout = maximum / (1 << self.timeouts);
        let until = turn.now.monotonic + timeout;
        (session.id != own.id && !timeout.is_zero() && session.has_back_pressure())
            .then_some(WaitReason::SlowConsumer { session, until })
    }

    /// Delays the client's next packets until the store is no longer busy.
    pub fn wait_for_store(&mut self, counters: &WorkerCounters) {
        self.block_input_until_published(
            counters,
            DelayedPublish::without_message(Obstacle::Store),
        );
    }

    /// Delays the client's next packets until a message that must wait is published.
    pub fn block_input_until_published(
        &mut self,
        counters: &WorkerCounters,
        delayed: DelayedPublish,
    ) {
        if delayed.waits_for_store() && self.is_disabled {
            self.has_dropped_message |= delayed.would_drop_message(None);
            return counters.add(Counter::PublishesStorageFull, 1);
        }
        counters.add(delayed.wait.wait_count_metric(), 1);
        let has_qos_0 = delayed.holds_qos_0_message();
        self.block(WaitReason::Delayed(Box::new(delayed)), has_qos_0);
    }

    /// Returns how full a subscriber's queue must be before this client's messages wait for space in it. Returns `None`
    /// if the connection is closing, in which case they never wait for a queue.
    #[inline]
    pub fn queue_fill_level_that_blocks_publishing(
        &self,
        client: &Client,
    ) -> Option<QueueFillLevel> {
        // While reading from a client is paused, its acknowledgements aren't read either. If it sends messages to
        // itself, or two clients send messages to each other, their queues could never drain.
        let delays_acks = self.is_full() && client.mqtt.unacknowledged() > 0;
        let level = if delays_acks || client.is_node() {
            QueueFillLevel::Overflowing
        } else {
            QueueFillLevel::Full
        };
        (!self.is_disabled).then_some(level)
    }

    /// Delays the client's next packets until a message with very many recipients is in all their queues.
    pub fn wait_for_fan_out(&mut self, message: UnfinishedPublish) {
        match &mut self.blocked {
            // This QoS 0 message has overtaken packets that wait for the store. Make further QoS 0 messages wait, so that
            // unfinished fan-outs don't pile up.
            Some(blocked) => blocked.has_qos_0 = true,
            None => self.block(WaitReason::FanOut(Box::new(message)), false),
        }
    }

    /// Publishes derived messages. If one of them must wait, the client's next packets wait, too.
    #[cold]
    pub fn publish_derived(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        mut messages: DerivedPublish,
    ) {
        if !messages.advance(
            client,
            turn,
            self.queue_fill_level_that_blocks_publishing(client),
        ) {
            self.block(WaitReason::Derived(Box::new(messages)), false);
        } else if let Some(reason) =
            self.wait_reason_after_derived_messages(client, turn, &mut messages)
        {
            self.block(reason, false);
        }
    }

    /// If a filter plugin may derive additional messages, forbids new QoS 0 messages to overtake the client's waiting
    /// packets. The derived messages might have to wait too, and only one wait is possible at a time.
    pub fn forbid_overtaking_if_plugins_derive_messages(&mut self, client: &Client) {
        if let Some(blocked) = &mut self.blocked {
            let mut filters = client.permissions.access.filters().iter();
            blocked.has_qos_0 |= filters.any(|filter| filter.derives_messages());
        }
    }

    /// Charges the time that plugins have spent on a packet. Delays the client's next packets if it has used up its
    /// time slice.
    #[inline]
    pub fn charge_plugin_time(&mut self, client: &mut Client, turn: &mut Turn<'_, '_>) {
        if client.charge_plugin_time(turn) {
            self.pause_if_plugin_time_is_used_up(client, turn);
        }
    }

    #[inline(never)]
    fn pause_if_plugin_time_is_used_up(&mut self, client: &Client, turn: &Turn<'_, '_>) {
        if let Some(blocked) = &mut self.blocked {
            // QoS 0 messages may normally overtake packets that wait for the store. Forbid that for a client above
            // `limits.plugin_time`, because it could otherwise keep running plugins without a pause.
            blocked.has_qos_0 |= client.rates.exceeds_plugin_time();
        } else if plugin_time::must_pause(client, turn, self.is_disabled) {
            plugin_time::report_pause(client, turn);
            self.block(WaitReason::PluginTime, false);
        }
    }

    /// Waits until the last message of a closed connection is in all its queues.
    pub fn poll_fan_out_after_disconnect(
        &mut self,
        client: &mut Client,
        worker: &Worker,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        match self.blocked.as_mut().map(|blocked| &mut blocked.reason) {
            Some(WaitReason::FanOut(message)) => {
                message.poll_fan_out_after_disconnect(client, context)
            }
            Some(WaitReason::Derived(messages)) => {
                messages.publish_remaining_after_disconnect(client, worker);
                Poll::Ready(())
            }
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

    /// Delays the client's next packets until its rate limits allow the first of them.
    pub fn wait_for_rate_limit(&mut self) {
        match &mut self.blocked {
            // The packet is a QoS 0 message, which must not pass the packets that wait for the store.
            Some(blocked) => blocked.has_qos_0 = true,
            None => self.block(WaitReason::RateLimit, false),
        }
    }

    /// If packets wait for a rate limit or a full queue, adds `packets` to them and returns `true`. `packets` must not
    /// contain a packet that may overtake waiting ones, such as an acknowledgement.
    pub fn throttle_all(&mut self, packets: &[u8]) -> bool {
        let Some(blocked) = &mut self.blocked else {
            return false;
        };
        match &blocked.reason {
            WaitReason::RateLimit | WaitReason::PluginTime | WaitReason::Derived(_) => {}
            // The packets aren't decoded, so any of them may have QoS 0.
            WaitReason::Delayed(delayed) if !delayed.waits_for_store() => blocked.has_qos_0 = true,
            _ => return false,
        }
        blocked.packets.extend_from_slice(packets);
        true
    }

    /// Returns whether a received packet must wait behind earlier ones.
    pub fn must_wait(&self, packet: &Packet<'_>) -> bool {
        let blocked = self.blocked.as_ref();
        blocked.is_some_and(|blocked| !blocked.may_overtake_waiting_packets(packet))
    }

    /// Delays the client's next packets until [`BackPressure::take_finished_subscription_changes`] is called.
    pub fn wait_for_filter_changes(&mut self, changes: FilterChanges) {
        self.block(WaitReason::Filters(Box::new(changes)), false);
    }

    /// Returns the SUBSCRIBE or UNSUBSCRIBE that the client's next packets wait for.
    #[inline]
    pub fn pending_subscription_changes(&mut self) -> Option<&mut FilterChanges> {
        match &mut self.blocked.as_mut()?.reason {
            WaitReason::Filters(changes) => Some(changes),
            _ => None,
        }
    }

    /// Marks the SUBSCRIBE or UNSUBSCRIBE in progress as finished, so that the client's later packets can be handled.
    /// Returns its state, or `None` if none was in progress.
    pub fn take_finished_subscription_changes(&mut self) -> Option<FilterChanges> {
        self.pending_subscription_changes()?;
        match std::mem::replace(&mut self.blocked.as_mut()?.reason, WAIT_ENDED) {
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
    pub fn take_packets_if_wait_ended(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
    ) -> Option<Vec<u8>> {
        self.blocked.as_ref()?;
        let level = self.queue_fill_level_that_blocks_publishing(client);
        let mut blocked = self.blocked.take()?;
        self.has_dropped_message |=
            matches!(&blocked.reason, WaitReason::Delayed(it) if it.would_drop_message(level));
        while let Some(next) = self.poll_message(&mut blocked.reason, client, turn, level) {
            blocked.reason = next;
        }
        let is_ready = match &mut blocked.reason {
            WaitReason::SlowConsumer { session, until } => {
                self.has_consumer_caught_up(turn, session, *until)
            }
            WaitReason::Delayed(_) | WaitReason::Derived(_) | WaitReason::FanOut(_) => false,
            WaitReason::Yield { requested } => {
                if !*requested {
                    turn.schedule_next_poll();
                }
                std::mem::replace(requested, true)
            }
            WaitReason::Budget => turn.worker.budget.admit(turn.context.waker()),
            WaitReason::Filters(_) => false,
            WaitReason::RateLimit => !client.rates.is_waiting(),
            WaitReason::PluginTime => true,
        };
        // Don't pause for plugin time if the connection has just reached the front of the queue for the worker's work
        // budget. It must use the budget in this poll, or else queue again.
        let must_pause = is_ready
            && !matches!(blocked.reason, WaitReason::Budget)
            && plugin_time::must_pause(client, turn, self.is_disabled);
        if must_pause && !matches!(blocked.reason, WaitReason::PluginTime) {
            plugin_time::report_pause(client, turn);
            blocked.reason = WaitReason::PluginTime;
        }
        if !is_ready || must_pause {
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

    /// If the client waits because its last message isn't completely published, tries to continue publishing it.
    /// Returns the value that replaces `reason` if that step has finished, and `None` if `reason` stays unchanged.
    fn poll_message(
        &mut self,
        reason: &mut WaitReason,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        level: Option<QueueFillLevel>,
    ) -> Option<WaitReason> {
        match reason {
            WaitReason::Delayed(delayed) => match delayed.poll(client, turn, level) {
                Poll::Ready(rest) => {
                    self.has_dropped_message |= delayed.is_unanswered;
                    match rest {
                        Some(RemainingWork::FanOut(message)) => Some(WaitReason::FanOut(message)),
                        Some(RemainingWork::Derived(messages)) => {
                            Some(WaitReason::Derived(messages))
                        }
                        None => Some(WAIT_ENDED),
                    }
                }
                Poll::Pending => None,
            },
            WaitReason::Derived(messages) => {
                let is_done = messages.poll(client, turn, level).is_ready();
                is_done.then(|| {
                    self.wait_reason_after_derived_messages(client, turn, messages)
                        .unwrap_or(WAIT_ENDED)
                })
            }
            WaitReason::FanOut(message) => {
                let is_acknowledged = message.is_acknowledged();
                let Poll::Ready(published) = message.poll_acknowledge(client, turn) else {
                    return None;
                };
                let next = self.wait_reason_after_fan_out(client, turn, published, is_acknowledged);
                Some(next.unwrap_or(WAIT_ENDED))
            }
            _ => None,
        }
    }

    /// Called when all messages that plugins have derived from a client's PUBLISH are published. Returns why the
    /// client's next packets must still wait, such as a slow subscriber, or `None` if they needn't.
    fn wait_reason_after_derived_messages(
        &mut self,
        client: &Client,
        turn: &Turn<'_, '_>,
        messages: &mut DerivedPublish,
    ) -> Option<WaitReason> {
        self.has_dropped_message |= messages.is_unanswered;
        let slow = messages.slow_consumer.take();
        let should_yield = turn.worker.dispatch.borrow().should_yield();
        slow.and_then(|session| self.slow_consumer(&client.session, session, turn))
            .or(should_yield.then_some(WaitReason::Yield { requested: false }))
    }

    /// Returns why a publisher must pause after a message with very many recipients, if at all. Their queues aren't
    /// checked before such a message is published, so if one is full afterwards, the publisher waits until it has space
    /// again.
    fn wait_reason_after_fan_out(
        &self,
        client: &Client,
        turn: &Turn<'_, '_>,
        published: Published,
        is_acknowledged: bool,
    ) -> Option<WaitReason> {
        let session = published.slow_consumer?;
        let queue = FullQueue::Local(session.clone());
        let router = &turn.worker.router;
        if is_acknowledged
            && queue
                .wait_until(router, QueueFillLevel::Full, None)
                .is_some()
        {
            let delayed = DelayedPublish::without_message(Obstacle::Queue(queue));
            return Some(WaitReason::Delayed(Box::new(delayed)));
        }
        self.slow_consumer(&client.session, session, turn)
    }

    /// Returns whether a slow subscriber has caught up, or the maximum time to wait for it has passed.
    fn has_consumer_caught_up(
        &mut self,
        turn: &Turn<'_, '_>,
        session: &Session,
        until: Monotonic,
    ) -> bool {
        let limits = turn.worker.router.queue_limits(session);
        if !session.wait_until_drained(&limits, turn.now.monotonic, turn.context.waker()) {
            self.timeouts = self.timeouts.saturating_sub(1);
            return true;
        }
        if until > turn.now.monotonic {
            return false;
        }
        session.set_lagging();
        self.timeouts = MAX_SLOW_SUBSCRIBER_TIMEOUT_COUNT.min(self.timeouts + 1);
        true
    }

    /// Unregisters the connection's waker from the slow subscriber that its packets wait for.
    pub fn cancel_wait_for_consumer(&self, context: &Context<'_>) {
        let Some(blocked) = &self.blocked else {
            return;
        };
        if let WaitReason::SlowConsumer { session, .. } = &blocked.reason {
            session.cancel_wait(context.waker());
        } else if let Some(wait) = blocked.obstacle() {
            wait.cancel(context.waker());
        }
    }

    /// Stops delaying the client's packets for slow subscribers and the store, because the connection is closing. A
    /// message that waits for the store is dropped without an acknowledgement. The connection still yields to other
    /// connections while it handles its remaining packets.
    pub fn disable(&mut self, turn: &Turn<'_, '_>) {
        self.cancel_wait_for_consumer(turn.context);
        self.timeouts = MAX_SLOW_SUBSCRIBER_TIMEOUT_COUNT;
        self.is_disabled = true;
        if let Some(changes) = self.pending_subscription_changes() {
            changes.defer_fetches();
        }
        if let Some(blocked) = &mut self.blocked
            && !matches!(
                blocked.reason,
                WaitReason::Budget
                    | WaitReason::Filters(_)
                    | WaitReason::FanOut(_)
                    | WaitReason::Delayed(_)
                    | WaitReason::Derived(_)
            )
        {
            blocked.reason = WaitReason::Yield { requested: false };
        }
    }
}
