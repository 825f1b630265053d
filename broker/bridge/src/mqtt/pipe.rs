//! One direction of a bridge: publishes received messages to the destination broker.
//!
//! ```text
//!  source ─PUBLISH─▶ intake ──mapper──▶ pending ──PUBLISH─▶ in flight ─▶ destination
//!     ▲                │                                       │
//!     └─PUBACK, PUBREC─┴──────────── finished ◀───────PUBACK, PUBCOMP
//! ```

#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{PacketId, Qos, ReasonCode};
use dunlin_session::client::SendError;
use dunlin_session::{Client, IncomingPublish};
use dunlin_time::{Monotonic, Now};
use foldhash::fast::RandomState;

use super::outbound::{OutboundMessage, packet_bytes};
use crate::client::connection::Connection;
use crate::session::acknowledgements::Acknowledgements;
use crate::session::intake::Intake;
use crate::session::policy::IntakePolicy;
use crate::system::mapper::{Mapper, TransitMessage};
use crate::system::status::TrafficCounters;
use crate::topics::BrokerSide;

/// Maximum number of attempts for a message that the destination refuses without a specific reason.
const MAX_ATTEMPTS: u8 = 3;
/// Delay before temporarily refused messages are published again, counted from the first refusal.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// One direction of a bridge, which forwards messages from a source broker to a destination broker.
pub(crate) struct Pipe {
    intake: Intake,
    /// Messages to publish to the destination broker, in order.
    pending: VecDeque<OutboundMessage>,
    /// Size of the messages in `pending` in bytes.
    pending_bytes: usize,
    /// Published messages with QoS 1 or 2 that are not acknowledged, by packet ID at the destination.
    in_flight: HashMap<PacketId, OutboundMessage, RandomState>,
    /// Messages that the destination broker has refused temporarily, and later messages with the same topics, which
    /// must not overtake them.
    deferred: Vec<OutboundMessage>,
    /// Time when the messages in `deferred` are published again.
    retry_at: Monotonic,
    traffic: Arc<TrafficCounters>,
    scratch: Vec<u8>,
}

impl Pipe {
    /// Creates a pipe for the messages from one of the two brokers, which are counted in `traffic`.
    pub fn new(from: BrokerSide, traffic: Arc<TrafficCounters>) -> Self {
        Pipe {
            intake: Intake::new(from, traffic.clone()),
            pending: VecDeque::new(),
            pending_bytes: 0,
            in_flight: HashMap::default(),
            deferred: Vec::new(),
            retry_at: Monotonic::default(),
            traffic,
            scratch: Vec::new(),
        }
    }

    /// Queues a message from the source broker, or drops it according to `policy`.
    pub fn accept(
        &mut self,
        incoming: IncomingPublish<'_>,
        policy: &IntakePolicy<'_>,
        client: &mut Client,
        out: &mut Vec<u8>,
    ) {
        let ahead = self.pending_bytes;
        self.intake.accept(incoming, policy, ahead, client, out);
    }

    /// Returns the received messages that are not acknowledged to the source broker yet.
    pub fn acknowledgements(&mut self) -> &mut Acknowledgements {
        self.intake.acknowledgements()
    }

    /// Passes newly received messages to the mapper plugin, and queues the plugin's output for the destination broker.
    pub fn map(&mut self, now: Now, map: &dyn Mapper) {
        for mapped in self.intake.map(now, usize::MAX, map) {
            self.enqueue(now, &mapped);
        }
    }

    fn enqueue(&mut self, now: Now, mapped: &TransitMessage) {
        let outbound = OutboundMessage::new(now, mapped, &mut self.scratch);
        self.queue(outbound);
    }

    /// Queues the connection status of the bridge as a retained message with QoS 1. Replaces an earlier status message
    /// that is still queued.
    pub fn publish_status(&mut self, topic: &str, payload: &[u8]) {
        self.pending.retain(|outbound| !outbound.is_status);
        let status = OutboundMessage::status(topic, payload, &mut self.scratch);
        self.queue(status);
        self.pending_bytes = self.pending.iter().map(OutboundMessage::bytes).sum();
    }

    fn queue(&mut self, outbound: OutboundMessage) {
        self.pending_bytes += outbound.bytes();
        self.pending.push_back(outbound);
    }

    /// Publishes queued messages until the destination broker accepts no more. `largest` is the maximum packet size in
    /// bytes.
    pub fn publish_pending(&mut self, now: Now, to: &mut Connection, largest: Option<u32>) {
        if self.retry_at <= now.monotonic {
            let deferred = std::mem::take(&mut self.deferred);
            self.prepend(deferred);
        }
        while let Some(outbound) = self.pending.front_mut() {
            let message = outbound.adapt(to, &mut self.scratch);
            let above_0 = message.qos() != Qos::AtMostOnce;
            let follows =
                |one: &OutboundMessage| one.message.topic_bytes() == message.topic_bytes();
            if above_0 && self.deferred.iter().any(follows) {
                let outbound = self.take_next();
                self.deferred.extend(outbound);
                continue;
            }
            if (above_0 && to.send_quota() == 0) || !to.wire.has_room() {
                return;
            }
            let fits = largest.is_none_or(|most| packet_bytes(message, to) <= most as usize);
            let sent = if fits {
                to.client.publish(now, message.clone(), &mut to.wire.output)
            } else {
                Err(SendError::TooLarge)
            };
            if sent == Err(SendError::Full) {
                return;
            }
            let Some(outbound) = self.take_next() else {
                return;
            };
            match sent {
                Ok(Some(id)) => {
                    let sent_at = now.monotonic;
                    self.in_flight.insert(
                        id,
                        OutboundMessage {
                            sent_at,
                            ..outbound
                        },
                    );
                }
                Ok(None) => self.deliver_message(&outbound),
                Err(reason) => {
                    let topic = outbound.message.topic();
                    tracing::debug!(topic, ?reason, "bridge dropped a message");
                    self.drop_message(&outbound);
                }
            }
        }
    }

    fn take_next(&mut self) -> Option<OutboundMessage> {
        let outbound = self.pending.pop_front()?;
        self.pending_bytes -= outbound.bytes();
        debug_assert!(
            !self.pending.is_empty() || self.pending_bytes == 0,
            "an empty queue has no size"
        );
        Some(outbound)
    }

    fn deliver_message(&mut self, outbound: &OutboundMessage) {
        // Notifications of the bridge itself are neither counted nor acknowledged.
        if !outbound.is_status {
            let bytes = outbound.message.content_bytes();
            self.intake.deliver_message(outbound.origin, bytes);
        }
    }

    fn drop_message(&mut self, outbound: &OutboundMessage) {
        if !outbound.is_status {
            self.intake.drop_message(outbound.origin);
        }
    }

    /// Handles the acknowledgement of a message by the destination broker.
    pub fn on_ack(&mut self, now: Now, id: PacketId, reason: ReasonCode) {
        let Some(mut outbound) = self.in_flight.remove(&id) else {
            return;
        };
        self.traffic
            .record_latency(now.monotonic - outbound.sent_at);
        if !reason.is_error() {
            return self.deliver_message(&outbound);
        }
        outbound.attempts = outbound.attempts.saturating_add(1);
        let topic = outbound.message.topic();
        if is_temporary(reason, outbound.attempts) {
            if outbound.attempts == 1 {
                let reason = reason.name();
                tracing::info!(
                    topic,
                    reason,
                    "the destination of a bridge temporarily refused a message, \
                 retrying"
                );
            }
            if self.deferred.is_empty() {
                self.retry_at = now.monotonic + RETRY_DELAY;
            }
            return self.deferred.push(outbound);
        }
        tracing::warn!(
            topic,
            reason = reason.name(),
            "the destination of a bridge refused a message, dropping it"
        );
        self.drop_message(&outbound);
    }

    /// Handles a new connection to the destination broker. If the broker has resumed the session, the MQTT client has
    /// already resent the messages in flight, except those in `too_large`, which are dropped. Otherwise all messages in
    /// flight are published again, including QoS 2 messages that were answered with PUBREC.
    pub fn destination_connected(&mut self, resumed: bool, too_large: &[u64]) {
        if !resumed {
            return self.resend_in_flight();
        }
        let intake = &mut self.intake;
        self.in_flight.retain(|_, outbound| {
            let is_too_large =
                outbound.origin.number != 0 && too_large.contains(&outbound.origin.number);
            if is_too_large {
                intake.drop_message(outbound.origin);
            }
            !is_too_large
        });
    }

    /// Queues all messages in flight to be published again.
    pub fn resend_in_flight(&mut self) {
        let in_flight = self
            .in_flight
            .drain()
            .map(|(_, outbound)| outbound)
            .collect();
        self.prepend(in_flight);
    }

    /// Puts messages at the front of the queue of messages to publish, in their original order.
    fn prepend(&mut self, mut outbound: Vec<OutboundMessage>) {
        outbound.sort_by_key(|outbound| outbound.origin.number);
        for outbound in outbound.into_iter().rev() {
            self.pending_bytes += outbound.bytes();
            self.pending.push_front(outbound);
        }
    }

    /// Drops all undelivered messages except status notifications.
    pub fn discard_pending(&mut self) {
        let intake = &mut self.intake;
        intake.discard_queued();
        let mut stays = |outbound: &OutboundMessage| {
            if !outbound.is_status {
                intake.drop_message(outbound.origin);
            }
            outbound.is_status
        };
        self.pending.retain(&mut stays);
        self.deferred.retain(&mut stays);
        self.in_flight.retain(|_, outbound| stays(outbound));
        self.pending_bytes = self.pending.iter().map(OutboundMessage::bytes).sum();
    }

    /// Prepares for retained messages that the bridge requests from the source broker again. Messages that are still on
    /// their way to the destination broker aren't forwarded a second time.
    pub fn expect_retained(&mut self) {
        let outbound = self.pending.iter().chain(&self.deferred);
        let outbound = outbound.chain(self.in_flight.values());
        self.intake
            .expect_retained(outbound.map(|it| it.origin.number));
    }

    /// Whether a status notification was published and the destination broker has not acknowledged it yet.
    pub fn has_unconfirmed_status(&self) -> bool {
        self.in_flight.values().any(|outbound| outbound.is_status)
    }

    /// Returns the number of messages that wait to be published to the destination broker.
    pub fn queued(&self) -> usize {
        self.intake.queued() + self.pending.len() + self.deferred.len()
    }

    /// Returns the size in bytes of the messages that wait to be published to the destination broker.
    pub fn queued_bytes(&self) -> usize {
        let deferred = self
            .deferred
            .iter()
            .map(OutboundMessage::bytes)
            .sum::<usize>();
        self.intake.bytes() + self.pending_bytes + deferred
    }

    /// Returns the number of published messages that the destination broker has not acknowledged yet.
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns when to publish refused messages again, or to call a failed mapper plugin again, whichever is earlier.
    /// `publishes` is set if the bridge can publish to the destination broker.
    pub fn deadline(&self, publishes: bool) -> Option<Monotonic> {
        let deferred = (publishes && !self.deferred.is_empty()).then_some(self.retry_at);
        self.intake.deadline().into_iter().chain(deferred).min()
    }
}

/// Whether a broker that has refused a message may accept it later. A full queue, a full disk or a failing plugin at
/// the destination say nothing about the message, so it is retried without limit.
fn is_temporary(reason: ReasonCode, attempts: u8) -> bool {
    match reason {
        ReasonCode::QuotaExceeded | ReasonCode::ImplementationSpecificError => true,
        ReasonCode::UnspecifiedError => attempts < MAX_ATTEMPTS,
        _ => false,
    }
}
