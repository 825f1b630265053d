//! Index of the retained messages by topic.

use std::hash::BuildHasher;

use dunlin_session::{Message, MessageId};
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

/// Number of hash tables. A table that grows reads the topics of all its messages, while the journal is locked.
const TABLES: usize = 256;

/// Retained message of each topic. The index reads the topics from the shared messages, so it has no copies of them.
#[derive(Debug)]
pub struct RetainedIndex {
    /// The ID is kept separately, because [`Message::id`] changes if the same message is recorded again.
    tables: Vec<HashTable<(MessageId, Message)>>,
    hasher: RandomState,
}

impl Default for RetainedIndex {
    fn default() -> Self {
        RetainedIndex {
            tables: vec![HashTable::new(); TABLES],
            hasher: RandomState::default(),
        }
    }
}

impl RetainedIndex {
    /// Returns the number of topics.
    pub fn len(&self) -> usize {
        self.tables.iter().map(HashTable::len).sum()
    }

    /// Returns whether no topic has a retained message.
    pub fn is_empty(&self) -> bool {
        self.tables.iter().all(HashTable::is_empty)
    }

    /// Returns the ID of the retained message of a topic.
    pub fn get(&self, topic: &str) -> Option<MessageId> {
        let topic = topic.as_bytes();
        let hash = self.hasher.hash_one(topic);
        let (id, _) = self.tables[table_of(hash)].find(hash, has_topic(topic))?;
        Some(*id)
    }

    /// Returns all retained messages with their IDs, in random order.
    pub fn iter(&self) -> impl Iterator<Item = (MessageId, &Message)> {
        self.tables
            .iter()
            .flatten()
            .map(|(id, message)| (*id, message))
    }

    /// Returns the IDs of all retained messages, in random order.
    pub fn ids(&self) -> impl Iterator<Item = MessageId> {
        self.iter().map(|(id, _)| id)
    }

    /// Makes a message the retained one of its topic. Returns the ID of the previous one.
    pub(super) fn insert(&mut self, id: MessageId, message: &Message) -> Option<MessageId> {
        let topic = message.topic_bytes();
        let hash = self.hasher.hash_one(topic);
        let rehash = |(_, other): &(MessageId, Message)| self.hasher.hash_one(other.topic_bytes());
        match self.tables[table_of(hash)].entry(hash, has_topic(topic), rehash) {
            Entry::Occupied(mut entry) => {
                let earlier = entry.get().0;
                // A log can contain a message twice. The state keeps the first copy, so the second must not stay here.
                if earlier != id {
                    *entry.get_mut() = (id, message.clone());
                }
                Some(earlier)
            }
            Entry::Vacant(entry) => {
                entry.insert((id, message.clone()));
                None
            }
        }
    }

    /// Removes the retained message of a topic, and returns its ID.
    pub(super) fn remove(&mut self, topic: &str) -> Option<MessageId> {
        let topic = topic.as_bytes();
        let hash = self.hasher.hash_one(topic);
        let table = &mut self.tables[table_of(hash)];
        let entry = table.find_entry(hash, has_topic(topic)).ok()?;
        let ((id, _), _) = entry.remove();
        Some(id)
    }
}

/// Returns the index of the table for a hash. The tables themselves use the lowest and the highest bits.
fn table_of(hash: u64) -> usize {
    (hash >> 32) as usize % TABLES
}

fn has_topic(topic: &[u8]) -> impl Fn(&(MessageId, Message)) -> bool {
    move |(_, message)| message.topic_bytes() == topic
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use dunlin_codec::Qos;
    use dunlin_session::{MessageParts, SessionId};

    use super::*;

    fn message(topic: &str) -> Message {
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtLeastOnce,
            retain: true,
            expires: None,
            topic,
            forwarded: &[],
            provenance: &[],
            payload: b"on",
        };
        Message::new(parts, &mut Vec::new())
    }

    #[test]
    fn index_matches_a_map() {
        let mut index = RetainedIndex::default();
        let mut model = BTreeMap::<String, MessageId>::new();
        for number in 1..1000 {
            let topic = format!("devices/{}", number * 7 % 100);
            let id = MessageId::from_u64(number).unwrap();
            assert_eq!(index.get(&topic), model.get(&topic).copied());
            if number % 3 == 0 {
                assert_eq!(index.remove(&topic), model.remove(&topic));
            } else {
                let earlier = index.insert(id, &message(&topic));
                assert_eq!(earlier, model.insert(topic, id));
            }
            assert_eq!(index.len(), model.len());
        }
        let entries = index.iter();
        let entries = entries.map(|(id, message)| (message.topic().to_owned(), id));
        assert_eq!(BTreeMap::from_iter(entries), model);
    }

    #[test]
    fn only_the_first_copy_of_the_current_message_is_kept() {
        let mut index = RetainedIndex::default();
        let [old, new] = [1, 2].map(|id| MessageId::from_u64(id).unwrap());
        let [first, repeated, newer] = ["a"; 3].map(message);
        index.insert(old, &first);
        assert_eq!(index.insert(old, &repeated), Some(old));
        assert!(!first.is_last_reference() && repeated.is_last_reference());
        index.insert(new, &newer);
        assert!(first.is_last_reference());
        index.remove("a");
        assert!(newer.is_last_reference() && index.is_empty());
    }
}
