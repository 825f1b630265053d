//! Declared queues and streams.

use std::num::{NonZeroU16, NonZeroU32};
use std::time::Duration;

use dunlin_queues::{Definition, FeedId, FeedKind, QueueSettings, Settings};
use dunlin_router::Retention;
use dunlin_topic::SubscriptionBuf;

use super::limits::WhenFull;
use crate::schema::declare::section;
use crate::schema::quantity::ByteSize;

/// Maximum number of topic filters of a queue or stream.
const MAX_TOPICS: usize = 64;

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
        /// Size above which the oldest messages are deleted.
        pub max_bytes: Option<ByteSize> = Some(ByteSize(Settings::DEFAULT_RETENTION.max_bytes as u64)); 1_024..=1_125_899_906_842_624,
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
        let key = self.key.as_deref().map(str::parse).transpose();
        let settings = Settings::Queue(QueueSettings {
            max_age: self.max_age,
            max_bytes: self.max_bytes.map(bytes),
            when_full: self.when_full.into(),
            key: key.map_err(|error| invalid("key", error))?,
            ack_timeout: self.ack_timeout,
            max_deliveries: NonZeroU32::new(self.max_deliveries)
                .ok_or(invalid("max_deliveries", "must be at least 1"))?,
            retry_delay: self.retry_delay,
            max_retry_delay: self.max_retry_delay,
            max_inflight: NonZeroU16::new(self.max_inflight)
                .ok_or(invalid("max_inflight", "must be at least 1"))?,
        });
        build_feed_definition(FeedKind::Queue, &self.name, &self.topics, settings)
    }
}

impl StreamConfig {
    /// Converts this configuration section to the definition of a stream.
    ///
    /// # Errors
    /// The name or a topic filter is invalid.
    pub fn definition(&self) -> Result<Definition, InvalidFeed> {
        let settings = Settings::Stream(Retention {
            max_age: self.max_age.unwrap_or(Duration::MAX),
            max_bytes: self.max_bytes.map_or(usize::MAX, bytes),
        });
        build_feed_definition(FeedKind::Stream, &self.name, &self.topics, settings)
    }
}

fn build_feed_definition(
    kind: FeedKind,
    name: &str,
    topics: &[String],
    settings: Settings,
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
    })
}

fn bytes(size: ByteSize) -> usize {
    usize::try_from(size.0).unwrap_or(usize::MAX)
}

fn invalid(key: &str, problem: impl ToString) -> InvalidFeed {
    InvalidFeed {
        key: key.into(),
        problem: problem.to_string(),
    }
}
