//! Recognizes retained messages that a bridge has requested again although it is already forwarding them.
//!
//! A bridge requests all retained messages from the local broker when the remote broker has lost its session. Messages
//! that were published with RETAIN while the bridge was connecting then arrive twice: through the subscription, and in
//! response to the request.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;

use dunlin_codec::Publish;
use foldhash::fast::RandomState;

/// Subscription Identifier of the messages that arrive in response to a request for retained messages.
pub(crate) const RETAINED_REQUEST_ID: u32 = 1;

/// Maximum number of remembered topics. Beyond it, a retained message may be forwarded twice.
const MAX_TOPICS: usize = 16_384;

/// Latest message with RETAIN that was accepted for each topic.
#[derive(Default)]
pub(super) struct RecentRetained {
    /// Sequence number of the message and hash of its payload, by the hash of its topic.
    by_topic: HashMap<u64, (u64, u64), RandomState>,
    hasher: RandomState,
}

impl RecentRetained {
    /// Remembers a message with this sequence number that is going to be forwarded.
    pub fn add(&mut self, topic: &str, publish: &Publish<'_>, number: u64) {
        if !publish.retain || is_requested(publish) {
            return;
        }
        if self.by_topic.len() >= MAX_TOPICS {
            self.by_topic.clear();
        }
        let payload = self.hasher.hash_one(publish.payload);
        self.by_topic
            .insert(self.hasher.hash_one(topic), (number, payload));
    }

    /// Returns whether `publish` is a duplicate that must not be forwarded: the local broker sent it because the bridge
    /// has requested all retained messages, but the bridge is already forwarding the same payload on this topic.
    pub fn is_already_being_forwarded(&mut self, topic: &str, publish: &Publish<'_>) -> bool {
        // A message with DUP may have been accepted before, and must then be acknowledged like the original.
        if !publish.retain || publish.dup || !is_requested(publish) {
            return false;
        }
        let latest = self.by_topic.remove(&self.hasher.hash_one(topic));
        latest.is_some_and(|(_, payload)| payload == self.hasher.hash_one(publish.payload))
    }

    /// Forgets the recorded retained messages, except those that are still being forwarded, whose sequence numbers are
    /// `numbers`. The destination may have lost messages that were already delivered, so new copies of those must not
    /// be dropped as duplicates.
    pub fn keep_only(&mut self, numbers: impl Iterator<Item = u64>) {
        let numbers: HashSet<u64, RandomState> = numbers.collect();
        self.by_topic
            .retain(|_, (number, _)| numbers.contains(number));
    }
}

fn is_requested(publish: &Publish<'_>) -> bool {
    publish.properties.subscription_identifier() == Some(RETAINED_REQUEST_ID)
}
