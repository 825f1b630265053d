//! Error of opening and reading the store.

use std::io;
use std::path::PathBuf;

use dunlin_log::{DirectoryError, OpenError};

/// Reason why the store or a replica cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(
        "{0}. Alternatively, set data_dir to another directory, or disable persistence with store = \"memory\""
    )]
    Directory(DirectoryError),
    /// The store is damaged or too new. The text is the explanation for operators.
    #[error("data_dir {0}: {1}")]
    Open(PathBuf, String),
    #[error(
        "data_dir {0}: cannot repair the damaged store: {1}. Fix this error, for example by freeing disk space, then \
         start the broker again to repeat the repair"
    )]
    Repair(PathBuf, io::Error),
    #[error("cannot complete an interrupted restore: {0}")]
    Staging(dunlin_backup::StagingError),
    #[error("cannot start to read data_dir: {0}")]
    Thread(io::Error),
    #[error("the thread that reads data_dir has crashed; see the log")]
    Crashed,
    #[error(transparent)]
    ReplicaDirectory(DirectoryError),
    #[error("cannot read the replica in {0}: {1}")]
    Replica(PathBuf, OpenError),
    #[error("the node that started this failover instance has exited")]
    ParentExited,
}
