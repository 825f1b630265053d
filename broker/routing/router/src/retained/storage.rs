//! Decides which retained messages this node records in its store. Decision 087 explains the design.
//!
//! The publisher's node records a message. Other nodes keep it in memory with the ID of that store. A node that has a
//! record of the topic also records the new message, so that its disk never has an outdated value, and deletes the
//! record once the other store must have synced.
//!
//! Every node records the states of clients, and messages with an expiry, which must age during a downtime. A starting
//! node records the messages that name its own store, which heals a store that was rolled back. A message that several
//! stores have, for example after a restore, stays in them until it is replaced.

use std::num::NonZeroU16;

use dunlin_session::Message;

/// Number of synchronization rounds for which a record stays after another store has got a newer message. A round takes
/// at least a minute, and that store may defer the sync of a QoS 0 message for five.
const RELEASE_ROUNDS: u8 = 8;

/// Retained message or tombstone that nodes exchange.
#[derive(Clone)]
pub struct RetainedCopy {
    pub message: Message,
    /// Session store that keeps the message on disk. `None` stands for the store of the node that has this value.
    pub stored_in: Option<NonZeroU16>,
}

impl From<Message> for RetainedCopy {
    fn from(message: Message) -> Self {
        RetainedCopy {
            message,
            stored_in: None,
        }
    }
}

/// Location of the durable copy of a retained message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Storage {
    /// The store of this node.
    Local,
    /// Another store. This node has the message only in memory.
    Remote(NonZeroU16),
    /// Another store, which may not have synced the message yet. This node was responsible for the topic until
    /// `since_round`, and still records its messages, so that a crash neither loses the topic nor brings back an old value.
    Both { store: NonZeroU16, since_round: u8 },
}

impl Storage {
    /// Returns the location of a message that replaces one at `earlier`.
    pub fn next(earlier: Option<Storage>, stored_in: Option<NonZeroU16>, round: u8) -> Self {
        match (stored_in, earlier) {
            (None, _) => Storage::Local,
            (Some(store), None | Some(Storage::Remote(_))) => Storage::Remote(store),
            (Some(store), Some(Storage::Local)) => Storage::Both {
                store,
                since_round: round,
            },
            (Some(store), Some(Storage::Both { since_round, .. })) => {
                Storage::Both { store, since_round }
            }
        }
    }

    /// Returns whether the store of this node has a record of the message.
    pub fn is_recorded(self) -> bool {
        !matches!(self, Storage::Remote(_))
    }

    pub fn remote_store(self) -> Option<NonZeroU16> {
        match self {
            Storage::Local => None,
            Storage::Remote(store) | Storage::Both { store, .. } => Some(store),
        }
    }

    /// Returns the location without this node's record, if it has one that is no longer needed. Rounds wrap around, which
    /// can only delay the release.
    pub fn released(self, round: u8) -> Option<Self> {
        match self {
            Storage::Both { store, since_round }
                if round.wrapping_sub(since_round) >= RELEASE_ROUNDS =>
            {
                Some(Storage::Remote(store))
            }
            _ => None,
        }
    }
}
