//! Publishes the messages that a connector has received on the local broker, until it has stored or refused each.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use dunlin_codec::{PacketId, Qos, ReasonCode};
use dunlin_session::client::SendError;
use dunlin_session::{Message, MessageParts, SessionId};
use dunlin_time::{Monotonic, Now};
use dunlin_topic::{LEVELS_CEILING, TopicName};
use foldhash::fast::RandomState;

use super::plugin::PolledMessage;
use crate::client::connection::Connection;
use crate::client::handshake::Established;
use crate::session::intake::Intake;
use crate::session::skipped::Skipped;
use crate::system::blocking::{BlockingMessage, SkipOutcome};
use crate::system::life_cycle::Context;
use crate::system::mapper::TransitMessage;
use crate::topics::{BrokerSide, Topics};

/// Delay before a message is published again that the local broker has refused temporarily.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Publishes the messages that one poll of the connector's plugin has returned to the local broker.
pub(super) struct Publisher {
    context: Context,
    topics: Topics,
    intake: Intake,
    /// Messages that the mapper plugin has processed and that must still be published, keyed by their position in the
    /// publishing order.
    waiting: BTreeMap<u64, TransitMessage>,
    in_flight: HashMap<PacketId, InFlight, RandomState>,
    last_position: u64,
    /// Time before which nothing is published, because the local broker has refused a message. Until it accepts one,
    /// messages are published one at a time.
    retry_at: Option<Monotonic>,
    /// Name of the reason code of the last refusal.
    refusal: &'static str,
    /// Position of the message that an operator wants to skip if the local broker refuses it again.
    to_skip: Option<u64>,
    /// Number of the PINGREQ that follows the last QoS 0 message. Waiting for its PINGRESP applies backpressure to
    /// QoS 0 messages, which have no acknowledgement.
    ping: Option<u64>,
    scratch: Vec<u8>,
}

struct InFlight {
    position: u64,
    sent_at: Monotonic,
    message: TransitMessage,
}

impl Publisher {
    /// Creates a publisher for messages on `topics`.
    pub fn new(context: &Context, topics: Topics) -> Self {
        Publisher {
            context: context.clone(),
            topics,
            intake: Intake::new(context, BrokerSide::Remote),
            waiting: BTreeMap::new(),
            in_flight: HashMap::default(),
            last_position: 0,
            retry_at: None,
            refusal: "",
            to_skip: None,
            ping: None,
            scratch: Vec::new(),
        }
    }

    /// Adds the messages of a poll.
    pub fn add(&mut self, now: Monotonic, polled: Vec<PolledMessage>) {
        for PolledMessage { message, error } in polled {
            match error {
                Some(reason) => {
                    let skipped = Skipped {
                        // The QoS of an invalid message is unknown, so it is kept.
                        qos: Qos::AtLeastOnce,
                        ..Skipped::from(&message)
                    };
                    self.intake.skip_message(now, skipped, &reason);
                }
                None => self.intake.push(now, message),
            }
        }
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether the local broker has refused a message for now, and has accepted none since.
    pub fn is_refused(&self) -> bool {
        self.retry_at.is_some()
    }

    /// Returns the message that the local broker keeps refusing, or on which the mapper plugin fails.
    pub fn message_blocking_delivery(&self) -> Option<BlockingMessage> {
        let refused = self
            .oldest_refused()
            .map(|(_, message)| self.describe(message));
        refused.or_else(|| self.intake.message_blocking_delivery())
    }

    /// Handles an operator's request to skip the blocking message. Returns `None` if the outcome follows later.
    pub fn skip_message_blocking_delivery(&mut self, now: Monotonic) -> Option<SkipOutcome> {
        self.to_skip = self.oldest_refused().map(|(position, _)| position);
        if self.to_skip.is_some() {
            return None;
        }
        let skipped = self.intake.skip_message_blocking_delivery(now);
        skipped.or(Some(SkipOutcome::NotBlocked))
    }

    /// Returns the oldest message and its position, if the local broker has refused it.
    fn oldest_refused(&self) -> Option<(u64, &TransitMessage)> {
        self.retry_at?;
        let waiting = self.waiting.first_key_value().map(|(at, it)| (*at, it));
        let in_flight = self.in_flight.values().map(|it| (it.position, &it.message));
        in_flight.chain(waiting).min_by_key(|(at, _)| *at)
    }

    fn describe(&self, refused: &TransitMessage) -> BlockingMessage {
        let reason = format!("the local broker refused it: {}", self.refusal);
        BlockingMessage::new(refused, 1, &reason)
    }

    /// Whether the local broker has stored all messages, or their dead letters.
    pub fn is_finished(&self) -> bool {
        let has_messages = self.intake.queued() + self.waiting.len() + self.in_flight.len() > 0;
        !has_messages && self.ping.is_none() && self.intake.dead_letters.is_empty()
    }

    /// Publishes as many messages as the local broker permits.
    pub fn advance(&mut self, now: Now, mut local: Option<&mut Connection>) {
        let queued = self.intake.queued();
        for message in self.intake.map(now, queued, &*self.context.map) {
            match self.check(&message) {
                Ok(()) => {
                    self.last_position += 1;
                    self.waiting.insert(self.last_position, message);
                }
                Err(reason) => self.skip(now.monotonic, &message, &reason),
            }
        }
        if let Some(local) = local.as_deref_mut() {
            self.publish_waiting(now, local);
        }
        if self.to_skip.is_some() && self.to_skip != self.oldest_refused().map(|(at, _)| at) {
            self.to_skip = None;
            self.context
                .status
                .reply_to_skip_requests(&SkipOutcome::NotBlocked);
        }
        self.intake.publish_dead_letters(now, local);
        // Polled messages have no packet ID to acknowledge, so this call only clears the list of finished messages.
        self.intake.acknowledgements.send(None);
    }

    fn check(&self, message: &TransitMessage) -> Result<(), String> {
        let topic = TopicName::new_bounded(&message.topic, LEVELS_CEILING);
        let topic = topic.map_err(|error| error.to_string())?;
        if self.topics.rename(BrokerSide::Remote, topic).is_none() {
            return Err("its topic matches none of the incoming_topics".into());
        }
        let checked = self.context.broker.check_publish(message);
        checked.map_err(|error| error.to_string())
    }

    fn publish_waiting(&mut self, now: Now, local: &mut Connection) {
        self.ping.take_if(|number| local.has_answered_ping(*number));
        let mut has_qos_0 = false;
        while local.send_quota() > 0
            && (self.retry_at).is_none_or(|at| at <= now.monotonic && self.in_flight.is_empty())
            && let Some((position, message)) = self.waiting.pop_first()
        {
            let encoded = self.encode(now, position, &message, local);
            match local.client.publish(now, encoded, &mut local.wire.output) {
                Ok(Some(id)) => {
                    let in_flight = InFlight {
                        position,
                        sent_at: now.monotonic,
                        message,
                    };
                    self.in_flight.insert(id, in_flight);
                }
                Ok(None) => {
                    has_qos_0 = true;
                    self.intake.traffic.count_delivered(message.content_bytes());
                }
                Err(SendError::TooLarge) => {
                    self.skip(now.monotonic, &message, "too large for the local broker");
                }
                // The send quota, QoS and RETAIN were checked before, so the only remaining error is that the message
                // has expired.
                Err(_) => self.intake.drop_message(message.origin),
            }
        }
        if self.waiting.is_empty() && self.in_flight.is_empty() {
            self.retry_at = None;
        }
        if has_qos_0 {
            self.ping = Some(local.ping());
        }
    }

    fn encode(
        &mut self,
        now: Now,
        position: u64,
        message: &TransitMessage,
        local: &Connection,
    ) -> Message {
        let expires_at = |seconds: u32| now.wall + Duration::from_secs(seconds.into());
        let parts = MessageParts {
            publisher: SessionId::from_u64(position),
            // Uses at most QoS 1. QoS 2 couldn't prevent duplicates anyway, because the remote system redelivers
            // messages that aren't committed.
            qos: message.qos.min(Qos::AtLeastOnce).min(local.maximum_qos),
            retain: message.retain && local.retain,
            expires: message.expiry.map(expires_at),
            topic: &message.topic,
            forwarded: message.properties.as_properties().as_bytes(),
            provenance: &[],
            payload: &message.payload,
        };
        Message::new(parts, &mut self.scratch)
    }

    /// Handles an acknowledgement from the local broker. Ignores those of other messages.
    pub fn on_ack(&mut self, now: Monotonic, id: PacketId, reason: ReasonCode) {
        self.intake.dead_letters.on_ack(now, id, reason);
        let Some(InFlight {
            position,
            sent_at,
            message,
        }) = self.in_flight.remove(&id)
        else {
            return;
        };
        self.intake.traffic.record_latency(now - sent_at);
        if let ReasonCode::QuotaExceeded | ReasonCode::ImplementationSpecificError = reason {
            self.refusal = reason.name();
            if self.to_skip.take_if(|it| *it == position).is_some() {
                let blocking = self.describe(&message);
                self.skip(now, &message, &blocking.skip_reason());
                self.retry_at = None;
                return self
                    .context
                    .status
                    .reply_to_skip_requests(&SkipOutcome::Skipped(blocking));
            }
            if self.retry_at.is_none() {
                let (topic, reason) = (&message.topic, reason.name());
                let connector = self.context.id.name();
                tracing::warn!(
                    connector,
                    topic,
                    reason,
                    "local broker refused a message of the connector, retrying: check whether a subscriber of this topic has a full queue, the disk is full, or a filter plugin fails"
                );
                let error = format!("local broker: refused a message on {topic:?}: {reason}");
                self.context.status.set_error(error);
            }
            self.retry_at = Some(now + RETRY_DELAY);
            self.waiting.insert(position, message);
            return;
        }
        // The retry delay of a refused message doesn't end just because the broker accepts a later message that was
        // already in flight.
        let first_waiting = self.waiting.keys().next();
        if first_waiting.is_none_or(|first| position < *first) {
            self.retry_at = None;
        }
        if reason.is_error() {
            let skipped = Skipped {
                is_denied: reason == ReasonCode::NotAuthorized,
                ..Skipped::from(&message)
            };
            let reason = format!("the local broker refused it: {}", reason.name());
            self.intake.skip_message(now, skipped, &reason);
        } else {
            self.intake.traffic.count_delivered(message.content_bytes());
        }
    }

    /// Handles a new connection to the local broker. In a resumed session, the MQTT client resends the messages in
    /// flight, unless they are too large.
    pub fn on_connected(&mut self, now: Monotonic, established: &Established) {
        let (resumed, too_large) = (established.resumed, &established.too_large);
        self.intake.dead_letters.on_local_connected(now, resumed);
        self.ping = None;
        let is_lost = |it: &InFlight| !resumed || too_large.contains(&it.position);
        let lost = self.in_flight.extract_if(|_, it| is_lost(it));
        self.waiting
            .extend(lost.map(|(_, it)| (it.position, it.message)));
    }

    fn skip(&mut self, now: Monotonic, message: &TransitMessage, reason: &str) {
        self.intake.skip_message(now, message.into(), reason);
    }

    /// Returns when [`Publisher::advance`] must be called again.
    pub fn deadline(&self, now: Monotonic, is_local_up: bool) -> Option<Monotonic> {
        let retry_at = self.retry_at.filter(|at| *at > now);
        let dead_letters = self.intake.dead_letters.deadline(is_local_up);
        let times = [retry_at, dead_letters, self.intake.deadline()];
        times.into_iter().flatten().min()
    }
}
