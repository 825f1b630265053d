//! Partitions of declared queues, streams, connectors and webhooks.
//!
//! A partition is a session that subscribes to all topics of its owner, and accepts only its share of the messages. That
//! share depends on nothing but the message and the session's client ID, such as `$queue.jobs:3of18:topic`. So all nodes,
//! both sides of a move and a restore agree on it, whatever their configurations say.
//!
//! Stored sessions take precedence over the configuration. Routes in the cluster's metadata name the partition, so a
//! publisher's node sends each message to one node.

mod key;

use std::cell::Cell;
use std::fmt;

use dunlin_session::{MessageParts, Provenance};

pub use self::key::{InvalidKey, Key};
use crate::sessions::reserved_ids::{
    BRIDGE_CLIENT_ID_PREFIX, QUEUE_CLIENT_ID_PREFIX, STREAM_CLIENT_ID_PREFIX,
};
use crate::subscriptions::strategy::mix;

/// Maximum number of partitions. Each consumer has a link to every partition.
pub const MAX_PARTITIONS: u16 = 64;

/// Text that stands for a missing key in a client ID.
const NO_KEY: &str = "any";

/// Division of messages into partitions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Partitioning {
    count: u16,
    /// Without a key, the serial number of a message chooses its partition.
    key: Option<Key>,
}

/// One of at least two partitions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Partition {
    partitioning: Partitioning,
    index: u16,
}

/// Remembers the partition of one message, so that its key is hashed once for all partitions of an owner.
#[derive(Default)]
pub struct PartitionCache<'p>(Cell<Option<(&'p Partitioning, u16)>>);

impl Partitioning {
    /// Partitioning in which one session has all messages.
    pub const NONE: Self = Partitioning {
        count: 1,
        key: None,
    };

    /// Returns `None` unless `count` is between 1 and [`MAX_PARTITIONS`].
    pub fn new(count: u16, key: Option<Key>) -> Option<Self> {
        match count {
            1 => Some(Self::NONE),
            2..=MAX_PARTITIONS => Some(Partitioning { count, key }),
            _ => None,
        }
    }

    pub fn count(&self) -> u16 {
        self.count
    }

    pub fn key(&self) -> Option<&Key> {
        self.key.as_ref()
    }

    pub fn is_partitioned(&self) -> bool {
        self.count > 1
    }

    /// Returns the partition of each session. The only session of [`Partitioning::NONE`] has none.
    pub fn partitions(&self) -> impl Iterator<Item = Option<Partition>> {
        (0..self.count).map(|index| {
            let partitioning = self.clone();
            self.is_partitioned().then_some(Partition {
                partitioning,
                index,
            })
        })
    }

    /// Returns the part of a limit that applies to each partition. `usize::MAX` stays unlimited.
    pub fn divide(&self, limit: usize) -> usize {
        if limit == usize::MAX {
            return limit;
        }
        limit.div_ceil(self.count.into())
    }

    /// Returns the index of a message's partition. A change to the result would break the order of stored messages.
    fn index_of(&self, message: &MessageParts<'_>) -> u16 {
        let hash = |text: &str| mix(crc32fast::hash(text.as_bytes()).into());
        let number = match &self.key {
            Some(key) => key.extract(message).map(hash),
            None => Provenance::decode(message.provenance).map(|provenance| provenance.serial),
        };
        self.index_of_number(number.unwrap_or_else(|| hash(message.topic)))
    }

    /// Returns the index of the partition for the hash of a key, or for a serial number.
    pub(crate) fn index_of_number(&self, number: u64) -> u16 {
        (number % u64::from(self.count)) as u16
    }
}

impl fmt::Display for Partitioning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.count, &self.key) {
            (1, _) => f.write_str("1 partition"),
            (count, None) => write!(f, "{count} partitions without a key"),
            (count, Some(key)) => write!(f, "{count} partitions with the key `{key}`"),
        }
    }
}

impl Partition {
    /// Returns the partition whose messages the session with this client ID gets.
    pub fn from_client_id(client_id: &str) -> Option<Self> {
        let prefixes = [
            QUEUE_CLIENT_ID_PREFIX,
            STREAM_CLIENT_ID_PREFIX,
            BRIDGE_CLIENT_ID_PREFIX,
        ];
        let name = prefixes
            .iter()
            .find_map(|prefix| client_id.strip_prefix(prefix))?;
        Self::parse(name.split_once(':')?.1)
    }

    /// Parses the text that [`Display`](fmt::Display) writes.
    pub fn parse(text: &str) -> Option<Self> {
        let (numbers, key) = text.split_once(':')?;
        let (index, count) = numbers.split_once("of")?;
        let key = if key == NO_KEY {
            None
        } else {
            Some(key.parse().ok()?)
        };
        let partitioning = Partitioning::new(count.parse().ok()?, key)?;
        let index = index.parse().ok()?;
        let is_valid = partitioning.is_partitioned() && index < partitioning.count;
        is_valid.then_some(Partition {
            partitioning,
            index,
        })
    }

    /// Appends a partition, if there is one, to the name or client ID of its owner.
    pub fn append_to(owner: &str, partition: Option<&Partition>) -> String {
        match partition {
            Some(partition) => format!("{owner}:{partition}"),
            None => owner.into(),
        }
    }

    /// Removes what [`Partition::append_to`] has appended to a name or client ID.
    pub fn strip_from(name: &str) -> &str {
        name.split_once(':').map_or(name, |(owner, _)| owner)
    }

    pub fn index(&self) -> u16 {
        self.index
    }

    pub fn partitioning(&self) -> &Partitioning {
        &self.partitioning
    }

    /// Returns whether a message belongs to this partition.
    pub fn accepts(&self, message: &MessageParts<'_>) -> bool {
        self.partitioning.index_of(message) == self.index
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}of{}:", self.index, self.partitioning.count)?;
        match &self.partitioning.key {
            Some(key) => key.fmt(f),
            None => f.write_str(NO_KEY),
        }
    }
}

impl<'p> PartitionCache<'p> {
    /// Returns the result of [`Partition::accepts`]. All calls must have the same message.
    pub fn accepts(&self, partition: &'p Partition, message: &MessageParts<'_>) -> bool {
        let partitioning = &partition.partitioning;
        let index = match self.0.get() {
            Some((known, index)) if known == partitioning => index,
            _ => partitioning.index_of(message),
        };
        self.0.set(Some((partitioning, index)));
        index == partition.index
    }
}

#[cfg(test)]
mod tests {
    use dunlin_codec::Qos;
    use dunlin_session::SessionId;

    use super::*;

    fn message(topic: &str) -> MessageParts<'_> {
        MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtLeastOnce,
            retain: false,
            expires: None,
            topic,
            forwarded: &[],
            provenance: &[],
            payload: &[],
        }
    }

    #[test]
    fn client_ids_have_the_text_of_cluster_version_5() {
        for (client_id, index, count) in [
            ("$queue.jobs:3of18:topic", 3, 18),
            ("$queue.jobs:0of2:any", 0, 2),
            ("$stream.log:63of64:level:2", 63, 64),
            ("$bridge.db:1of2:property:a:b", 1, 2),
        ] {
            let partition = Partition::from_client_id(client_id).unwrap();
            assert_eq!(
                (partition.index, partition.partitioning.count),
                (index, count)
            );
            let owner = Partition::strip_from(client_id);
            assert_eq!(Partition::append_to(owner, Some(&partition)), client_id);
        }
    }

    #[test]
    fn other_sessions_are_no_partitions() {
        for client_id in [
            "device:0of2:topic",
            "$dead.jobs:0of2:topic",
            "$queue.jobs",
            "$queue.jobs:2of2:topic",
            "$queue.jobs:0of0:topic",
        ] {
            assert_eq!(Partition::from_client_id(client_id), None, "{client_id}");
        }
    }

    #[test]
    fn keys_have_the_partitions_of_cluster_version_5() {
        let partitioning = Partitioning::new(18, Some(Key::Topic)).unwrap();
        let indices =
            ["a", "data/1", "data/2", "data/3"].map(|topic| partitioning.index_of(&message(topic)));
        assert_eq!(indices, [5, 14, 16, 3]);
    }

    #[test]
    fn exactly_one_partition_accepts_a_message_even_without_its_key() {
        let keys = ["topic", "level:2", "level:9", "client_id", "property:x"];
        let all = keys.map(|key| {
            let partitioning = Partitioning::new(5, key.parse().ok()).unwrap();
            Vec::from_iter(partitioning.partitions().flatten())
        });
        for number in 0..100 {
            let topic = format!("data/{number}");
            let cache = PartitionCache::default();
            for partitions in &all {
                let accepting = Vec::from_iter(
                    partitions
                        .iter()
                        .filter(|partition| cache.accepts(partition, &message(&topic))),
                );
                assert!(matches!(accepting[..], [one] if one.accepts(&message(&topic))));
            }
        }
    }
}
