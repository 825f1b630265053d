//! Results of earlier trials by topic. They are only in memory, so a restarted bridge collects them again.
//!
//! While a topic counts as forbidden, one closed connection is enough to skip a message on it, and its QoS 0 messages
//! are skipped without being sent.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;
use std::time::Duration;

use dunlin_session::Message;
use dunlin_time::Monotonic;
use foldhash::fast::RandomState;

use super::skip_limit::TopicState;

/// Maximum number of entries in each collection of a [`TopicHistory`]. A full collection is cleared.
const MAX_TOPICS: usize = 16_384;
/// Number of messages in a row that must be rejected before their topic counts as forbidden.
const REJECTIONS_UNTIL_FORBIDDEN: u32 = 3;
/// Time after the last rejected message for which a topic counts as forbidden.
const FORBIDDEN_DURATION: Duration = Duration::from_secs(60);

/// Topics on which the remote broker has rejected or accepted messages that were sent alone.
#[derive(Default)]
pub(super) struct TopicHistory {
    /// Rejections on each topic since the broker last accepted a message on it, keyed by the hash of the topic.
    rejected: HashMap<u64, Rejections, RandomState>,
    /// One hash for each kind of message that the broker has accepted. A hash covers the combination of topic, RETAIN
    /// flag and approximate payload size.
    accepted: HashSet<u64, RandomState>,
    /// Hashes of the topics of acknowledged messages, including those that were not sent alone.
    acknowledged: HashSet<u64, RandomState>,
    /// Number of messages that the broker has acknowledged.
    acknowledgements: u64,
    hasher: RandomState,
}

struct Rejections {
    count: u32,
    last: Monotonic,
    /// Number of messages that the broker had acknowledged on all topics when it first rejected a message on this
    /// topic.
    acknowledgements: u64,
}

impl TopicHistory {
    /// Whether the last message on the topic of `message` was rejected.
    pub fn was_rejected(&self, message: &Message) -> bool {
        !self.rejected.is_empty() && self.rejected.contains_key(&self.topic_key(message))
    }

    /// Whether the broker has recently rejected several messages in a row on the topic of `message`.
    pub fn is_topic_repeatedly_rejected(&self, now: Monotonic, message: &Message) -> bool {
        let rejections = self.rejected.get(&self.topic_key(message));
        rejections.is_some_and(|it| {
            it.count >= REJECTIONS_UNTIL_FORBIDDEN && now - it.last < FORBIDDEN_DURATION
        })
    }

    /// Whether the broker has accepted a message with the same topic, RETAIN flag and approximate size as `message`.
    pub fn was_accepted(&self, message: &Message) -> bool {
        self.accepted.contains(&self.similarity_key(message))
    }

    pub fn add_rejected(&mut self, now: Monotonic, message: &Message) {
        if self.rejected.len() >= MAX_TOPICS {
            self.rejected.clear();
        }
        let key = self.topic_key(message);
        let rejections = self.rejected.entry(key).or_insert(Rejections {
            count: 0,
            last: now,
            acknowledgements: self.acknowledgements,
        });
        (rejections.count, rejections.last) = (rejections.count.saturating_add(1), now);
    }

    /// Notes that the broker has accepted a message with QoS 1 or 2 on this topic.
    pub fn add_acknowledged(&mut self, topic: &[u8]) {
        if self.acknowledged.len() >= MAX_TOPICS {
            self.acknowledged.clear();
        }
        let key = self.hasher.hash_one(topic);
        self.acknowledged.insert(key);
        self.rejected.remove(&key);
        self.acknowledgements += 1;
    }

    /// Returns whether the broker has rejected or accepted messages on the topic with this hash.
    pub fn state(&self, key: u64) -> TopicState {
        let rejections = self.rejected.get(&key);
        if rejections.is_some_and(|it| it.acknowledgements < self.acknowledgements) {
            TopicState::Forbidden
        } else if self.acknowledged.contains(&key) {
            TopicState::Accepted
        } else {
            TopicState::Untested
        }
    }

    pub fn add_accepted(&mut self, message: &Message) {
        if self.accepted.len() >= MAX_TOPICS {
            self.accepted.clear();
        }
        self.accepted.insert(self.similarity_key(message));
        self.rejected.remove(&self.topic_key(message));
    }

    pub fn forget_messages_accepted_by_broker(&mut self) {
        self.accepted.clear();
    }

    /// Returns the hash of the topic of a message.
    pub fn topic_key(&self, message: &Message) -> u64 {
        self.hasher.hash_one(message.topic_bytes())
    }

    fn similarity_key(&self, message: &Message) -> u64 {
        let size = (message.payload().len() / 1024).leading_zeros();
        let similar = (message.topic_bytes(), message.retain(), size);
        self.hasher.hash_one(similar)
    }
}
