//! State of the thread that commits.

use std::sync::Arc;

use crate::batch::Batch;
use crate::error::CommitError;
use crate::in_flight::CommitInFlight;
use crate::queue::Urgency;
use crate::writer::Writer;

pub(super) struct Committer {
    pub writer: Writer,
    /// A batch that didn't fit on the disk and has to be written again.
    pub pending_write: Option<Batch>,
    /// The last written batch, until it is synced or deferred.
    pub written: Option<Batch>,
    /// The commit of the synced batches, until the log has seen that they are replicated. No batch is written meanwhile.
    pub in_flight: Option<Arc<CommitInFlight>>,
    pub failed: Option<CommitError>,
}

/// Result of an attempt to commit the next batch.
pub(crate) enum CommitOutcome {
    Nothing,
    /// The batch is committed.
    Written {
        /// Urgency of the records that were queued when the commit ended.
        queued: Option<Urgency>,
    },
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
            in_flight: None,
            failed: None,
        }
    }

    pub fn check(&self) -> Result<(), CommitError> {
        self.failed.clone().map_or(Ok(()), Err)
    }
}
