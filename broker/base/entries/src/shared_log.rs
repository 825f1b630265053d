//! The log through which the nodes of a cluster agree on their entries.

use std::pin::Pin;

use crate::entries::Entries;

/// Future that stays on the thread that has created it.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Entries with the number of changes that have led to them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versioned {
    /// Number of changes so far.
    pub version: u64,
    /// Values by key.
    pub entries: Entries,
}

/// Reads and changes the entries in the metadata log of a cluster.
pub trait SharedLog: Send + Sync {
    /// Returns the latest entries that this node knows. Their version is 0 if the cluster never had any.
    fn latest(&self) -> Versioned;

    /// Waits until the latest version is not `known`. Returns `false` if the node has stopped.
    fn wait_for_other_version(&self, known: u64) -> LocalFuture<'_, bool>;

    /// Returns whether the cluster has this cluster version or a later one, so that all nodes can read its entries.
    fn has_cluster_version(&self, version: u16) -> bool;

    /// Returns whether a node has sent some parts of a large change, which any other change would discard.
    fn has_unfinished_edit(&self) -> bool {
        false
    }

    /// Checks that the cluster could store a change now.
    ///
    /// # Errors
    /// The cluster is unavailable.
    fn check(&self) -> Result<(), CommitError>;

    /// Makes `next` the version after `base`, if that is still the latest one. Only the differences are sent.
    ///
    /// # Errors
    /// Another change came first, or the cluster is unavailable.
    fn edit<'a>(
        &'a self,
        base: &'a Versioned,
        next: &'a Entries,
    ) -> LocalFuture<'a, Result<(), CommitError>>;

    /// Stores entries with their version in a log that has none yet.
    ///
    /// # Errors
    /// The cluster has entries already, or is unavailable.
    fn import<'a>(&'a self, all: &'a Versioned) -> LocalFuture<'a, Result<(), CommitError>>;
}

/// Reason why a change has failed.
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
