//! All subscriptions of a client to declared queues and streams, and the messages that it has from them.
//!
//! These messages are not a part of the session: they stay in their queue or stream, and are delivered again from there if
//! the connection ends before they are acknowledged.

use std::collections::{BTreeMap, VecDeque};

use dunlin_codec::{PacketId, ReasonCode};
use dunlin_journal::{Change, ProgressChange};
use dunlin_queues::{Annotator, Answer, Outcome};
use dunlin_router::ports::Urgency;
use dunlin_router::{Router, Session, StreamBacklog};
use dunlin_session::Server;
use dunlin_time::Monotonic;

use crate::client::consumer::{Consumer, Role};
use crate::close_reason::CloseReason;
use crate::worker::delivery_meter::{DeliveryMeter, Measurement};

/// Maximum number of queues and streams that one client consumes.
pub(crate) const MAX_CONSUMERS: usize = 64;

#[derive(Default)]
pub(crate) struct Consumers {
    pub list: Vec<Consumer>,
    /// Messages that the client has not acknowledged, oldest first. Bounded by its send quota.
    pub inflight: VecDeque<UnackedDelivery>,
    pub annotator: Annotator,
    /// Time at which to retry a permission check that a plugin couldn't decide. Nothing is sent until then.
    pub retry_at: Option<Monotonic>,
}

#[derive(Clone, Copy)]
pub(crate) struct UnackedDelivery {
    pub packet_id: PacketId,
    /// [ID](Consumer::number) of the consumer when the message was sent. A queue consumer gets a new ID when it
    /// reconnects to its queue, so that acknowledgements of earlier deliveries no longer match it.
    pub consumer: u64,
    /// Offset of the message in its stream, or the number by which its queue identifies it when the outcome of the
    /// delivery is reported.
    pub number: u64,
    /// Bytes that the message counts against the send quota, as returned by [`Server::free_last_sent_message_and_count_bytes`].
    pub bytes: u32,
    /// Time at which the message was accepted, in milliseconds since 1970.
    pub accepted_ms: Option<u64>,
    /// Measurement of the delivery time, if the delivery is in the sample. The session no longer has the message.
    pub measurement: Option<Measurement>,
}

impl Consumers {
    /// Returns when the connection must be polled even without an event.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.list
            .iter()
            .filter_map(Consumer::suback_deadline)
            .chain(self.retry_at)
            .min()
    }

    /// Returns the streams with messages that wait for the client, by name.
    pub fn stream_backlogs(&self) -> BTreeMap<String, StreamBacklog> {
        let mut streams = BTreeMap::new();
        for consumer in &self.list {
            let Some(end) = consumer.end_of_history() else {
                continue;
            };
            let mut inflight = self.inflight.iter();
            let sent = inflight.find(|sent| sent.consumer == consumer.number);
            let (offset, time) = match (sent, consumer.pending.front()) {
                (Some(sent), _) => (sent.number, sent.accepted_ms),
                (None, Some(item)) => (item.number, item.message.accepted_ms()),
                (None, None) => continue,
            };
            let Some(oldest_ms) = time else {
                continue;
            };
            // Each partition and each filter has its own consumer.
            let name = consumer.address.id.name().to_owned();
            let sum = streams.entry(name).or_insert(StreamBacklog {
                oldest_ms,
                history: 0,
            });
            sum.oldest_ms = sum.oldest_ms.min(oldest_ms);
            sum.history += end.saturating_sub(offset);
        }
        streams
    }

    /// Handles the PUBACK for a message, which need not be from a queue or stream.
    pub fn acknowledge(
        &mut self,
        mqtt: &mut Server,
        meter: &DeliveryMeter,
        packet_id: PacketId,
        reason: ReasonCode,
    ) {
        let at = self
            .inflight
            .iter()
            .position(|it| it.packet_id == packet_id);
        let Some(at) = at else {
            return;
        };
        let sent = self.inflight[at];
        self.inflight.remove(at);
        mqtt.restore_send_quota_bytes(sent.bytes);
        // A rejected message counts when a later attempt succeeds.
        if let Some(measurement) = sent.measurement
            && !reason.is_error()
        {
            meter.finish(measurement);
        }
        for other in self
            .list
            .iter_mut()
            .filter(|other| other.number != sent.consumer)
        {
            let number = other.number;
            let mut behind = self
                .inflight
                .range(at..)
                .filter(|later| later.consumer == number);
            other.restart_ack_timeouts(|| behind.next().map(|later| later.number));
        }
        if let Some(consumer) = self.list.iter_mut().find(|it| it.number == sent.consumer) {
            let outcome = if !reason.is_error() {
                Outcome::Accepted
            } else if consumer.address.is_shared {
                Outcome::Discarded(reason as u8)
            } else {
                Outcome::Rejected(reason as u8)
            };
            consumer.settle(sent.number, outcome);
        }
    }

    /// Ends the subscriptions that `is_retired` selects. The client can still acknowledge the messages that it has from
    /// their queues.
    pub fn retire(&mut self, is_retired: impl Fn(&Consumer) -> bool) {
        self.list.retain_mut(|consumer| {
            if consumer.is_retired() || !is_retired(consumer) {
                return true;
            }
            consumer.answer(Answer::Stop);
            let Role::QueueConsumer(state) = &mut consumer.role else {
                return false;
            };
            state.is_retired = true;
            true
        });
    }

    /// Reports acknowledgements to the hosts of the client's queues and streams, and stores the positions of stream
    /// readers.
    pub fn report_acks_and_store_positions(
        &mut self,
        router: &Router,
        session: &Session,
        urgency: Urgency,
    ) {
        let inflight = &self.inflight;
        self.list.retain_mut(|consumer| {
            let number = consumer.number;
            let oldest = || {
                inflight
                    .iter()
                    .find(|it| it.consumer == number)
                    .map(|it| it.number)
            };
            if let Some(position) = consumer.report(oldest).filter(|_| session.is_stored()) {
                let filter = consumer.subscription.as_str().into();
                let partition = consumer.address.id.partition_index();
                let change = ProgressChange::Positioned {
                    filter,
                    partition,
                    position,
                };
                let session = session.id;
                router.record(&[Change::Progressed { session, change }], urgency);
            }
            !consumer.is_retired() || oldest().is_some()
        });
    }

    /// Returns the unacknowledged messages to their queues and streams, at the end of the connection.
    pub fn close(
        mut self,
        router: &Router,
        session: &Session,
        mqtt: &mut Server,
        reason: &CloseReason,
    ) {
        let is_orderly =
            matches!(reason, CloseReason::Disconnected(packet, _) if !packet.reason.is_error());
        for sent in &self.inflight {
            mqtt.abandon(sent.packet_id);
            mqtt.restore_send_quota_bytes(sent.bytes);
            if !is_orderly
                && let Some(consumer) = self
                    .list
                    .iter_mut()
                    .find(|consumer| consumer.number == sent.consumer)
            {
                consumer.settle(sent.number, Outcome::Lost);
            }
        }
        self.report_acks_and_store_positions(router, session, Urgency::Later);
    }
}
