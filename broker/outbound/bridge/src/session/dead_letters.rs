//! Reports skipped messages, publishes them on the dead-letter topic of their remote system, and stores them.
//!
//! A skipped message is acknowledged to its source when a stored session has taken it from the dead-letter topic, or else
//! when the local broker has stored it. Acknowledgements are sent in order, so the attempt to publish it ends after
//! [`TIMEOUT`].
//!
//! Two rules prevent loops: a remote system ignores the messages on its own dead-letter topic, and a dead letter that
//! is skipped again isn't published again.

use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{PacketId, Property, Publish, Qos, ReasonCode};
use dunlin_session::client::SendError;
use dunlin_session::{Message, MessageParts};
use dunlin_time::{Monotonic, Now};
use dunlin_topic::TopicName;
use foldhash::fast::RandomState;

use super::dead_letter_store::{DeadLetterStore, Unstored};
use super::skip_log::SkipLog;
use super::skipped::{Original, Skipped};
use crate::client::connection::Connection;
use crate::error::InvalidDeadLetterTopic;
use crate::system::kind::{LogEvent, SystemId};
use crate::system::life_cycle::Context;
use crate::system::local_broker::LocalBroker;
use crate::system::mapper::MessageOrigin;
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

struct DeadLetter {
    /// Sequence number of the dead letter, which keeps the order when dead letters are published again.
    number: u64,
    origin: MessageOrigin,
    original_topic: String,
    message: Message,
    /// Form in which the message is stored unless a stored session takes it. `None` if it isn't kept.
    unstored: Option<Unstored>,
    /// Whether a stored session was subscribed when the dead letter was published.
    has_stored_subscriber: bool,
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
    broker: Arc<dyn LocalBroker>,
    is_incoming: bool,
    store: DeadLetterStore,
    status: Arc<SystemStatus>,
    traffic: Arc<TrafficCounters>,
    log: SkipLog,
    queue: VecDeque<DeadLetter>,
    in_flight: HashMap<PacketId, DeadLetter, RandomState>,
    /// Memory use of `queue` and `in_flight`.
    bytes: usize,
    last_number: u64,
    /// Time at which the attempt to publish all waiting dead letters ends.
    give_up_at: Monotonic,
    /// Time before which no dead letter is published, because the local broker has refused one.
    retry_at: Option<Monotonic>,
    /// Whether dead letters have timed out and none was accepted since. Refused dead letters are then given up at once,
    /// so that they don't slow down other messages.
    is_failing: bool,
    /// Skipped messages that can be acknowledged to their source.
    finished: Vec<MessageOrigin>,
}

impl DeadLetters {
    /// Creates the dead letters of a remote system, which are counted in `traffic`.
    pub fn new(context: &Context, traffic: Arc<TrafficCounters>, is_incoming: bool) -> Self {
        DeadLetters {
            id: context.id.clone(),
            topic: context.dead_letter_topic.clone(),
            broker: context.broker.clone(),
            is_incoming,
            store: DeadLetterStore::new(context.broker.clone(), is_incoming),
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

    /// Counts and logs a skipped message, and queues its dead letter. `original` is set if a mapper plugin has seen the
    /// message.
    pub fn add(
        &mut self,
        now: Monotonic,
        skipped: Skipped<'_>,
        original: Option<Rc<Original>>,
        reason: &str,
    ) {
        let reason: String = reason.chars().take(MAX_REASON_CHARS).collect();
        let reason = reason.replace(char::is_control, " ");
        let (topic, origin) = (skipped.topic, skipped.origin);
        let unstored = self.must_keep(&skipped).then(|| Unstored {
            origin,
            original: original.unwrap_or_else(|| skipped.to_original()),
            reason: reason.clone(),
        });
        let dead_letter_topic = self.topic.as_deref().filter(|_| !origin.is_dead_letter);
        let event = LogEvent::MessageSkipped {
            topic,
            reason: &reason,
            dead_letter_topic,
            is_kept: unstored.is_some(),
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
            self.count_dropped_unless_kept(unstored.as_ref());
            return self.store_or_finish(now, origin, unstored);
        };
        if !self.is_publishing() {
            self.give_up_at = now + TIMEOUT;
        }
        self.last_number += 1;
        let letter = DeadLetter {
            number: self.last_number,
            origin,
            original_topic: topic,
            message,
            unstored,
            has_stored_subscriber: false,
        };
        let waiting = self.queue.len() + self.in_flight.len();
        let is_full = self.bytes >= MAX_BYTES
            && (origin.packet_id.is_none() || waiting >= MIN_CAPACITY_LETTERS);
        self.bytes += letter.bytes();
        if is_full {
            self.give_up(now, letter, "too many dead letters are waiting");
        } else {
            self.queue.push_back(letter);
        }
    }

    /// Returns whether a skipped message is stored as a dead letter.
    fn must_keep(&self, skipped: &Skipped<'_>) -> bool {
        let is_acknowledged = skipped.origin.packet_id.is_some();
        let is_wanted = if self.is_incoming {
            // A remote system must not fill the disk with messages that the operator's rules deny. Those of a connector
            // have no packet ID.
            !skipped.is_denied && (is_acknowledged || skipped.qos != Qos::AtMostOnce)
        } else {
            is_acknowledged
        };
        is_wanted && self.broker.keeps_dead_letters()
    }

    /// Publishes queued dead letters on the connection to the local broker, and stores those that need it.
    pub fn publish(&mut self, now: Now, local: Option<&mut Connection>) {
        self.log.end_rate_limit_interval_if_due(now.monotonic);
        self.retry_at.take_if(|at| *at <= now.monotonic);
        if let Some(local) = local {
            self.publish_on_topic(now, local);
        }
        if let Some(reason) = self.store.advance(now.monotonic, &mut self.finished) {
            self.id.log(&LogEvent::DeadLetterWaits { reason: &reason });
            let error = format!("local broker: cannot store a dead letter: {reason}");
            self.status.set_error(error);
        }
    }

    fn publish_on_topic(&mut self, now: Now, local: &mut Connection) {
        if self.is_publishing() && self.give_up_at <= now.monotonic {
            self.is_failing = true;
            self.requeue_in_flight();
            for letter in std::mem::take(&mut self.queue) {
                let reason = "the local broker has not accepted it in time";
                self.give_up(now.monotonic, letter, reason);
            }
        }
        let mut has_stored_subscriber = None;
        while self.retry_at.is_none()
            && local.send_quota() > 0
            && let Some(mut letter) = self.queue.pop_front()
        {
            letter.has_stored_subscriber = *has_stored_subscriber
                .get_or_insert_with(|| self.broker.has_stored_subscriber(letter.message.topic()));
            let output = &mut local.wire.output;
            match local.client.publish(now, letter.message.clone(), output) {
                Ok(Some(id)) => drop(self.in_flight.insert(id, letter)),
                Err(SendError::TooLarge) => {
                    self.give_up(now.monotonic, letter, "too large for the local broker");
                }
                _ => self.give_up(now.monotonic, letter, "the local broker needs QoS 0"),
            }
        }
    }

    /// Handles an acknowledgement from the local broker. Ignores those of other messages.
    pub fn on_ack(&mut self, now: Monotonic, id: PacketId, reason: ReasonCode) {
        let Some(mut letter) = self.in_flight.remove(&id) else {
            return;
        };
        match reason {
            _ if !reason.is_error() => {
                (self.is_failing, self.give_up_at) = (false, now + TIMEOUT);
                self.traffic.count_dead_letter();
                if reason == ReasonCode::NoMatchingSubscribers {
                    self.count_dropped_unless_kept(letter.unstored.as_ref());
                }
                // The subscriber's queue may have become full since, and have dropped the dead letter.
                if letter.has_stored_subscriber
                    && reason == ReasonCode::Success
                    && self.broker.has_stored_subscriber(letter.message.topic())
                {
                    letter.unstored = None;
                }
                self.end_publishing(now, letter);
            }
            ReasonCode::QuotaExceeded | ReasonCode::ImplementationSpecificError
                if !self.is_failing =>
            {
                self.retry_at.get_or_insert(now + RETRY_DELAY);
                self.requeue(letter);
            }
            _ => self.give_up(now, letter, reason.name()),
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
        !self.is_publishing() && self.store.is_empty()
    }

    /// Returns the memory use of the dead letters that wait for room in the store.
    pub fn unstored_bytes(&self) -> usize {
        self.store.bytes()
    }

    fn is_publishing(&self) -> bool {
        !self.queue.is_empty() || !self.in_flight.is_empty()
    }

    /// Returns when [`DeadLetters::publish`] must be called.
    pub fn deadline(&self, is_local_up: bool) -> Option<Monotonic> {
        let give_up_at = (is_local_up && self.is_publishing()).then_some(self.give_up_at);
        let all = [
            give_up_at,
            self.retry_at,
            self.log.deadline(),
            self.store.deadline(),
        ];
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

    /// Ends the attempt to publish a dead letter.
    fn give_up(&mut self, now: Monotonic, letter: DeadLetter, reason: &str) {
        let event = LogEvent::DeadLetterNotPublished {
            topic: &letter.original_topic,
            reason,
            is_kept: letter.unstored.is_some(),
        };
        self.log.log(now, &event);
        let error = format!("local broker: cannot publish a dead letter: {reason}");
        self.status.set_error(error);
        self.count_dropped_unless_kept(letter.unstored.as_ref());
        self.end_publishing(now, letter);
    }

    /// Counts a skipped message that no subscriber gets as dropped, unless it is stored as a dead letter.
    fn count_dropped_unless_kept(&self, unstored: Option<&Unstored>) {
        if unstored.is_none() {
            self.traffic.count_dropped();
        }
    }

    fn end_publishing(&mut self, now: Monotonic, letter: DeadLetter) {
        self.bytes -= letter.bytes();
        self.store_or_finish(now, letter.origin, letter.unstored);
    }

    fn store_or_finish(&mut self, now: Monotonic, origin: MessageOrigin, letter: Option<Unstored>) {
        match letter {
            Some(letter) => self.store.push(now, letter),
            None => self.finished.push(origin),
        }
    }
}

/// Creates a dead letter for the dead-letter topic. It is not retained and doesn't expire.
fn encode(topic: &str, name: &str, skipped: Skipped<'_>, reason: &str) -> Message {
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
    let mut properties = skipped.dead_letter_properties();
    for property in metadata.chain(added) {
        // Fails only for an invalid topic of a message that a plugin has added. The reason then says so.
        let _ = properties.push(property);
    }
    let parts = MessageParts {
        qos: Qos::AtLeastOnce,
        topic,
        forwarded: properties.as_properties().as_bytes(),
        payload: skipped.payload,
        ..MessageParts::default()
    };
    Message::new(parts, &mut Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::mapper::TransitMessage;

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
