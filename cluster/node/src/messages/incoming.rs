//! Delivery of messages from other nodes to local sessions.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_meta::wire::{DecodeError, Reader};
use dunlin_meta::{Epoch, NodeId};
use dunlin_peer::{Channel, ReturnPath, Transport};
use dunlin_router::ports::{Commit, Forwarder as _, ShareOutcome};
use dunlin_router::{
    Dispatch, FullQueue, Origin, Publication, Published, QueueFillLevel, Recipients, RepeatFilter,
    Router, Session,
};
use dunlin_session::{Message, MessageParts};
use dunlin_time::Monotonic;
use dunlin_topic::TopicName;
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::Instant;

use crate::frames::messages::{BatchHeader, encode_busy, read_message};
use crate::messages::confirmations::{MAX_BUSY_STORE_DELAY, PendingConfirmation, confirm};
use crate::messages::forwarder::Forwarder;
use crate::messages::link::REFORWARDING_THREAD_NUMBER;
use crate::messages::pauses::{QueueFilledByRemotePublisher, pause_publishers};
use crate::messages::routing_table::RoutingTable;
use crate::messages::sparse_publishers::ConfirmationDelayHeuristic;

/// Delivers batches of messages from other nodes. Each thread that serves its own connections to other nodes (message
/// paths) has an instance. One more instance handles the batches that arrive on the main connection to each node.
pub(crate) struct Incoming {
    me: NodeId,
    router: Arc<Router>,
    routing: Arc<RoutingTable>,
    transport: Arc<dyn Transport>,
    // Locked while a batch of messages is delivered. Frames from one node arrive on one thread, so
    // they are handled in order.
    state: Mutex<(DeliveryState, Lanes)>,
    /// Channels for confirmations to other nodes. The second one is for messages that were
    /// forwarded more than once.
    confirmations: [UnboundedSender<PendingConfirmation>; 2],
    /// Channel to the task that pauses publishers on other nodes.
    filled_queues: UnboundedSender<QueueFilledByRemotePublisher>,
}

/// State of each lane of each other node. A lane is an ordered sequence of batches.
type Lanes = HashMap<(NodeId, u16), IncomingBatchSequence>;

#[derive(Default)]
struct IncomingBatchSequence {
    /// Sender's epoch and sequence number of the last received batch that needs a confirmation.
    last: (Epoch, u64),
    publishers: ConfirmationDelayHeuristic,
    /// Received messages above QoS 0 that are still being added to the queues of their very many recipients. The next
    /// batch confirmation to the sending node waits until they are complete.
    incomplete: Vec<Published>,
}

struct DeliveryState {
    dispatch: Dispatch,
    scratch: Vec<u8>,
    latencies: Latencies,
    /// Forwards messages to other nodes if a shared subscription has no available member on this
    /// node.
    forwarder: Forwarder,
}

impl Incoming {
    /// Creates the receiver of message batches. Also returns a future that sends batch confirmations and requests to
    /// pause publishers to other nodes, until the receiver is dropped.
    pub fn new(
        me: NodeId,
        router: Arc<Router>,
        routing: Arc<RoutingTable>,
        transport: Arc<dyn Transport>,
        forwarder: Forwarder,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (confirmations, pending) = unbounded_channel();
        let (forwarded_confirmations, pending_forwarded) = unbounded_channel();
        let (filled_queues, filled) = unbounded_channel();
        let counters = router.metrics().register_thread();
        let state = DeliveryState {
            // All messages from other nodes reach a session through the same mailbox, whichever thread receives them.
            // So a confirmed message cannot be overtaken by a later one that arrives over another connection.
            dispatch: router.dispatch_for_peers(counters),
            scratch: Vec::new(),
            latencies: Latencies::default(),
            forwarder,
        };
        let incoming = Incoming {
            me,
            router: router.clone(),
            state: Mutex::new((state, Lanes::new())),
            transport: transport.clone(),
            routing,
            confirmations: [confirmations, forwarded_confirmations],
            filled_queues,
        };
        let own = confirm(router.clone(), transport.clone(), pending);
        let forwarded = confirm(router.clone(), transport.clone(), pending_forwarded);
        let pauses = pause_publishers(router, transport, filled);
        let all = async {
            tokio::join!(pauses, own, forwarded);
        };
        (incoming, all)
    }

    pub fn router(&self) -> &Arc<Router> {
        &self.router
    }

    /// Creates another instance, for a thread that runs message paths. See [`Incoming::new`].
    pub fn new_receiver_and_confirmation_task(
        &self,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let forwarder = Forwarder::new(self.routing.clone(), REFORWARDING_THREAD_NUMBER);
        let (router, routing) = (self.router.clone(), self.routing.clone());
        Self::new(self.me, router, routing, self.transport.clone(), forwarder)
    }

    /// Delivers a batch of messages from another node. `reply` is the message path on which the
    /// batch arrived, if any.
    pub fn receive(
        &self,
        from: NodeId,
        mut header: BatchHeader,
        mut messages: Reader<'_>,
        reply: Option<&Arc<dyn ReturnPath>>,
    ) -> Result<(), DecodeError> {
        // The batch was sent before this node was last marked as down. The sender has queued
        // unconfirmed messages for persistent sessions, so accepting them here would cause
        // duplicates.
        if !self.routing.links.accepts(header.receiver_epoch) {
            return Ok(());
        }
        // A node that was cut off repeats its unconfirmed batches before it learns of its failover. The publishers of
        // these messages have sent them again to the store's new owner, so accepting the batches would deliver QoS 2
        // messages twice.
        if header.batch_id > 0
            && self
                .routing
                .links
                .was_store_failed_over_in(from, header.epoch)
        {
            return Ok(());
        }
        let (state, lanes) = &mut *self.state.lock();
        let lane = lanes.entry((from, header.thread)).or_default();
        let is_new = header.batch_id == 0 || (header.epoch, header.batch_id) > lane.last;
        if is_new && header.batch_id > 0 {
            lane.last = (header.epoch, header.batch_id);
        }
        let mut commit = Commit::default();
        let was_forwarded = header.thread / 2 == REFORWARDING_THREAD_NUMBER;
        // Whether the confirmation may wait for later batches. An empty or repeated batch asks for a confirmation.
        let mut may_wait = is_new && header.batch_id > 0 && reply.is_some() && !messages.is_empty();
        if is_new {
            let (now, us) = self.routing.clock.now_and_uptime_us();
            let latency = match reply {
                Some(path) => path.round_trip().as_micros() as u64 / 2,
                None => state
                    .latencies
                    .latency_us(from, now.monotonic, &*self.transport),
            };
            let now = now.wall;
            may_wait = may_wait && lane.publishers.record_batch_and_check_high_rate(us);
            state
                .dispatch
                .counters()
                .begin_turn(us.saturating_sub(latency));
            state.dispatch.set_source(from.0);
            let mut repeats = RepeatFilter::new(&self.router);
            while !messages.is_empty() {
                let (message, envelope) = read_message(&mut messages, now)?;
                let number = header.take_number(message.qos, &envelope);
                // `may_wait` allows a delay of the batch's confirmation. Messages of shared subscriptions rule that
                // out: if this node failed during the delay, the sender would deliver them again to other members.
                may_wait = may_wait
                    && message.qos == Qos::AtLeastOnce
                    && envelope.shared.is_none()
                    && lane
                        .publishers
                        .record_message_and_check_rare_publisher(message.publisher);
                let mut published = match envelope.shared {
                    None => {
                        // A redundant event is published to nobody. Skipping it would leave a gap in the numbers.
                        let recipients = if repeats.is_redundant(&message) {
                            Recipients::RetainedOnly
                        } else {
                            envelope.recipients
                        };
                        let origin = Origin::Forwarded {
                            recipients,
                            is_retained: envelope.stamp.is_some(),
                            stored_in: envelope.stored_in,
                            number,
                        };
                        state.publish(message, envelope.stamp, origin)?
                    }
                    Some((subscription, tries)) => {
                        self.deliver_to_group_member(state, from, message, subscription, tries)
                    }
                };
                commit = commit.max(published.commit);
                if message.qos == Qos::AtMostOnce {
                    continue;
                }
                // Pause the publisher if its message has filled a subscriber's queue. This is impossible if the sending
                // node only passed on a third node's message, because the publisher is not connected to the sender.
                if let Some(session) = published.slow_consumer.take().filter(|_| !was_forwarded) {
                    self.pause_if_full(session, from, message.publisher.number());
                }
                if !published.is_complete() {
                    lane.incomplete.push(published);
                }
            }
            state.dispatch.flush();
            state.forwarder.flush();
        }
        let acks = state.forwarder.take_pending_acks();
        if header.batch_id > 0 {
            // Don't delay the confirmation if the batch wrote messages to disk. Waiting for the disk commit already
            // groups confirmations, and if this node failed during a delay, the sender would queue duplicates.
            may_wait &= commit == Commit::default() && lane.incomplete.is_empty();
            let is_withheld = commit != Commit::default() && self.router.is_store_busy();
            // Confirmations must be sent in the order of the batches, because each also confirms
            // all earlier batches.
            let _ = self.confirmations[usize::from(was_forwarded)].send(PendingConfirmation {
                commit,
                withheld_until: is_withheld.then(|| Instant::now() + MAX_BUSY_STORE_DELAY),
                incomplete: std::mem::take(&mut lane.incomplete),
                acks: acks.filter(|_| !was_forwarded),
                reply: reply.cloned(),
                to: from,
                epoch: header.epoch,
                thread: header.thread,
                number: header.batch_id,
                delayed_since: may_wait.then(Instant::now),
            });
        }
        Ok(())
    }

    /// Pauses a publisher on another node if its message has filled the queue of a client that makes progress.
    fn pause_if_full(&self, session: Arc<Session>, node: NodeId, publisher: u64) {
        let queue = FullQueue::Local(session.clone());
        if queue
            .wait_until(&self.router, QueueFillLevel::Full, None)
            .is_some()
        {
            // Sending fails only during shutdown.
            let _ = self.filled_queues.send(QueueFilledByRemotePublisher {
                session,
                node,
                publisher,
            });
        }
    }

    /// Delivers a message to one member of a shared subscription, on this node or another one.
    fn deliver_to_group_member(
        &self,
        state: &mut DeliveryState,
        from: NodeId,
        message: MessageParts<'_>,
        subscription: &str,
        tries: u8,
    ) -> Published {
        let router = state.dispatch.router();
        if !router.has_connected_member(subscription) {
            let frame = encode_busy(subscription);
            // The frame tells the sender that this node has no connected member. Without it, the
            // sender would continue to send messages to this node.
            let _ = self
                .transport
                .send(from, Channel::Messages, 1, frame.into());
        }
        let message_copy = Message::new(message, &mut state.scratch);
        if let Some(published) = state.dispatch.publish_to_group(&message_copy, subscription) {
            return published;
        }
        let group = self.routing.groups.get(subscription);
        let tries = tries.saturating_add(1);
        let share = group.map(|group| {
            state
                .forwarder
                .forward_to_next_group_node(&message, &group, self.me, tries)
        });
        let mut published = Published::default();
        published.commit = match share {
            Some(ShareOutcome::Sent) => Commit::default(),
            Some(ShareOutcome::Queue(destination)) => {
                state.dispatch.queue_for_node(&message_copy, destination)
            }
            Some(ShareOutcome::NoMembers) | None => state
                .dispatch
                .queue_on_full_member_or_drop(&message_copy, subscription),
        };
        published
    }
}

/// Estimated one-way latencies of messages from other nodes: half of the round-trip time.
#[derive(Default)]
struct Latencies {
    /// Latency of messages from each node in microseconds, as of the last update.
    by_node: HashMap<NodeId, u64>,
    next_update: Monotonic,
}

impl Latencies {
    /// Interval between updates of the latencies.
    const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

    /// Returns the latency of messages from a node in microseconds, or 0 if it is unknown.
    fn latency_us(&mut self, node: NodeId, now: Monotonic, transport: &dyn Transport) -> u64 {
        if now >= self.next_update {
            self.next_update = now + Self::UPDATE_INTERVAL;
            let half = |time: Duration| time.as_micros() as u64 / 2;
            let peers = transport.status().into_iter();
            let latencies = peers.filter_map(|peer| Some((peer.node, half(peer.round_trip?))));
            self.by_node = latencies.collect();
        }
        self.by_node.get(&node).copied().unwrap_or(0)
    }
}

impl DeliveryState {
    /// Delivers a message to local subscribers.
    fn publish(
        &mut self,
        message: MessageParts<'_>,
        stamp: Option<u64>,
        origin: Origin,
    ) -> Result<Published, DecodeError> {
        let topic = TopicName::new_bounded(message.topic, usize::MAX);
        let topic = topic.map_err(|_| DecodeError("invalid topic"))?;
        let message_copy = if let Some(stamp) = stamp {
            let message_copy = Message::new(message, &mut self.scratch);
            message_copy.set_stamp(stamp);
            message_copy
        } else {
            let published = self.dispatch.publish(Publication {
                topic,
                publisher: message.publisher,
                qos: message.qos,
                retain: message.retain,
                expires: message.expires,
                forwarded: message.forwarded,
                provenance: message.provenance,
                payload: message.payload,
                origin,
            });
            match published {
                Ok(published) => return Ok(published),
                // The store is busy, but the publisher's node has already accepted the message, so
                // it must be stored anyway.
                Err(message_copy) => message_copy,
            }
        };
        Ok(self.dispatch.publish_message(&message_copy, origin))
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use dunlin_codec::{RetainHandling, SubscriptionOptions};
    use dunlin_router::{SubscribeOutcome, SubscribeRequest};
    use dunlin_session::{MessageNumber, SessionId};
    use dunlin_time::{Clock, WallTime};
    use dunlin_topic::SubscriptionBuf;

    use super::*;
    use crate::frames::messages::{Envelope, put_message};
    use crate::testing::{Broker, id};

    const TOPIC: &str = "$SYS/brokers/two/clients/pump/connected";

    fn subscribe(broker: &Broker, session: &Arc<Session>) {
        let request = SubscribeRequest {
            subscription: SubscriptionBuf::new(TOPIC).expect("a valid filter"),
            options: SubscriptionOptions {
                qos: Qos::AtLeastOnce,
                no_local: false,
                retain_as_published: false,
                retain_handling: RetainHandling::SendAtSubscribe,
            },
            identifier: None,
            unchecked: false,
        };
        let dispatch = broker.dispatch.borrow();
        let outcome = broker
            .router
            .subscribe(session, request, dispatch.counters());
        assert!(matches!(outcome, SubscribeOutcome::Done(_)));
    }

    /// Returns the connect event of a client's connection with this `seq`.
    fn event(seq: u64) -> String {
        format!(
            r#"{{"clientid":"pump","protocol":"tcp","proto_name":"MQTT","proto_ver":5,"keepalive":0,"clean_start":true,
            "expiry_interval":0,"receive_maximum":1,"connected_at":1,"ts":1,"connected":true,"seq":{seq},"node":"two",
            "listener":"tcp"}}"#
        )
    }

    fn message(payload: &str) -> MessageParts<'_> {
        MessageParts {
            publisher: SessionId::new(0, 1),
            qos: Qos::AtLeastOnce,
            retain: false,
            expires: None,
            topic: TOPIC,
            forwarded: &[],
            provenance: &[],
            payload: payload.as_bytes(),
        }
    }

    #[tokio::test]
    async fn a_redundant_event_leaves_no_gap_in_the_numbers() {
        let broker = Broker::start();
        let session = broker.connect(&Arc::from("reader")).await;
        subscribe(&broker, &session);
        let routing = Arc::new(RoutingTable::new(id(1), Clock::start(), Arc::default()));
        let forwarder = Forwarder::new(routing.clone(), REFORWARDING_THREAD_NUMBER);
        let transport = broker.transport.clone();
        let (incoming, _confirmations) =
            Incoming::new(id(1), broker.router.clone(), routing, transport, forwarder);

        let header = BatchHeader {
            first_message: Some(MessageNumber {
                sequence: NonZeroU64::MIN,
                position: 1,
            }),
            ..BatchHeader::default()
        };
        let mut batch = Vec::new();
        // Only its number identifies the first message as a repeat. The third one is redundant.
        for payload in ["no event".into(), event(10), event(10), event(12)] {
            put_message(
                &message(&payload),
                Envelope::default(),
                WallTime(0),
                &mut batch,
            );
        }
        for _ in 0..2 {
            let received = incoming.receive(id(2), header, Reader(&batch), None);
            received.expect("a valid batch");
            assert_eq!(session.queued_and_reserved(), 3);
        }
    }
}
