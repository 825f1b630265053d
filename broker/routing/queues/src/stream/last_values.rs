//! Index of the last message of each topic, which all readers of a stream share.
//!
//! The index grows up to the reader's *end*, which is the end of the stream at the time that reader opens it. A message that
//! a newer one replaces stays in the index while readers with an earlier end may still need it.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::Range;
use std::sync::Arc;

use foldhash::quality::RandomState;
use hashbrown::HashMap;

use crate::memory::{FeedMemory, TallyGuard};

/// Maximum number of topics in the index. For topics that don't fit, a reader gets all messages instead of only the
/// last one.
const MAX_TOPICS: usize = 500_000;

/// Approximate memory for one entry of the index: a topic with its last message, or a superseded message that is kept
/// for an earlier reader.
const ENTRY_BYTES: usize = 56;

/// Value in `LastValues::messages` for a message that has no replacement, because it is still the last one of its topic.
const NO_NEWER_MESSAGE: u64 = u64::MAX;

pub(super) struct LastValues {
    /// Message number up to which the stream is indexed, exclusive.
    pub end: u64,
    /// Value of `end` when `messages` was last updated from `topics`. Below this message number, `messages` contains
    /// the last message of every indexed topic.
    sealed: u64,
    /// Hasher for topics. Its keys are random, so nobody can choose topics with the same hash.
    hasher: RandomState,
    /// Number of the last message by the hash of its topic.
    topics: HashMap<u64, u64, foldhash::fast::RandomState>,
    /// Numbers of the messages that were the last of their topic when some reader subscribed. Each value is the number
    /// of the next message with the same topic, or [`NO_NEWER_MESSAGE`].
    messages: BTreeMap<u64, u64>,
    /// Number of entries in `messages` that a newer message with the same topic has superseded.
    replaced: usize,
    /// Whether some topics are missing in the index, because it has reached its limit.
    is_partial: bool,
    memory: Arc<FeedMemory>,
    charge: TallyGuard,
}

impl LastValues {
    pub fn new(memory: Arc<FeedMemory>) -> Self {
        LastValues {
            end: 0,
            sealed: 0,
            hasher: RandomState::default(),
            topics: HashMap::default(),
            messages: BTreeMap::new(),
            replaced: 0,
            is_partial: false,
            charge: memory.index_bytes.charge(0),
            memory,
        }
    }

    /// Adds the next message of the stream.
    pub fn add(&mut self, number: u64, topic: &str) {
        let hash = self.hasher.hash_one(topic);
        if let Some(last) = self.topics.get_mut(&hash) {
            let previous = std::mem::replace(last, number);
            if previous >= self.sealed {
                return;
            }
            if self.memory.has_room_for_index(ENTRY_BYTES) {
                self.messages.insert(previous, number);
                self.replaced += 1;
            } else {
                // There is no memory to keep the superseded message `previous`. Readers that haven't read it yet skip
                // it, and get the topic's newer message `number` later.
                self.messages.remove(&previous);
            }
        } else if self.topics.len() < MAX_TOPICS && self.memory.has_room_for_index(ENTRY_BYTES) {
            self.topics.insert(hash, number);
        } else {
            self.is_partial = true;
        }
        self.update_memory_accounting();
    }

    /// Copies each topic's last message number into the sorted map that readers use. Call it after adding all messages
    /// up to [`LastValues::end`].
    pub fn make_indexed_messages_readable(&mut self) {
        if self.sealed < self.end {
            let new = self
                .topics
                .values()
                .filter(|number| **number >= self.sealed);
            self.messages
                .extend(new.map(|number| (*number, NO_NEWER_MESSAGE)));
            self.sealed = self.end;
        }
    }

    /// Forgets the replaced messages, because no reader needs them.
    pub fn forget_superseded_messages(&mut self) {
        if self.replaced > 0 {
            self.messages
                .retain(|_, replacement| *replacement == NO_NEWER_MESSAGE);
            self.replaced = 0;
            self.update_memory_accounting();
        }
    }

    /// Shortens a range of message numbers, so that it starts at the first message that is the last of its topic.
    /// `range.end` must be the end of the stream at the time when the reader subscribed.
    pub fn skip_to_first_last_value(&self, range: Range<u64>) -> Range<u64> {
        if self.is_partial {
            return range;
        }
        let mut candidates = self.messages.range(range.clone());
        let first = candidates.find(|(_, replacement)| **replacement >= range.end);
        first.map_or(range.end, |(number, _)| *number)..range.end
    }

    /// Returns whether the message `number` was the last one of its `topic` when the stream ended at the message number
    /// `end`. Also returns `true` if the topic didn't fit into the index.
    pub fn is_last_of_topic(&self, number: u64, topic: &str, end: u64) -> bool {
        let is_last = self
            .messages
            .get(&number)
            .is_some_and(|replacement| *replacement >= end);
        is_last || self.is_partial && !self.topics.contains_key(&self.hasher.hash_one(topic))
    }

    fn update_memory_accounting(&mut self) {
        self.charge
            .set((self.topics.len() + self.replaced) * ENTRY_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(bytes: usize) -> LastValues {
        LastValues::new(Arc::new(FeedMemory::new(bytes)))
    }

    fn extend(index: &mut LastValues, topics: &str) {
        for topic in topics.split(' ') {
            index.add(index.end, topic);
            index.end += 1;
        }
        index.make_indexed_messages_readable();
    }

    fn read(index: &LastValues, topics: &str) -> Vec<u64> {
        let end = topics.split(' ').count() as u64;
        let numbered = (0..).zip(topics.split(' '));
        let wanted = numbered.filter(|(number, topic)| index.is_last_of_topic(*number, topic, end));
        wanted.map(|(number, _)| number).collect()
    }

    #[test]
    fn each_reader_gets_the_last_values_up_to_its_own_end() {
        let mut index = index(1 << 20);
        extend(&mut index, "a b a");
        extend(&mut index, "b c b");
        assert_eq!(read(&index, "a b a"), [1, 2]);
        assert_eq!(read(&index, "a b a b c b"), [2, 4, 5]);
        assert_eq!(index.skip_to_first_last_value(0..3), 1..3);
        assert_eq!(index.skip_to_first_last_value(3..6), 4..6);

        index.forget_superseded_messages();
        assert_eq!(index.charge.contribution_to_tally(), 3 * ENTRY_BYTES);
    }

    #[test]
    fn a_reader_gets_all_messages_of_topics_that_have_no_room() {
        let mut index = index(ENTRY_BYTES);
        extend(&mut index, "a b a b");
        assert_eq!(read(&index, "a b a b"), [1, 2, 3]);
        assert_eq!(index.skip_to_first_last_value(0..4), 0..4);
    }
}
