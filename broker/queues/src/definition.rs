//! Names and settings of queues and streams.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::BuildHasher;
use std::num::{NonZeroU16, NonZeroU32};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{
    DEAD_LETTERS_CLIENT_ID_PREFIX, QUEUE_CLIENT_ID_PREFIX, Retention, STREAM_CLIENT_ID_PREFIX,
    WhenFull,
};
use dunlin_session::{Message, Provenance};
use dunlin_topic::{SubscriptionBuf, tenant};
use foldhash::quality::FixedState;
use serde::{Deserialize, Serialize};

/// All declared queues and streams.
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

/// Kind and valid name of a queue or stream. A queue and a stream may have the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FeedId {
    kind: FeedKind,
    name: Box<str>,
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
        Ok(FeedId { kind, name })
    }

    /// Returns the queue or stream whose messages the session with this client ID keeps.
    pub fn from_client_id(client_id: &str) -> Option<Self> {
        let of_kind =
            |kind: FeedKind| Self::new(kind, client_id.strip_prefix(kind.client_id_prefix())?).ok();
        of_kind(FeedKind::Queue).or_else(|| of_kind(FeedKind::Stream))
    }

    pub fn kind(&self) -> FeedKind {
        self.kind
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the client ID of the internal session that stores the messages of this queue or stream.
    pub fn client_id(&self) -> String {
        format!("{}{}", self.kind.client_id_prefix(), self.name)
    }

    /// Returns the client ID of the session with the dead letters. Streams have none.
    pub fn dead_letters_client_id(&self) -> Option<String> {
        (self.kind == FeedKind::Queue)
            .then(|| format!("{DEAD_LETTERS_CLIENT_ID_PREFIX}{}", self.name))
    }

    /// Returns `$queue/NAME` or `$stream/NAME`. Consumers need the permission to read this topic.
    pub fn topic(&self) -> String {
        format!("${}/{}", self.kind.as_str(), self.name)
    }
}

impl fmt::Display for FeedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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
    pub settings: Settings,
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
        max_bytes: 1 << 30,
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
        }
    }
}

/// Part of a message that is used as its ordering key. Messages with the same key are processed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key {
    Topic,
    /// A level of the topic, counted from 1.
    Level(NonZeroU16),
    /// Client ID of the publisher.
    ClientId,
    /// Value of the first User Property with this name.
    Property(Box<str>),
}

/// Text that is not a [`Key`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected `topic`, `level:N`, `client_id` or `property:NAME` as the ordering key of a queue; `level:1` is the \
     first topic level"
)]
pub struct InvalidKey;

impl Key {
    /// Returns the key of a message, or `None` if the message lacks this part.
    pub fn extract_from_message<'m>(&self, message: &'m Message) -> Option<&'m str> {
        match self {
            Key::Topic => Some(message.topic()),
            Key::Level(level) => message.topic().split('/').nth(usize::from(level.get()) - 1),
            Key::ClientId => Some(Provenance::decode(message.provenance())?.client_id),
            Key::Property(name) => {
                let mut properties = message.properties().user_properties();
                properties.find_map(|(other, value)| (other == &**name).then_some(value))
            }
        }
    }

    /// Returns the hash of a message's key. Equal keys of different tenants have different hashes.
    pub(crate) fn hash_of(&self, message: &Message) -> Option<u64> {
        let key = (
            tenant::of(message.topic()),
            self.extract_from_message(message)?,
        );
        Some(FixedState::default().hash_one(key))
    }
}

impl FromStr for Key {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        match text.split_once(':') {
            None if text == "topic" => Ok(Key::Topic),
            None if text == "client_id" => Ok(Key::ClientId),
            Some(("level", level)) => level.parse().map(Key::Level).map_err(|_| InvalidKey),
            Some(("property", name)) if !name.is_empty() => Ok(Key::Property(name.into())),
            _ => Err(InvalidKey),
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::Topic => f.write_str("topic"),
            Key::Level(level) => write!(f, "level:{level}"),
            Key::ClientId => f.write_str("client_id"),
            Key::Property(name) => write!(f, "property:{name}"),
        }
    }
}
