//! Declared queues and streams.

use std::num::{NonZeroU16, NonZeroU32};
use std::time::Duration;

use dunlin_queues::{Definition, FeedId, FeedKind, QueueSettings, Settings};
use dunlin_router::{Key, MAX_PARTITIONS, Partitioning, Retention};
use dunlin_topic::SubscriptionBuf;

use super::limits::WhenFull;
use crate::schema::declare::section;
use crate::schema::quantity::ByteSize;

/// Maximum number of topic filters of a queue or stream.
const MAX_TOPICS: usize = 64;

/// Maximum length of the name of a User Property that chooses partitions.
const MAX_PROPERTY_BYTES: usize = 128;

section! {
    /// A queue, which keeps messages until one of its workers has acknowledged them. Workers
    /// subscribe to `$queue/NAME`. Declare it in the same way on all nodes of a cluster.
    pub struct QueueConfig {
        /// Name of the queue: letters, digits, `_`, `-` and `.`.
        pub name: String = String::new(),
        /// Topic filters of the messages that the queue stores.
        pub topics: Vec<String> = Vec::new(),
        /// Age at which a waiting message is dropped.
        pub max_age: Option<Duration> = None; 1_000..=315_360_000_000,
        /// Size at which the queue is full. Without it, only `limits.disk` applies.
        pub max_bytes: Option<ByteSize> = None; 1_024..=1_125_899_906_842_624,
        /// What happens when the queue is full.
        pub when_full: WhenFull = WhenFull::Refuse,
        /// Messages with the same key are processed one after the other: `"topic"`, `"level:N"` for
        /// the Nth level of the topic, `"client_id"` of the publisher, or `"property:NAME"` for a
        /// User Property.
        pub key: Option<String> = None,
        /// Time in which a worker must acknowledge a message. Otherwise it is delivered again. The time
        /// restarts whenever the worker acknowledges an older message.
        pub ack_timeout: Duration = QueueSettings::default().ack_timeout; 50..=86_400_000,
        /// Number of failed deliveries after which a message becomes a dead letter.
        pub max_deliveries: u32 = QueueSettings::default().max_deliveries.get(); 1..=1_000_000,
        /// Pause before the second delivery of a message. It doubles with each further one.
        pub retry_delay: Duration = QueueSettings::default().retry_delay; 0..=86_400_000,
        /// Longest pause between two deliveries of a message.
        pub max_retry_delay: Duration = QueueSettings::default().max_retry_delay; 0..=86_400_000,
        /// Maximum number of unacknowledged messages of one worker, including overdue ones. Lower it
        /// if a message takes long, so that messages don't wait in one worker while others are idle.
        pub max_inflight: u16 = QueueSettings::default().max_inflight.get(); 1..=65_535,
        /// Whether workers may subscribe with QoS 0. A message then leaves the queue when it is sent,
        /// even if the worker never processes it. Commands and the API can't set this key.
        pub allow_qos0: bool = false,
        /// Number of partitions, which spread the queue over nodes and threads. `key` chooses the
        /// partition of a message; without it, one on the publisher's node is preferred. Each
        /// gets an equal share of `max_bytes`. Can't be changed later.
        pub partitions: u16 = 1; 1..=64,
    }
}

section! {
    /// A stream, which keeps messages by age and size for any number of readers. Readers subscribe
    /// to `$stream/NAME`. Declare it in the same way on all nodes of a cluster.
    pub struct StreamConfig {
        /// Name of the stream: letters, digits, `_`, `-` and `.`.
        pub name: String = String::new(),
        /// Topic filters of the messages that the stream keeps.
        pub topics: Vec<String> = Vec::new(),
        /// Age at which a message is deleted.
        pub max_age: Option<Duration> = Some(Settings::DEFAULT_RETENTION.max_age); 1_000..=315_360_000_000,
        /// Size above which the oldest messages are deleted. Without it, the stream refuses new
        /// messages when `limits.disk` is used up.
        pub max_bytes: Option<ByteSize> = None; 1_024..=1_125_899_906_842_624,
        /// Number of partitions, which spread the stream over nodes and threads. Each has its own
        /// offsets and an equal share of `max_bytes`. Can't be changed later.
        pub partitions: u16 = 1; 1..=64,
        /// Messages with the same key share a partition and keep their order: `"topic"`, or
        /// `"level:N"` for the Nth level of the topic.
        pub key: String = "topic".into(),
    }
}

/// Invalid value in the declaration of a queue or stream.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{key}`: {problem}")]
pub struct InvalidFeed {
    /// Key within the declaration.
    pub key: String,
    pub problem: String,
}

impl QueueConfig {
    /// Converts this configuration section to the definition of a queue.
    ///
    /// # Errors
    /// The name, a topic filter or the key is invalid.
    pub fn definition(&self) -> Result<Definition, InvalidFeed> {
        let key = self.key.as_deref().map(parse_key).transpose()?;
        let partitioning = partitioning(self.partitions, key.clone())?;
        let settings = Settings::Queue(QueueSettings {
            max_age: self.max_age,
            max_bytes: self.max_bytes.map(bytes),
            when_full: self.when_full.into(),
            key,
            ack_timeout: self.ack_timeout,
            max_deliveries: NonZeroU32::new(self.max_deliveries)
                .ok_or(invalid("max_deliveries", "must be at least 1"))?,
            retry_delay: self.retry_delay,
            max_retry_delay: self.max_retry_delay,
            max_inflight: NonZeroU16::new(self.max_inflight)
                .ok_or(invalid("max_inflight", "must be at least 1"))?,
            allow_qos0: self.allow_qos0,
        });
        build_feed_definition(
            FeedKind::Queue,
            &self.name,
            &self.topics,
            settings,
            partitioning,
        )
    }
}

impl StreamConfig {
    /// Converts this configuration section to the definition of a stream.
    ///
    /// # Errors
    /// The name, a topic filter or the key is invalid.
    pub fn definition(&self) -> Result<Definition, InvalidFeed> {
        let Ok(key @ (Key::Topic | Key::Level(_))) = self.key.parse() else {
            return Err(invalid(
                "key",
                "must be `topic` or `level:N` with N from 1, so that each topic has one last message",
            ));
        };
        let partitioning = partitioning(self.partitions, Some(key))?;
        let settings = Settings::Stream(Retention {
            max_age: self.max_age.unwrap_or(Duration::MAX),
            max_bytes: self.max_bytes.map_or(usize::MAX, bytes),
        });
        build_feed_definition(
            FeedKind::Stream,
            &self.name,
            &self.topics,
            settings,
            partitioning,
        )
    }
}

fn build_feed_definition(
    kind: FeedKind,
    name: &str,
    topics: &[String],
    settings: Settings,
    partitioning: Partitioning,
) -> Result<Definition, InvalidFeed> {
    let id = FeedId::new(kind, name).map_err(|error| invalid("name", error))?;
    if !(1..=MAX_TOPICS).contains(&topics.len()) {
        return Err(invalid(
            "topics",
            format!("needs 1 to {MAX_TOPICS} topic filters, such as \"sensors/#\""),
        ));
    }
    let parse = |(at, text): (usize, &String)| match SubscriptionBuf::new(text.as_str()) {
        Ok(filter) if filter.as_subscription().share.is_none() => Ok(filter),
        Ok(_) => Err(invalid(
            &format!("topics[{at}]"),
            "is a shared subscription; use only its topic filter",
        )),
        Err(error) => Err(invalid(&format!("topics[{at}]"), error)),
    };
    let topics = topics
        .iter()
        .enumerate()
        .map(parse)
        .collect::<Result<_, _>>()?;
    Ok(Definition {
        id,
        topics,
        settings,
        partitioning,
    })
}

pub(crate) fn parse_key(text: &str) -> Result<Key, InvalidFeed> {
    text.parse().map_err(|error| invalid("key", error))
}

pub(crate) fn partitioning(count: u16, key: Option<Key>) -> Result<Partitioning, InvalidFeed> {
    // The name becomes a part of the client IDs of the partitions.
    if let Some(Key::Property(name)) = &key
        && count > 1
        && (name.len() > MAX_PROPERTY_BYTES || name.contains(char::is_control))
    {
        return Err(invalid(
            "key",
            format!(
                "with partitions, the name of the property needs at most {MAX_PROPERTY_BYTES} printable bytes"
            ),
        ));
    }
    Partitioning::new(count, key).ok_or_else(|| {
        invalid(
            "partitions",
            format!("must be between 1 and {MAX_PARTITIONS}"),
        )
    })
}

fn bytes(size: ByteSize) -> usize {
    usize::try_from(size.0).unwrap_or(usize::MAX)
}

pub(crate) fn invalid(key: &str, problem: impl ToString) -> InvalidFeed {
    InvalidFeed {
        key: key.into(),
        problem: problem.to_string(),
    }
}
