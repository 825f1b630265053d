//! Ordering keys of messages.

use std::fmt;
use std::hash::BuildHasher;
use std::num::NonZeroU16;
use std::str::FromStr;

use dunlin_session::{Message, MessageParts, Provenance};
use dunlin_topic::tenant;
use foldhash::quality::FixedState;

/// Part of a message that is used as its ordering key. Messages with the same key are processed in order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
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
    "expected `topic`, `level:N`, `client_id` or `property:NAME` as the ordering key; `level:1` is the \
     first topic level"
)]
pub struct InvalidKey;

impl Key {
    /// Returns the key of a message, or `None` if the message lacks this part.
    pub(super) fn extract<'m>(&self, message: &MessageParts<'m>) -> Option<&'m str> {
        match self {
            Key::Topic => Some(message.topic),
            Key::Level(level) => message.topic.split('/').nth(usize::from(level.get()) - 1),
            Key::ClientId => Some(Provenance::decode(message.provenance)?.client_id),
            Key::Property(name) => message.user_property(name),
        }
    }

    /// Returns the key of all messages that match `filters`, if it is the same for all of them.
    pub fn only_value<'f>(&self, filters: impl IntoIterator<Item = &'f str>) -> Option<&'f str> {
        let mut values = filters.into_iter().map(|filter| match self {
            Key::Topic => Some(filter),
            Key::Level(level) => filter.split('/').nth(usize::from(level.get()) - 1),
            Key::ClientId | Key::Property(_) => None,
        });
        let first = values.next()?.filter(|value| !value.contains(['+', '#']))?;
        values.all(|value| value == Some(first)).then_some(first)
    }

    /// Returns the hash of a message's key, for use in this process. Equal keys of different tenants have different hashes.
    pub fn hash_of(&self, message: &Message) -> Option<u64> {
        let parts = message.parts();
        let key = (tenant::of(parts.topic), self.extract(&parts)?);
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
