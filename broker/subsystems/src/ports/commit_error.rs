//! Errors of changes to the managed users and rules.

/// Reason why a change of the managed users and rules has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// Another change came first. Nothing was changed.
    #[error(
        "someone else has changed the users or rules at the same time, so this change was not applied: check whether \
         it is still needed, and try again"
    )]
    Conflict,
    /// Changes are not possible at the moment. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Unavailable(String),
    /// The file of a single broker cannot be written. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Storage(String),
    /// The cluster has not confirmed the change, which may still take effect.
    #[error(
        "a majority of the cluster has not confirmed the change, which may still take effect: check the \
         result when the cluster is available"
    )]
    Unconfirmed,
}
