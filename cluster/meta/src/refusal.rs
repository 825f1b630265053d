//! Reasons for refusing entries of the metadata log.

use std::fmt;

use crate::ids::{Epoch, Generation, NodeId, StoreId};

/// Reason why a proposal or command changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A log entry with the same index, or a batch of the node with the same sequence number, was applied before.
    AlreadyApplied,
    /// An earlier batch of the node is missing and must be proposed first.
    TooEarly {
        /// Sequence number of the missing batch.
        next: u64,
    },
    /// The proposal or command refers to an epoch that has ended, or that is not the latest one of the node.
    EpochEnded {
        /// The latest epoch of the node.
        newest: Epoch,
    },
    /// No member has this ID.
    NotAMember,
    /// The node was removed, and its ID cannot be used again.
    Removed,
    /// The cluster was already bootstrapped.
    AlreadyBootstrapped,
    /// The join token is unknown, revoked or expired.
    InvalidToken,
    /// A member, or a node that wants to join, does not support the current or the proposed cluster version.
    UnsupportedVersion {
        /// ID of the node that does not support the version.
        by: NodeId,
        /// The cluster version that the node does not support.
        version: u16,
    },
    /// The command needs a higher cluster version.
    RequiresNewerVersion {
        /// The current cluster version.
        version: u16,
    },
    /// All IDs for session stores are used up, or the cluster has the maximum number of join tokens, users and rules.
    LimitReached,
    /// The number of voters is not 1, 3 or 5.
    InvalidVoterCount,
    /// The session store has another owner, follower or incarnation than required, or doesn't exist.
    NotOwner,
    /// The status of a node doesn't allow the command. For example, the node is down but must be up.
    WrongStatus,
    /// The client already has a persistent session.
    SessionExists {
        /// Store that has the session.
        store: StoreId,
        /// Generation of the session, which distinguishes it from other sessions of the client.
        generation: Generation,
    },
    /// The client has no persistent session, or another one than the command refers to.
    NoSuchSession,
    /// The managed users and access rules were changed after the command was created.
    AccessChanged,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::AlreadyApplied => f.write_str("the command was already applied"),
            Refusal::TooEarly { next } => write!(f, "proposal {next} of this node is missing"),
            Refusal::EpochEnded { newest } => {
                write!(f, "the epoch has ended, the node's latest epoch is {}", newest.0)
            }
            Refusal::NotAMember => f.write_str("the node is not a member of this cluster"),
            Refusal::Removed => f.write_str(
                "the node was removed from this cluster; with an empty data directory it can join \
                 as a new one",
            ),
            Refusal::AlreadyBootstrapped => f.write_str("the cluster already exists"),
            Refusal::InvalidToken => f.write_str(
                "the join token is unknown, revoked or expired: make a new one with `dunlin cluster token`",
            ),
            Refusal::UnsupportedVersion { by, version } => {
                write!(f, "node {by} does not support cluster version {version}")
            }
            Refusal::RequiresNewerVersion { version } => write!(
                f,
                "cluster version {version} does not support this command: install the latest release on all nodes"
            ),
            Refusal::LimitReached => f.write_str("the cluster has the maximum number of nodes, join tokens, users or rules"),
            Refusal::InvalidVoterCount => f.write_str("the number of voters must be 1, 3 or 5"),
            Refusal::NotOwner => f.write_str("another node owns the session store, or it was removed"),
            Refusal::WrongStatus => f.write_str("the status of the node (up or down) does not allow this command"),
            Refusal::SessionExists { store, .. } => {
                write!(f, "the client already has a session in store {store}")
            }
            Refusal::NoSuchSession => f.write_str("the session has already ended"),
            Refusal::AccessChanged => f.write_str("users or rules were changed at the same time"),
        }
    }
}

impl std::error::Error for Refusal {}
