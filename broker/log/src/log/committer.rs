//! State of the thread that commits.

use crate::batch::Batch;
use crate::error::CommitError;
use crate::writer::Writer;

pub(super) struct Committer {
    pub writer: Writer,
    /// A batch that didn't fit on the disk and has to be written again.
    pub pending_write: Option<Batch>,
    /// The last written batch, until it is committed or deferred.
    pub written: Option<Batch>,
    /// Whether the written batches are synced, but not replicated yet.
    pub awaits_replica: bool,
    pub failed: Option<CommitError>,
}

/// Result of an attempt to commit the next batch.
pub(crate) enum CommitOutcome {
    Nothing,
    Written,
    /// The batch is written, and a later commit syncs it.
    Deferred,
    NoSpace,
}

impl Committer {
    pub fn new(writer: Writer) -> Self {
        Committer {
            writer,
            pending_write: None,
            written: None,
            awaits_replica: false,
            failed: None,
        }
    }

    pub fn check(&self) -> Result<(), CommitError> {
        self.failed.clone().map_or(Ok(()), Err)
    }
}
