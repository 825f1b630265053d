//! Errors of the log, whose messages contain advice for operators. The remedy for damage depends on the owner of the log.

use std::io;
use std::sync::Arc;

use crate::disk::is_unreadable;
use crate::format::file_name;

/// Reason why a log cannot be opened. Its files are unchanged, except possibly after [`OpenError::Disk`].
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A disk operation failed, for example because the disk is full.
    #[error("{operation}: {error}: {}, then start again", disk_advice(.error))]
    Disk {
        /// Description of the failed operation, with the name of the file.
        operation: String,
        /// Error of the operating system.
        #[source]
        error: io::Error,
    },
    /// Data in a segment file is invalid, and an interrupted write cannot be the cause.
    #[error(
        "{file} is damaged at byte {offset}: {reason}; what was stored there and later may be lost"
    )]
    Damaged {
        /// Name of the damaged file.
        file: String,
        /// Offset of the damaged data in the file, in bytes.
        offset: u64,
        /// Description of the damage.
        reason: String,
    },
    /// A segment file of the log is missing.
    #[error("{file} is missing")]
    Missing {
        /// Name of the missing file.
        file: String,
    },
    /// A segment file was written by a newer version of the program, whose format this version cannot read.
    #[error(
        "{file} has format version {version}, which this program doesn't know: start the newer program that wrote it"
    )]
    Newer {
        /// Name of the file with the newer format.
        file: String,
        /// Format version of the segment.
        version: u32,
    },
    /// The caller of [`Log::open`](crate::Log::open) rejected a record.
    #[error(
        "{file}: cannot read the batch at byte {offset}: {reason}. Its checksum is valid, so a newer version \
         probably wrote it: start that version, or restore the directory from a backup made before the update"
    )]
    Refused {
        /// Name of the file that contains the record.
        file: String,
        /// Offset in the file of the batch that contains the record, in bytes.
        offset: u64,
        /// Reason for which the caller rejected the record.
        reason: Box<dyn std::error::Error + Send + Sync>,
    },
    /// [`Options::segment_bytes`](crate::Options) exceeds [`MAX_SEGMENT_BYTES`](crate::MAX_SEGMENT_BYTES).
    #[error("segments of {0} bytes are too large: choose at most {max}", max = crate::MAX_SEGMENT_BYTES)]
    SegmentBytes(u64),
    /// The caller cannot start a thread that it needs to read the log.
    #[error(
        "cannot start a thread to read the log: {0}: check the limits for threads and memory, then start again"
    )]
    Thread(#[source] io::Error),
}

fn disk_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free some space there",
        io::ErrorKind::PermissionDenied => "make this process's user the owner of the files",
        _ => "check the disk",
    }
}

pub(crate) fn read_error(segment: u64, error: io::Error) -> OpenError {
    let operation = format!("reading {}", file_name(segment));
    OpenError::Disk { operation, error }
}

impl OpenError {
    /// Returns a function for `map_err` that reports an error of the disk during `operation`.
    pub fn during(operation: &str) -> impl Fn(io::Error) -> OpenError + Copy {
        move |error| OpenError::Disk {
            operation: operation.into(),
            error,
        }
    }

    /// Returns whether stored data is invalid, missing or unreadable.
    pub fn is_damage(&self) -> bool {
        match self {
            OpenError::Damaged { .. } | OpenError::Missing { .. } => true,
            OpenError::Disk { error, .. } => is_unreadable(error),
            _ => false,
        }
    }
}

/// Reason why the log cannot commit anything more. After a failed sync, the content of the disk is uncertain, so the
/// process has to end. The next start reads what is on the disk.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{operation}: {error}; nothing more can be acknowledged. Check the disk, then start again")]
pub struct CommitError {
    pub(crate) operation: String,
    #[source]
    pub(crate) error: Arc<io::Error>,
}

impl CommitError {
    pub(crate) fn new(operation: impl Into<String>, error: io::Error) -> Self {
        CommitError {
            operation: operation.into(),
            error: Arc::new(error),
        }
    }

    /// Error of the operating system.
    pub fn io(&self) -> &io::Error {
        &self.error
    }
}
