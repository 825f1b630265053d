//! Names and settings of queues and streams.

use std::collections::BTreeMap;
use std::fmt;
use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{
    BRIDGE_CLIENT_ID_PREFIX, BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX, DEAD_LETTERS_CLIENT_ID_PREFIX,
    Partition, Partitioning, QUEUE_CLIENT_ID_PREFIX, Retention, STREAM_CLIENT_ID_PREFIX, WhenFull,
};
use dunlin_topic::SubscriptionBuf;
use serde::{Deserialize, Serialize};

pub use dunlin_router::{InvalidKey, Key};

/// All declared queues and streams. The IDs name no partitions.
pub type Catalog = BTreeMap<FeedId, Arc<Definition>>;

/// Maximum length of a name, in bytes.
const MAX_NAME_BYTES: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FeedKind {
    Queue,
    Stream,
}

impl FeedKind {
    pub fn as_str(self) -> &'static str {
        match self {
            FeedKind::Queue => "queue",
            FeedKind::Stream => "stream",
        }
    }

    fn client_id_prefix(self) -> &'static str {
        match self {
            FeedKind::Queue => QUEUE_CLIENT_ID_PREFIX,
            FeedKind::Stream => STREAM_CLIENT_ID_PREFIX,
        }
    }
}

/// Kind and valid name of a queue or stream, and possibly one of its partitions.
/// A queue and a stream may have the same name.
///
/// It can also stand for the [dead letters of a remote system](FeedId::of_remote_system).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FeedId {
    kind: FeedKind,
    name: Box<str>,
    /// Left out of replies, because the request names it.
    #[serde(skip)]
    partition: Option<Partition>,
}

/// Text that can't be the name of a queue or stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a name has 1 to {MAX_NAME_BYTES} letters, digits, `_`, `-` or `.`, and doesn't start with `.`"
)]
pub struct InvalidName;

impl FeedId {
    /// # Errors
    /// The name is empty, too long, or has characters that mean something in topic filters or URLs.
    pub fn new(kind: FeedKind, name: &str) -> Result<Self, InvalidName> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
        let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_allowed);
        if !is_valid || name.starts_with('.') {
            return Err(InvalidName);
        }
        let name = name.into();
        Ok(FeedId {
            kind,
            name,
            partition: None,
        })
    }

    /// Returns the ID for the dead letters of a bridge, webhook or connector, or of one of its partitions. It names a
    /// queue that can't be declared, and that has nothing but dead letters.
    pub fn of_remote_system(session_name: &str) -> Self {
        let client_id = format!("{BRIDGE_CLIENT_ID_PREFIX}{session_name}");
        FeedId {
            kind: FeedKind::Queue,
            name: Partition::strip_from(&client_id).into(),
            partition: Partition::from_client_id(&client_id),
        }
    }

    /// Returns whether the ID comes from [`FeedId::of_remote_system`].
    pub fn is_remote_system(&self) -> bool {
        self.name.starts_with(BRIDGE_CLIENT_ID_PREFIX)
    }

    /// Returns the queue, stream or partition whose messages the session with this client ID keeps.
    pub fn from_client_id(client_id: &str) -> Option<Self> {
        if let Some(name) = client_id.strip_prefix(BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX) {
            return Some(Self::of_remote_system(name));
        }
        let partition = Partition::from_client_id(client_id);
        let owner = if partition.is_some() {
            Partition::strip_from(client_id)
        } else {
            client_id
        };
        let of_kind =
            |kind: FeedKind| Self::new(kind, owner.strip_prefix(kind.client_id_prefix())?).ok();
        let whole = of_kind(FeedKind::Queue).or_else(|| of_kind(FeedKind::Stream))?;
        Some(FeedId { partition, ..whole })
    }

    /// Returns the ID of the queue or stream with all its partitions.
    #[must_use]
    pub fn whole(&self) -> Self {
        self.with_partition(None)
    }

    pub(crate) fn with_partition(&self, partition: Option<Partition>) -> Self {
        FeedId {
            kind: self.kind,
            name: self.name.clone(),
            partition,
        }
    }

    pub fn partition(&self) -> Option<&Partition> {
        self.partition.as_ref()
    }

    pub fn partition_index(&self) -> Option<u16> {
        self.partition().map(Partition::index)
    }

    /// Returns the partitioning in which a session has this ID.
    pub fn partitioning(&self) -> &Partitioning {
        self.partition()
            .map_or(&Partitioning::NONE, Partition::partitioning)
    }

    pub fn kind(&self) -> FeedKind {
        self.kind
    }

    pub fn name(&self) -> &str {
        let of_remote_system = self.name.strip_prefix(BRIDGE_CLIENT_ID_PREFIX);
        of_remote_system.unwrap_or(&self.name)
    }

    /// Returns the client ID of the internal session that stores the messages of this queue or stream.
    pub fn client_id(&self) -> String {
        if self.is_remote_system() {
            return self.client_id_with_prefix(DEAD_LETTERS_CLIENT_ID_PREFIX);
        }
        self.client_id_with_prefix(self.kind.client_id_prefix())
    }

    /// Returns the client ID of the session that subscribes to the messages. Only for a remote system does it differ
    /// from [`FeedId::client_id`].
    pub(crate) fn subscriber_client_id(&self) -> String {
        if self.is_remote_system() {
            return self.client_id_with_prefix("");
        }
        self.client_id()
    }

    /// Returns the client ID of the session with the dead letters. Streams have none.
    pub fn dead_letters_client_id(&self) -> Option<String> {
        (self.kind == FeedKind::Queue)
            .then(|| self.client_id_with_prefix(DEAD_LETTERS_CLIENT_ID_PREFIX))
    }

    /// Returns `$queue/NAME` or `$stream/NAME`. Consumers need the permission to read this topic.
    pub fn topic(&self) -> String {
        format!("${}/{}", self.kind.as_str(), self.name)
    }

    fn client_id_with_prefix(&self, prefix: &str) -> String {
        Partition::append_to(&format!("{prefix}{}", self.name), self.partition())
    }
}

impl fmt::Display for FeedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(index) = self.partition_index() {
            write!(f, "partition {index} of ")?;
        }
        if self.is_remote_system() {
            return write!(f, "dead letters of {}", self.name());
        }
        write!(f, "{} {}", self.kind.as_str(), self.name)
    }
}

/// A declared queue or stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// Name and kind, which agrees with `settings`.
    pub id: FeedId,
    /// Topic filters of the messages to store. Shared subscriptions are not allowed here.
    pub topics: Vec<SubscriptionBuf>,
    /// Settings of all partitions together.
    pub settings: Settings,
    pub partitioning: Partitioning,
}

impl Definition {
    /// Returns the IDs of all partitions, or only the own ID if there are none.
    pub fn partitions(&self) -> impl Iterator<Item = FeedId> {
        self.partitioning
            .partitions()
            .map(|partition| self.id.with_partition(partition))
    }

    /// Returns the reasons why the settings probably don't work as intended.
    pub fn warnings(&self) -> Vec<String> {
        self.topic_warnings().chain(self.key_warning()).collect()
    }

    /// Returns a warning for each topic filter that is valid, but looks like a typing error.
    pub fn topic_warnings(&self) -> impl Iterator<Item = String> {
        let topics = self.topics.iter();
        topics.filter_map(|topic| topic_warning(topic.as_str()))
    }

    /// Returns a warning if the key puts all messages into one partition.
    pub fn key_warning(&self) -> Option<String> {
        let key = self
            .partitioning
            .key()
            .filter(|_| self.partitioning.is_partitioned())?;
        let value = key.only_value(self.topics.iter().map(SubscriptionBuf::as_str))?;
        Some(format!(
            "with the key `{key}`, all messages have the key {value:?} and go to one partition; use a key that differs \
             between messages, such as a level with a wildcard"
        ))
    }

    /// Returns the settings of each partition, which has an equal share of `max_bytes`.
    pub fn partition_settings(&self) -> Settings {
        let divide = |bytes| self.partitioning.divide(bytes);
        let mut settings = self.settings.clone();
        match &mut settings {
            Settings::Queue(queue) => queue.max_bytes = queue.max_bytes.map(divide),
            Settings::Stream(retention) => retention.max_bytes = divide(retention.max_bytes),
        }
        settings
    }

    /// Returns the definition with the partitioning that its stored messages have.
    pub(crate) fn with_partitioning(&self, partitioning: Partitioning) -> Self {
        let mut definition = self.clone();
        if let Settings::Queue(queue) = &mut definition.settings
            && partitioning.is_partitioned()
        {
            queue.key = partitioning.key().cloned();
        }
        Definition {
            partitioning,
            ..definition
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settings {
    Queue(QueueSettings),
    Stream(Retention),
}

impl Settings {
    /// Retention of a stream whose definition doesn't set one.
    pub const DEFAULT_RETENTION: Retention = Retention {
        max_age: Duration::from_secs(7 * 24 * 3600),
        max_bytes: usize::MAX,
    };
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueSettings {
    /// Age at which a message is dropped unless a consumer has it.
    pub max_age: Option<Duration>,
    /// Size at which the queue is full. If a full queue refuses messages, its dead letters count towards this size.
    /// Otherwise, they have a separate limit of the same size. With `None`, only the disk budget applies.
    pub max_bytes: Option<usize>,
    pub when_full: WhenFull,
    /// Messages with the same key are processed one after the other.
    pub key: Option<Key>,
    pub ack_timeout: Duration,
    /// Number of failed deliveries that make a message a dead letter.
    pub max_deliveries: NonZeroU32,
    /// Pause before the second delivery. It doubles with each further one.
    pub retry_delay: Duration,
    pub max_retry_delay: Duration,
    /// Maximum number of unacknowledged messages of one consumer.
    pub max_inflight: NonZeroU16,
    /// Whether consumers may subscribe with QoS 0, which deletes each message as soon as it is sent.
    pub allow_qos0: bool,
}

impl Default for QueueSettings {
    fn default() -> Self {
        QueueSettings {
            max_age: None,
            max_bytes: None,
            when_full: WhenFull::Refuse,
            key: None,
            ack_timeout: Duration::from_secs(30),
            max_deliveries: const { NonZeroU32::new(5).unwrap() },
            retry_delay: Duration::from_secs(1),
            max_retry_delay: Duration::from_secs(60),
            max_inflight: const { NonZeroU16::new(64).unwrap() },
            allow_qos0: false,
        }
    }
}

/// Returns a warning if a topic filter looks like a typing error.
pub fn topic_warning(filter: &str) -> Option<String> {
    let problem = if filter.contains(',') {
        "a comma; list each filter separately"
    } else if filter.split('/').any(|level| level.trim() != level) {
        "the same spaces around their levels; remove the spaces"
    } else {
        return None;
    };
    Some(format!(
        "the filter {filter:?} only matches topics with {problem} unless that is intended"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_that_look_like_typing_errors_get_a_warning() {
        for filter in [
            "orders/new ",
            " ",
            "a/b, c/d",
            "a,b",
            "$tenant/acme/ a",
            "a\u{a0}",
        ] {
            assert!(topic_warning(filter).is_some(), "{filter:?}");
        }
        for filter in ["orders/#", "home/living room/+", "a//b/"] {
            assert_eq!(topic_warning(filter), None);
        }
    }

    #[test]
    fn the_dead_letters_of_a_remote_system_never_belong_to_a_queue() {
        for name in ["db", "db:1of2:topic"] {
            let id = FeedId::of_remote_system(name);
            assert_eq!(id.name(), "db");
            assert_eq!(id.client_id(), format!("$dead.$bridge.{name}"));
            assert_eq!(id.subscriber_client_id(), format!("$bridge.{name}"));
            assert_eq!(FeedId::from_client_id(&id.client_id()), Some(id));
        }
        assert!(FeedId::new(FeedKind::Queue, "$bridge.db").is_err());
        assert_eq!(FeedId::from_client_id("$bridge.db"), None);
    }
}
