//! Errors of changes to the managed users and rules.

use std::fmt;

/// Reason why a change of the managed users and rules has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitError {
    /// Another change came first. Nothing was changed.
    Conflict,
    /// Changes are not possible at the moment. Nothing was changed.
    Unavailable(String),
    /// The file of a single broker cannot be written. Nothing was changed.
    Storage(String),
    /// The cluster has not confirmed the change, which may still take effect.
    #[cfg_attr(not(feature = "cluster"), allow(dead_code))]
    Unconfirmed,
}

impl fmt::Display for CommitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CommitError::Conflict => f.write_str(
                "another change of users or rules came first, so this one was not applied: check them and try again",
            ),
            CommitError::Unavailable(cause) | CommitError::Storage(cause) => {
                write!(f, "{cause}; nothing was changed")
            }
            CommitError::Unconfirmed => f.write_str(
                "a majority of the cluster has not confirmed the change, which may still take effect: check the \
                 users and rules when the cluster is available",
            ),
        }
    }
}
