//! Reasons why a backup fails.

use std::error::Error;
use std::io;

/// Reason why a broker or cluster cannot be backed up.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The cluster cannot list its stores or the locations of its sessions.
    #[error(transparent)]
    Cluster(Box<dyn Error + Send + Sync>),
    /// A node has refused to send its store, for this reason.
    #[error("{0}: {1}")]
    Refused(String, String),
    #[error("cannot get the store of {0}: {1}; see the log of that node, and try again")]
    Transfer(String, io::Error),
    #[error(
        "a node has restarted, joined or left during the backup, or a store has failed over; try again"
    )]
    StoresChanged,
    #[error("the backup was aborted, because its client has stopped reading it")]
    Abandoned,
}

impl BackupError {
    pub(super) fn cluster(error: impl Error + Send + Sync + 'static) -> Self {
        BackupError::Cluster(Box::new(error))
    }
}

/// Reason why a process cannot send its store.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    #[error(
        "the broker has store = \"memory\", so it keeps no sessions or messages that a backup could contain; set \
         store = \"disk\""
    )]
    InMemory,
    #[error("the node is not connected to the majority of its cluster; try again when it is ready")]
    NoLease,
    #[error(
        "the backup failed, because the disk is almost full and compaction has removed log files that it still had to \
         copy; the broker's data is not affected: free some space, and try again"
    )]
    Compacted,
    #[error("{0} was found damaged; run `dunlin store scrub`, and try again")]
    Damaged(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}
