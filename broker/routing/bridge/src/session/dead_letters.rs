//! Reports skipped messages, and publishes them on the dead-letter topic of their remote system.
//!
//! A skipped message is acknowledged to its source when the local broker has accepted its dead letter. Acknowledgements
//! are sent in order, so a dead letter that isn't accepted would block all later messages. It is therefore dropped after
//! [`TIMEOUT`].
//!
//! Two rules prevent loops: a remote system ignores the messages on its own dead-letter topic, and a dead letter that
//! is skipped again doesn't become another dead letter.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{PacketId, Properties, PropertiesBuf, Property, Publish, Qos, ReasonCode};
use dunlin_session::client::SendError;
use dunlin_session::{BRIDGE_PROPERTY, Message, MessageParts, SessionId};
use dunlin_time::{Monotonic, Now};
use dunlin_topic::TopicName;
use foldhash::fast::RandomState;

use super::skip_log::SkipLog;
use crate::client::connection::Connection;
use crate::error::InvalidDeadLetterTopic;
use crate::system::kind::{LogEvent, SystemId};
use crate::system::life_cycle::Context;
use crate::system::mapper::{MessageOrigin, TransitMessage};
use crate::system::status::{SkippedMessage, SystemStatus, TrafficCounters};

/// User property of a dead letter with the name of the remote system that has skipped the message.
const NAME_PROPERTY: &str = "dunlin-dead-letter-bridge";
/// User property of a dead letter with the topic that the message had at its source broker.
const TOPIC_PROPERTY: &str = "dunlin-dead-letter-topic";
/// User property of a dead letter with the reason why the message was skipped.
const REASON_PROPERTY: &str = "dunlin-dead-letter-reason";
/// User property of a dead letter with the ID of the skipped message.
const ID_PROPERTY: &str = "dunlin-dead-letter-message-id";
/// User property of a dead letter with the time at which the skipped message was accepted.
const TIMESTAMP_PROPERTY: &str = "dunlin-dead-letter-timestamp";
/// User property of a dead letter with the client ID of the skipped message's publisher.
const CLIENT_ID_PROPERTY: &str = "dunlin-dead-letter-client-id";
/// User property of a dead letter with the user name of the skipped message's publisher.
const USER_NAME_PROPERTY: &str = "dunlin-dead-letter-username";

/// Maximum time for which dead letters wait while the local broker accepts none of them.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before a dead letter is published again that the local broker has refused temporarily.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Maximum memory use of the dead letters of one direction. The last one may exceed it.
const MAX_BYTES: usize = 32 << 20;
/// Number of dead letters for QoS 1 and 2 messages that the dead-letter queue always has room for, even above
/// [`MAX_BYTES`]. It equals the default Receive Maximum: the bridge holds that many messages in memory anyway, and if
/// the destination rejects all of them at once, each needs a dead letter.
const MIN_CAPACITY_LETTERS: usize = 100;
/// Maximum number of characters of a reason, which can contain text from the remote system.
const MAX_REASON_CHARS: usize = 1024;

/// Checks the name of a dead-letter topic.
///
/// # Errors
/// Clients can't publish on this topic.
pub fn check_dead_letter_topic(topic: &str) -> Result<(), InvalidDeadLetterTopic> {
    if TopicName::new(topic).is_err() {
        Err(InvalidDeadLetterTopic::NotAName)
    } else if topic.starts_with("$SYS/") {
        Err(InvalidDeadLetterTopic::Reserved)
    } else {
        Ok(())
    }
}

/// Whether a received message is a dead letter of any remote system.
pub(super) fn is_dead_letter(publish: &Publish<'_>) -> bool {
    let mut properties = publish.properties.user_properties();
    properties.any(|(name, _)| name == NAME_PROPERTY)
}

/// A message that is skipped.
#[derive(Clone, Copy)]
pub(crate) struct Skipped<'m> {
    pub origin: MessageOrigin,
    pub topic: &'m str,
    pub properties: Properties<'m>,
    pub payload: &'m [u8],
    /// Skipped message from which the dead letter copies the ID, the timestamp and the publisher. `None` for MQTT
    /// bridges, which don't keep them.
    pub metadata: Option<&'m TransitMessage>,
}

impl<'m> From<&'m TransitMessage> for Skipped<'m> {
    fn from(message: &'m TransitMessage) -> Self {
        Skipped {
            origin: message.origin,
            topic: message.source_topic.as_deref().unwrap_or(&message.topic),
            properties: message.properties.as_properties(),
            payload: &message.payload,
            metadata: Some(message),
        }
    }
}

struct DeadLetter {
    /// Sequence number of the dead letter, which keeps the order when dead letters are published again.
    number: u64,
    origin: MessageOrigin,
    original_topic: String,
    message: Message,
}

impl DeadLetter {
    fn bytes(&self) -> usize {
        size_of::<DeadLetter>() + self.original_topic.len() + self.message.memory_bytes()
    }
}

/// Skipped messages of one direction that the local broker has not accepted yet.
pub(crate) struct DeadLetters {
    id: SystemId,
    topic: Option<String>,
    status: Arc<SystemStatus>,
    traffic: Arc<TrafficCounters>,
    log: SkipLog,
    queue: VecDeque<DeadLetter>,
    in_flight: HashMap<PacketId, DeadLetter, RandomState>,
    /// Memory use of `queue` and `in_flight`.
    bytes: usize,
    last_number: u64,
    /// Time at which all waiting dead letters are dropped.
    give_up_at: Monotonic,
    /// Time before which no dead letter is published, because the local broker has refused one.
    retry_at: Option<Monotonic>,
    /// Whether dead letters have timed out and none was accepted since. Refused dead letters are then dropped at once,
    /// so that they don't slow down other messages.
    is_failing: bool,
    /// Skipped messages that can be acknowledged to their source.
    finished: Vec<MessageOrigin>,
}

impl DeadLetters {
    /// Creates the dead letters of a remote system, which are counted in `traffic`.
    pub fn new(context: &Context, traffic: Arc<TrafficCounters>) -> Self {
        DeadLetters {
            id: context.id.clone(),
            topic: context.dead_letter_topic.clone(),
            status: context.status.clone(),
            traffic,
            log: SkipLog::new(context.id.clone()),
            queue: VecDeque::new(),
            in_flight: HashMap::default(),
            bytes: 0,
            last_number: 0,
            give_up_at: Monotonic(0),
            retry_at: None,
            is_failing: false,
            finished: Vec::new(),
        }
    }

    /// Returns the dead-letter topic, if one is configured.
    pub fn topic(&self) -> Option<&str> {
        self.topic.as_deref()
    }

    /// Counts and logs a skipped message, and queues its dead letter.
    pub fn add(&mut self, now: Monotonic, skipped: Skipped<'_>, reason: &str) {
        let reason: String = reason.chars().take(MAX_REASON_CHARS).collect();
        let reason = reason.replace(char::is_control, " ");
        let (topic, origin) = (skipped.topic, skipped.origin);
        let dead_letter_topic = self.topic.as_deref().filter(|_| !origin.is_dead_letter);
        let event = LogEvent::MessageSkipped {
            topic,
            reason: &reason,
            dead_letter_topic,
        };
        self.log.log(now, &event);
        let message = dead_letter_topic.map(|to| encode(to, self.id.name(), skipped, &reason));
        let topic = topic.to_owned();
        let last_skipped = SkippedMessage {
            topic: topic.clone(),
            reason,
        };
        self.status.set_last_skipped(last_skipped);
        self.traffic.count_skipped();
        let Some(message) = message else {
            return self.finished.push(origin);
        };
        if self.is_empty() {
            self.give_up_at = now + TIMEOUT;
        }
        self.last_number += 1;
        let letter = DeadLetter {
            number: self.last_number,
            origin,
            original_topic: topic,
            message,
        };
        let waiting = self.queue.len() + self.in_flight.len();
        let is_full = self.bytes >= MAX_BYTES
            && (origin.packet_id.is_none() || waiting >= MIN_CAPACITY_LETTERS);
        self.bytes += letter.bytes();
        if is_full {
            self.drop_letter(now, &letter, "too many dead letters are waiting");
        } else {
            self.queue.push_back(letter);
        }
    }

    /// Publishes queued dead letters on the connection to the local broker, and drops those that have timed out.
    pub fn publish(&mut self, now: Now, local: Option<&mut Connection>) {
        self.log.end_rate_limit_interval_if_due(now.monotonic);
        self.retry_at.take_if(|at| *at <= now.monotonic);
        let Some(local) = local else {
            return;
        };
        if !self.is_empty() && self.give_up_at <= now.monotonic {
            self.is_failing = true;
            self.requeue_in_flight();
            for letter in std::mem::take(&mut self.queue) {
                let reason = "the local broker has not accepted it in time";
                self.drop_letter(now.monotonic, &letter, reason);
            }
        }
        while self.retry_at.is_none()
            && local.send_quota() > 0
            && let Some(letter) = self.queue.pop_front()
        {
            let output = &mut local.wire.output;
            match local.client.publish(now, letter.message.clone(), output) {
                Ok(Some(id)) => drop(self.in_flight.insert(id, letter)),
                Err(SendError::TooLarge) => {
                    self.drop_letter(now.monotonic, &letter, "too large for the local broker");
                }
                _ => self.drop_letter(now.monotonic, &letter, "the local broker needs QoS 0"),
            }
        }
    }

    /// Handles an acknowledgement from the local broker. Ignores those of other messages.
    pub fn on_ack(&mut self, now: Monotonic, id: PacketId, reason: ReasonCode) {
        let Some(letter) = self.in_flight.remove(&id) else {
            return;
        };
        match reason {
            _ if !reason.is_error() => {
                (self.is_failing, self.give_up_at) = (false, now + TIMEOUT);
                self.traffic.count_dead_letter();
                self.finish(&letter);
            }
            ReasonCode::QuotaExceeded | ReasonCode::ImplementationSpecificError
                if !self.is_failing =>
            {
                self.retry_at.get_or_insert(now + RETRY_DELAY);
                self.requeue(letter);
            }
            _ => self.drop_letter(now, &letter, reason.name()),
        }
    }

    /// Handles a new connection to the local broker. In a resumed session, the MQTT client resends the dead letters in
    /// flight.
    pub fn on_local_connected(&mut self, now: Monotonic, resumed: bool) {
        self.give_up_at = now + TIMEOUT;
        if !resumed {
            self.requeue_in_flight();
        }
    }

    /// Returns the skipped messages that can now be acknowledged to their source.
    pub fn take_finished(&mut self) -> Vec<MessageOrigin> {
        std::mem::take(&mut self.finished)
    }

    /// Whether no dead letter waits for the local broker.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.in_flight.is_empty()
    }

    /// Returns when [`DeadLetters::publish`] must be called.
    pub fn deadline(&self, is_local_up: bool) -> Option<Monotonic> {
        let give_up_at = (is_local_up && !self.is_empty()).then_some(self.give_up_at);
        let all = [give_up_at, self.retry_at, self.log.deadline()];
        all.into_iter().flatten().min()
    }

    fn requeue_in_flight(&mut self) {
        for (_, letter) in std::mem::take(&mut self.in_flight) {
            self.requeue(letter);
        }
    }

    fn requeue(&mut self, letter: DeadLetter) {
        let at = self.queue.partition_point(|it| it.number < letter.number);
        self.queue.insert(at, letter);
    }

    fn drop_letter(&mut self, now: Monotonic, letter: &DeadLetter, reason: &str) {
        let topic = &letter.original_topic;
        let event = LogEvent::DeadLetterDropped { topic, reason };
        self.log.log(now, &event);
        let error = format!("local broker: cannot publish a dead letter: {reason}");
        self.status.set_error(error);
        self.finish(letter);
    }

    fn finish(&mut self, letter: &DeadLetter) {
        self.bytes -= letter.bytes();
        self.finished.push(letter.origin);
    }
}

/// Creates a dead letter. It is not retained and doesn't expire. It starts a new route, so it doesn't name the bridges
/// that the skipped message has crossed.
fn encode(topic: &str, name: &str, skipped: Skipped<'_>, reason: &str) -> Message {
    let is_kept = |it: &Property<'_>| !matches!(it, Property::UserProperty(BRIDGE_PROPERTY, _));
    let added = [
        Property::UserProperty(NAME_PROPERTY, name),
        Property::UserProperty(TOPIC_PROPERTY, skipped.topic),
        Property::UserProperty(REASON_PROPERTY, reason),
    ];
    let source = skipped.metadata;
    let timestamp = source.filter(|it| it.timestamp > 0);
    let timestamp = timestamp.map(|it| it.timestamp.to_string());
    let metadata = [
        (ID_PROPERTY, source.and_then(|it| it.id.as_deref())),
        (TIMESTAMP_PROPERTY, timestamp.as_deref()),
        (
            CLIENT_ID_PROPERTY,
            source.and_then(|it| it.client_id.as_deref()),
        ),
        (
            USER_NAME_PROPERTY,
            source.and_then(|it| it.user_name.as_deref()),
        ),
    ];
    let metadata = metadata.into_iter();
    let metadata = metadata.filter_map(|(name, value)| Some(Property::UserProperty(name, value?)));
    let kept = skipped.properties.iter().filter(is_kept);
    let mut properties = PropertiesBuf::new();
    for property in kept.chain(metadata).chain(added) {
        // Fails only for an invalid topic of a message that a plugin has added. The reason then says so.
        let _ = properties.push(property);
    }
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::AtLeastOnce,
        retain: false,
        expires: None,
        topic,
        forwarded: properties.as_properties().as_bytes(),
        provenance: &[],
        payload: skipped.payload,
    };
    Message::new(parts, &mut Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_letter_names_the_id_and_the_publisher() {
        let mut message = TransitMessage::new("t".into(), Vec::new());
        (message.id, message.timestamp) = (Some("0a".into()), 7);
        message.client_id = Some("pump".into());
        let letter = encode("dead", "db", (&message).into(), "bad");
        let properties: Vec<_> = letter.properties().user_properties().collect();
        let expected = [
            (ID_PROPERTY, "0a"),
            (TIMESTAMP_PROPERTY, "7"),
            (CLIENT_ID_PROPERTY, "pump"),
            (NAME_PROPERTY, "db"),
            (TOPIC_PROPERTY, "t"),
            (REASON_PROPERTY, "bad"),
        ];
        assert_eq!(properties, expected);
    }
}
