//! Reasons for refusing entries of the metadata log.

use crate::ids::{Epoch, Generation, NodeId, StoreId};

/// Reason why a proposal or command changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A log entry with the same index, or a batch of the node with the same sequence number, was applied before.
    #[error("the command was already applied")]
    AlreadyApplied,
    /// An earlier batch of the node is missing and must be proposed first.
    #[error("proposal {next} of this node is missing")]
    TooEarly {
        /// Sequence number of the missing batch.
        next: u64,
    },
    /// The proposal or command refers to an epoch that has ended, or that is not the latest one of the node.
    #[error("the epoch has ended, the node's latest epoch is {}", .newest.0)]
    EpochEnded {
        /// The latest epoch of the node.
        newest: Epoch,
    },
    /// No member has this ID.
    #[error("the node is not a member of this cluster")]
    NotAMember,
    /// The node was removed, and its ID cannot be used again.
    #[error(
        "the node was removed from this cluster; with an empty data directory it can join as a new one"
    )]
    Removed,
    /// The cluster was already bootstrapped.
    #[error("the cluster already exists")]
    AlreadyBootstrapped,
    /// The join token is unknown, revoked or expired.
    #[error(
        "the join token is unknown, revoked or expired: make a new one with `dunlin cluster token`"
    )]
    InvalidToken,
    /// A member, or a node that wants to join, does not support the current or the proposed cluster version.
    #[error("node {by} does not support cluster version {version}")]
    UnsupportedVersion {
        /// ID of the node that does not support the version.
        by: NodeId,
        /// The cluster version that the node does not support.
        version: u16,
    },
    /// The command needs a higher cluster version.
    #[error(
        "cluster version {version} does not support this command: install the latest release on all nodes"
    )]
    RequiresNewerVersion {
        /// The current cluster version.
        version: u16,
    },
    /// All IDs for session stores are used up, or the cluster has the maximum number of join tokens, users and rules.
    #[error("the cluster has the maximum number of nodes, join tokens, users or rules")]
    LimitReached,
    /// The number of voters is not 1, 3 or 5.
    #[error("the number of voters must be 1, 3 or 5")]
    InvalidVoterCount,
    /// The session store has another owner, follower or incarnation than required, or doesn't exist.
    #[error("another node owns the session store, or it was removed")]
    NotOwner,
    /// The status of a node doesn't allow the command. For example, the node is down but must be up.
    #[error("the status of the node (up or down) does not allow this command")]
    WrongStatus,
    /// The client already has a persistent session.
    #[error("the client already has a session in store {store}")]
    SessionExists {
        /// Store that has the session.
        store: StoreId,
        /// Generation of the session, which distinguishes it from other sessions of the client.
        generation: Generation,
    },
    /// The client has no persistent session, or another one than the command refers to.
    #[error("the session has already ended")]
    NoSuchSession,
    /// The managed users and access rules were changed after the command was created.
    #[error("users or rules were changed at the same time")]
    AccessChanged,
}
