//! Rules by which a shared subscription chooses the member that gets a message.

use dunlin_session::{MessageParts, Provenance};

/// Choice of the member of a shared subscription that gets a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShareStrategy {
    /// Members with send quota take turns, on all nodes.
    #[default]
    RoundRobin,
    /// Like `RoundRobin`, but members on other nodes only get the messages that members on the publisher's node can't
    /// take.
    Local,
    /// One member gets all messages on a topic.
    Topic,
    /// One member gets all messages of a publisher.
    ClientId,
}

impl ShareStrategy {
    /// Returns whether messages with the same [key](ShareStrategy::key) stay with one member.
    pub fn is_sticky(self) -> bool {
        matches!(self, ShareStrategy::Topic | ShareStrategy::ClientId)
    }

    /// Returns the hash of a message's topic or publisher, which selects the member. Returns `None` for a round-robin
    /// strategy.
    #[inline]
    pub fn key(self, message: &MessageParts<'_>) -> Option<ShareKey> {
        let text = match self {
            ShareStrategy::RoundRobin | ShareStrategy::Local => return None,
            ShareStrategy::Topic => message.topic,
            ShareStrategy::ClientId => {
                Provenance::decode(message.provenance).map_or("", |provenance| provenance.client_id)
            }
        };
        Some(ShareKey(mix(crc32fast::hash(text.as_bytes()).into())))
    }
}

/// Hash of a topic or client ID. It is the same on all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareKey(u64);

impl ShareKey {
    /// Returns the score of a candidate in rendezvous hashing. The candidate with the highest score gets the key, so a
    /// key only moves if its member leaves, or to a new member.
    pub fn score(self, candidate: u64) -> u64 {
        mix(self.0 ^ mix(candidate))
    }
}

/// Finalizer of SplitMix64: each bit of the input affects all bits of the result.
pub(crate) fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
