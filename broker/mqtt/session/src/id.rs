//! IDs of sessions and stored messages.

use std::fmt;
use std::num::NonZeroU64;

/// Number of low bits of a session ID that contain the session's number.
const SEQUENCE_BITS: u32 = 48;
const SEQUENCE_MAX: u64 = (1 << SEQUENCE_BITS) - 1;

/// ID of a session. The lower 48 bits are the session's number. The upper 16 bits are 0 for sessions on this node. In
/// messages from other cluster nodes, they are 65,535, so that the publisher's ID matches no session on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(u64);

impl SessionId {
    /// Publisher of messages that the server itself publishes, not a client.
    pub const SERVER: SessionId = SessionId(0);

    /// Creates a session ID from its upper 16 bits, which are 0 for sessions on this node, and the session's number,
    /// which is at most 2^48 - 1.
    pub const fn new(store: u16, number: u64) -> Self {
        SessionId((store as u64) << SEQUENCE_BITS | number & SEQUENCE_MAX)
    }

    /// Creates a session ID from an integer returned by [`SessionId::get`].
    pub const fn from_u64(id: u64) -> Self {
        SessionId(id)
    }

    /// Returns the ID as an integer, for storage and as a key.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the session's number: the ID without its upper 16 bits.
    pub const fn number(self) -> u64 {
        self.0 & SEQUENCE_MAX
    }

    /// Returns whether this is the ID of a publisher in a message from another cluster node.
    pub const fn is_on_other_node(self) -> bool {
        self.0 >> SEQUENCE_BITS == u16::MAX as u64
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// ID of a message in the store that contains it. Messages are numbered in the order in which they are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(NonZeroU64);

impl MessageId {
    /// Creates a message ID from an integer returned by [`MessageId::get`]. Returns `None` for 0.
    pub const fn from_u64(id: u64) -> Option<Self> {
        match NonZeroU64::new(id) {
            Some(id) => Some(MessageId(id)),
            None => None,
        }
    }

    /// Returns the ID as an integer, for storage and as a key.
    pub const fn get(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_of_different_stores_have_different_ids() {
        let (one, other) = (SessionId::new(1, 7), SessionId::new(2, 7));
        assert_ne!(one, other);
        assert_eq!((one.number(), other.number()), (7, 7));
        assert_eq!(SessionId::new(0, 7), SessionId::from_u64(7));
    }
}
