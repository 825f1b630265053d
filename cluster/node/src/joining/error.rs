//! Reasons why a member does not admit a node or issue a certificate.

use dunlin_meta::wire::DecodeError;
use dunlin_meta::{Refusal, Versions};

use crate::metadata::handle::ProposeError;

/// Reason why a join token admits no node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TokenError {
    /// The token is unknown, revoked or expired.
    #[error("{}", Refusal::InvalidToken)]
    Invalid,
    /// The token has already admitted the number of nodes that it was created for.
    #[error("this token has been used; make a new one with `dunlin cluster token`")]
    Used,
}

/// Reason why a member does not admit a node or issue a certificate. The requesting node logs the
/// text, which includes a solution.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AdmissionError {
    /// This member cannot issue certificates, because it lacks the key of the certificate authority, which voters hold.
    #[error("this node is not a voter and cannot admit nodes: add a voter to cluster.join")]
    NotAVoter,
    /// This version cannot decode the request.
    #[error(transparent)]
    Unreadable(#[from] DecodeError),
    #[error("the cluster has no leader: start a majority of its voters first")]
    NoLeader,
    /// This member has managed users or rules that are not in the metadata log yet.
    #[error(
        "this node admits others when it has shared its managed users, rules and settings: if that takes long, see its log"
    )]
    ImportingAccess,
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The node was already admitted and has started since. Contains its name.
    #[error(
        "this data directory belongs to {0}, which is already a member: if the directory was copied, join with \
         an empty one"
    )]
    AlreadyStarted(String),
    /// A member with this name is up, so it cannot be replaced.
    #[error(
        "a node named {0} is already a member: if it has lost its disk, it can be replaced once the cluster has \
         marked it as down: start the new node again then. Otherwise, give the new node another name"
    )]
    NameInUse(String),
    /// The member that the node would replace has the only current copy of a store. Contains the name of its owner.
    #[error(
        "the sessions of {0} have no current replica, so an empty node can't take its place: start the node with its \
         old data_dir, or accept the loss of its latest changes with `dunlin cluster promote '{0}'`"
    )]
    OutdatedReplica(String),
    /// The node does not support the version of the metadata log that the cluster uses.
    #[error("{}", describe_versions(*.cluster, .node.oldest, .node.newest))]
    Version { cluster: u16, node: Versions },
    /// Every attempt to admit the node lost a race against another node that joined with the same token.
    #[error("too many nodes are joining with this token at the same time: try again")]
    TooManyNodes,
    /// The cluster refused the admission.
    #[error(transparent)]
    Refused(Refusal),
    /// This member is stopping.
    #[error("this node is stopping: try another node")]
    Stopping,
    /// The certificate could not be created.
    #[error("{0}")]
    Certificate(String),
}

impl From<ProposeError> for AdmissionError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Refused(refusal) => AdmissionError::Refused(refusal),
            ProposeError::Stopping => AdmissionError::Stopping,
        }
    }
}

fn describe_versions(cluster: u16, oldest: u16, newest: u16) -> String {
    if oldest > cluster {
        return format!(
            "the cluster uses version {cluster}, and the new node needs at least version {oldest}: update all nodes first"
        );
    }
    format!(
        "the cluster uses version {cluster} of the metadata log, and the new node supports versions {oldest} to \
         {newest}: install the release that the other nodes have"
    )
}
