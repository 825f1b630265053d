//! One direction of a bridge: publishes received messages to the destination broker.
//!
//! ```text
//!  source ─PUBLISH─▶ intake ──mapper──▶ pending ──PUBLISH─▶ in flight ─▶ destination
//!     ▲                │                                       │
//!     └─PUBACK, PUBREC─┴──────────── finished ◀───────PUBACK, PUBCOMP
//! ```
//!
//! The [`Relay`] lets the source have its PUBREC as soon as the destination has sent one.

mod blocking;
mod publishing;
mod refusals;
#[cfg(test)]
mod relay_tests;
mod relaying;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use dunlin_codec::{PacketId, ReasonCode};
use dunlin_session::{Client, IncomingPublish, Message};
use dunlin_time::{Monotonic, Now};
use foldhash::fast::RandomState;

use self::refusals::Refusals;
use super::outbound::OutboundMessage;
use super::relay::Relay;
use crate::session::intake::Intake;
use crate::session::policy::IntakePolicy;
use crate::system::life_cycle::Context;
use crate::system::mapper::{Mapper, TransitMessage};
use crate::topics::BrokerSide;

/// Delay before temporarily refused messages are published again, counted from the first refusal.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Reason for skipping a message that exceeds the maximum packet size.
const TOO_LARGE: &str = "the message exceeds the maximum packet size";

/// The destination broker's acknowledgement of a message.
pub(super) struct PublishAnswer {
    pub sequence: u64,
    pub message: Message,
    pub is_accepted: bool,
    pub is_status: bool,
    /// Whether the broker has permanently refused the status message of the bridge.
    pub refuses_status: bool,
}

/// One direction of a bridge, which forwards messages from a source broker to a destination broker.
pub(super) struct Pipe {
    /// Receiving side. It queues the messages from the source broker, and the dead letters for skipped messages, whose
    /// acknowledgement to the source waits for the dead letter.
    pub intake: Intake,
    pub relay: Relay,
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
    refusals: Refusals,
    /// Time at which the destination broker has last accepted a connection.
    connected_at: Monotonic,
    last_sequence: u64,
    scratch: Vec<u8>,
}

impl Pipe {
    /// Creates a pipe for the messages from one of the two brokers.
    pub fn new(context: &Context, from: BrokerSide) -> Self {
        Pipe {
            intake: Intake::new(context, from).without_timestamps(),
            relay: Relay::default(),
            pending: VecDeque::new(),
            pending_bytes: 0,
            in_flight: HashMap::default(),
            deferred: Vec::new(),
            retry_at: Monotonic::default(),
            refusals: Refusals::default(),
            connected_at: Monotonic::default(),
            last_sequence: 0,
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
        self.relay.on_publish(&incoming.publish);
        let ahead = self.pending_bytes;
        self.intake.accept(incoming, policy, ahead, client, out);
    }

    /// Passes newly received messages to the mapper plugin, and queues the plugin's output for the destination broker.
    pub fn map(&mut self, now: Now, map: &dyn Mapper) {
        for mapped in self.intake.map(now, usize::MAX, map) {
            self.enqueue(now, mapped);
        }
        // A reload can add a plugin, whose output doesn't match the exchanges with the source.
        if !map.is_identity() {
            self.relay.stop_inheriting();
            self.exclude_received_from_relay();
        }
    }

    fn enqueue(&mut self, now: Now, mapped: TransitMessage) {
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

    fn queue(&mut self, mut outbound: OutboundMessage) {
        self.last_sequence += 1;
        outbound.sequence = self.last_sequence;
        self.pending_bytes += outbound.bytes();
        self.pending.push_back(outbound);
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
        if outbound.needs_outcome_recorded() {
            let bytes = outbound.message.content_bytes();
            self.intake.deliver_message(outbound.origin, bytes);
        }
    }

    fn skip_message(&mut self, now: Now, outbound: &OutboundMessage, reason: &str) {
        if outbound.needs_outcome_recorded() {
            self.intake
                .skip_message(now.monotonic, outbound.skipped(), reason);
        }
    }

    /// Handles the acknowledgement of a message by the destination broker. Returns `None` if the packet ID is unknown.
    pub fn on_ack(&mut self, now: Now, id: PacketId, reason: ReasonCode) -> Option<PublishAnswer> {
        self.relay.on_finished(id);
        let mut outbound = self.in_flight.remove(&id)?;
        let latency = now.monotonic - outbound.sent_at;
        self.intake.traffic.record_latency(latency);
        let mut answer = PublishAnswer {
            sequence: outbound.sequence,
            message: outbound.message.clone(),
            is_accepted: !reason.is_error(),
            is_status: outbound.is_status,
            refuses_status: false,
        };
        outbound.attempts = outbound.attempts.saturating_add(1);
        if answer.is_accepted {
            self.refusals.on_accepted();
            self.deliver_message(&outbound);
        } else if !outbound.is_discarded
            && self
                .refusals
                .is_temporary(now.monotonic, reason, &mut outbound)
        {
            self.defer(now, outbound, reason);
        } else {
            answer.refuses_status = outbound.is_status;
            outbound.refusal = Some(reason);
            let (name, code) = (reason.name(), reason as u8);
            let reason = format!("the broker refused the message: {name} (0x{code:02x})");
            self.skip_message(now, &outbound, &reason);
        }
        Some(answer)
    }

    fn defer(&mut self, now: Now, mut outbound: OutboundMessage, reason: ReasonCode) {
        outbound.refusal = Some(reason);
        if outbound.attempts == 1 {
            tracing::info!(
                topic = outbound.message.topic(),
                reason = reason.name(),
                "the destination of a bridge temporarily refused a message, retrying"
            );
        }
        if self.deferred.is_empty() {
            self.retry_at = now.monotonic + RETRY_DELAY;
        }
        self.deferred.push(outbound);
    }

    /// Handles a new connection to the destination broker. If the broker has resumed the session, the MQTT client
    /// resends the messages in flight, except those in `too_large`, which are skipped. Otherwise all messages in flight
    /// are published again, including QoS 2 messages that were answered with PUBREC.
    pub fn destination_connected(&mut self, now: Now, resumed: bool, too_large: &[u64]) {
        self.connected_at = now.monotonic;
        for outbound in self.in_flight.values_mut() {
            outbound.lost_connections = outbound.lost_connections.saturating_add(1);
        }
        if !resumed {
            return self.resend_in_flight();
        }
        let is_too_large = |_: &PacketId, it: &mut OutboundMessage| {
            it.origin.number != 0 && too_large.contains(&it.origin.number)
        };
        let removed: Vec<_> = self.in_flight.extract_if(is_too_large).collect();
        for (_, outbound) in removed {
            self.skip_message(now, &outbound, TOO_LARGE);
        }
    }

    /// Queues all messages in flight to be published again.
    pub fn resend_in_flight(&mut self) {
        let in_flight = self
            .in_flight
            .drain()
            .map(|(_, outbound)| outbound)
            .filter(|outbound| !outbound.is_discarded)
            .collect();
        self.prepend(in_flight);
    }

    /// Puts messages at the front of the queue of messages to publish, in their original order.
    fn prepend(&mut self, mut outbound: Vec<OutboundMessage>) {
        outbound.sort_by_key(|outbound| outbound.sequence);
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
            if outbound.needs_outcome_recorded() {
                intake.drop_message(outbound.origin);
            }
            outbound.is_status
        };
        self.pending.retain(&mut stays);
        self.deferred.retain(&mut stays);
        for outbound in self.in_flight.values_mut() {
            outbound.is_discarded = !stays(outbound);
        }
        self.pending_bytes = self.pending.iter().map(OutboundMessage::bytes).sum();
    }

    /// Prepares for retained messages that the bridge requests from the source broker again. Messages that are still on
    /// their way to the destination broker aren't forwarded a second time.
    pub fn prepare_for_resent_retained_messages(&mut self) {
        let outbound = self.pending.iter().chain(&self.deferred);
        let outbound = outbound.chain(self.in_flight.values().filter(|it| !it.is_discarded));
        self.intake
            .prepare_for_resent_retained_messages(outbound.map(|it| it.origin.number));
    }

    /// Whether a status notification is queued or in flight.
    pub fn has_unconfirmed_status(&self) -> bool {
        let mut all = self.in_flight.values().chain(&self.pending);
        all.any(|outbound| outbound.is_status)
    }

    /// Whether the messages that are queued or in flight have different topics. Ignores status notifications.
    pub fn has_several_topics(&self) -> bool {
        let all = self.in_flight.values().chain(&self.pending);
        let mut topics = all
            .filter(|it| !it.is_status)
            .map(|it| it.message.topic_bytes());
        let first = topics.next();
        topics.any(|topic| Some(topic) != first)
    }

    /// Returns the sorted sequence numbers of the messages in flight to which the broker of `client` has not responded.
    pub fn unanswered(&self, client: &Client) -> Vec<u64> {
        let unanswered = self
            .in_flight
            .iter()
            .filter(|(id, _)| client.is_unanswered(**id));
        let mut sequences: Vec<_> = unanswered.map(|(_, it)| it.sequence).collect();
        sequences.sort_unstable();
        sequences
    }

    /// Returns the number of messages that wait to be published to the destination broker.
    pub fn queued(&self) -> usize {
        self.intake.queued() + self.pending.len() + self.deferred.len()
    }

    /// Returns the size in bytes of the messages that wait to be published to the destination broker, or to be stored as
    /// dead letters.
    pub fn queued_bytes(&self) -> usize {
        let deferred = self
            .deferred
            .iter()
            .map(OutboundMessage::bytes)
            .sum::<usize>();
        self.intake.bytes()
            + self.intake.dead_letters.unstored_bytes()
            + self.pending_bytes
            + deferred
    }

    /// Returns the number of published messages that the destination broker has not acknowledged yet.
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns when to publish refused messages again, or to call a failed mapper plugin again, or to handle dead
    /// letters. `can_publish_to_destination` is set if the bridge can publish to the destination broker.
    pub fn next_retry_deadline(
        &self,
        can_publish_to_destination: bool,
        is_local_up: bool,
    ) -> Option<Monotonic> {
        let deferred =
            (can_publish_to_destination && !self.deferred.is_empty()).then_some(self.retry_at);
        let dead_letters = self.intake.dead_letters.deadline(is_local_up);
        [self.intake.deadline(), deferred, dead_letters]
            .into_iter()
            .flatten()
            .min()
    }
}
