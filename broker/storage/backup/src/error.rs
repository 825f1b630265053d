//! Errors of this crate, whose messages contain advice for operators.

use std::io;
use std::path::PathBuf;

use dunlin_journal::MissingMessage;
use dunlin_log::{DirectoryError, OpenError};

/// Reason why a backup file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("this is not a backup that `dunlin backup` has written")]
    Foreign,
    #[error(
        "the backup has format version {0}, which is too new for this program: use the release that wrote it, or a \
         later one"
    )]
    Newer(u32),
    #[error("the backup is incomplete: it ends after {0} bytes")]
    Truncated(u64),
    #[error("the backup is damaged after byte {offset}: {reason}")]
    Damaged { offset: u64, reason: &'static str },
    /// The broker could not complete the backup, and has ended the file with this reason.
    #[error("the backup has failed: {0}")]
    Aborted(String),
    #[error("cannot read the backup: {0}")]
    Read(io::Error),
    #[error("cannot write the backup: {0}")]
    Write(io::Error),
}

/// Reason why stores cannot be merged.
#[derive(Debug, thiserror::Error)]
pub enum MergeError {
    /// The offsets of a session don't match its messages. Contains the name of the store and the client ID.
    #[error(
        "the store of {0} is damaged: the offsets of session {1} don't match its messages; use another backup"
    )]
    InvalidOffsets(String, String),
    #[error("cannot read the store of {0}: {1}")]
    Read(String, OpenError),
    #[error("the store of {0} is incomplete: {1}")]
    Incomplete(String, MissingMessage),
    #[error("cannot write the new store: {0}")]
    Write(io::Error),
}

/// Reason why the content of a data directory cannot be replaced.
#[derive(Debug, thiserror::Error)]
pub enum StagingError {
    #[error(transparent)]
    Lock(#[from] DirectoryError),
    #[error("cannot write to the data directory {0}: {1}")]
    Write(PathBuf, io::Error),
}
