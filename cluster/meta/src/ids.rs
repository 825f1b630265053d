//! IDs and positions used in the metadata log.

use std::fmt;
use std::num::{NonZeroU16, NonZeroU64};

/// ID of a node, which is a process with its data directory. Derived from random numbers when the node joins or
/// bootstraps a cluster. A removed node's ID cannot be used again. Raft uses the same ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub NonZeroU64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// ID of a session store: one node's log with its persistent sessions, queues and retained messages. Assigned when the
/// store is created, counting from 1, and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoreId(NonZeroU16);

impl StoreId {
    /// Highest number of a session store. It leaves one of 16 bits free, for callers that store a flag with the ID.
    pub const MAX: u16 = 32_767;

    /// Returns the ID for a number from 1 to [`StoreId::MAX`].
    pub const fn new(number: u16) -> Option<Self> {
        match NonZeroU16::new(number) {
            Some(number) if number.get() <= Self::MAX => Some(StoreId(number)),
            _ => None,
        }
    }

    /// Returns the ID as a number.
    pub const fn get(self) -> u16 {
        self.0.get()
    }
}

impl From<StoreId> for NonZeroU16 {
    fn from(store: StoreId) -> Self {
        store.0
    }
}

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Period in which a node is continuously up, identified by the log index of the
/// [`Up`](crate::Proposal::Up) that started it. 0 if the node was never up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

/// Period in which one owner continuously serves a session store, identified by the log index at which it started. The
/// index grows with each start of the owner and each change of owner. Message numbers restart in each incarnation, and
/// the index tells them apart. 0 if the store was never served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u64);

/// Identifies one persistent session of a client by the log index at which the session was created.
/// A client that ends its session and creates another gets a new generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation(pub u64);

/// Client ID as a 128-bit hash, keyed with
/// [`ClusterIdentity::client_id_key`](crate::ClusterIdentity::client_id_key). The key keeps clients
/// from choosing IDs that collide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientHash(pub [u8; 16]);

/// Hash derived from a join token. The log does not contain the token itself. A token that admits several nodes has one
/// hash for each of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenHash(pub [u8; 32]);

/// Seconds since 1970, according to the clock of the proposing node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixTime(pub u64);

/// Permanent identity of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterIdentity {
    /// ID of the cluster: a random number, or derived from `cluster.secret`. Nodes of different clusters refuse
    /// connections from each other.
    pub id: u128,
    /// Key for hashing client IDs, see [`ClientHash`].
    pub client_id_key: [u8; 16],
}
