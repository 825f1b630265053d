//! Reasons why a member does not admit a node or issue a certificate.

use std::fmt;

use dunlin_meta::wire::DecodeError;
use dunlin_meta::{Refusal, Versions};

use crate::metadata::handle::ProposeError;

/// Reason why a join token admits no node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenError {
    /// The token is unknown, revoked or expired.
    Invalid,
    /// The token has already admitted the number of nodes that it was created for.
    Used,
}

/// Reason why a member does not admit a node or issue a certificate. The requesting node logs the
/// text, which includes a solution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AdmissionError {
    /// This member does not have the key of the certificate authority.
    NotAVoter,
    /// This version cannot decode the request.
    Unreadable(DecodeError),
    NoLeader,
    Token(TokenError),
    /// The node was already admitted and has started since. Contains its name.
    AlreadyStarted(String),
    /// A member with this name is up, so it cannot be replaced.
    NameInUse(String),
    /// The node does not support the version of the metadata log that the cluster uses.
    Version {
        cluster: u16,
        node: Versions,
    },
    /// Other members used up the join token at each attempt.
    TooManyNodes,
    /// The cluster refused the admission.
    Refused(Refusal),
    /// This member is stopping.
    Stopping,
    /// The certificate could not be created.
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

impl From<TokenError> for AdmissionError {
    fn from(error: TokenError) -> Self {
        AdmissionError::Token(error)
    }
}

impl From<DecodeError> for AdmissionError {
    fn from(error: DecodeError) -> Self {
        AdmissionError::Unreadable(error)
    }
}

impl fmt::Display for AdmissionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AdmissionError::NotAVoter => f.write_str(
                "this node is not a voter and cannot admit nodes: add a voter to cluster.join",
            ),
            AdmissionError::Unreadable(error) => error.fmt(f),
            AdmissionError::NoLeader => {
                f.write_str("the cluster has no leader: start a majority of its voters first")
            }
            AdmissionError::Token(TokenError::Invalid) => Refusal::InvalidToken.fmt(f),
            AdmissionError::Token(TokenError::Used) => {
                f.write_str("this token has been used; make a new one with `dunlin cluster token`")
            }
            AdmissionError::AlreadyStarted(name) => write!(
                f,
                "this data directory belongs to {name}, which is already a member: if the directory was copied, join with \
                 an empty one"
            ),
            AdmissionError::NameInUse(name) => write!(
                f,
                "a node named {name} is already a member: if it has lost its disk, it can be replaced 10 seconds after it \
                 has stopped"
            ),
            AdmissionError::Version { cluster, node } if node.oldest > *cluster => write!(
                f,
                "the cluster uses version {cluster}, and cannot read the data of the new node, which needs version {}: update \
                 all nodes first, or join with an empty data_dir",
                node.oldest
            ),
            AdmissionError::Version {
                cluster,
                node: Versions { oldest, newest },
            } => write!(
                f,
                "the cluster uses version {cluster} of the metadata log, and the new node supports versions {oldest} to \
                 {newest}: install the release that the other nodes have"
            ),
            AdmissionError::TooManyNodes => f.write_str(
                "too many nodes are joining with this token at the same time: try again",
            ),
            AdmissionError::Refused(refusal) => refusal.fmt(f),
            AdmissionError::Stopping => f.write_str("this node is stopping: try another node"),
            AdmissionError::Certificate(error) => f.write_str(error),
        }
    }
}

impl std::error::Error for AdmissionError {}
