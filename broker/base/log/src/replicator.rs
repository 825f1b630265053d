//! Interface to the replication of a log.

use std::sync::Arc;

use crate::in_flight::CommitInFlight;

/// An offset in one of the segment files of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogOffset {
    /// Segment number.
    pub segment: u64,
    /// Offset in the segment, in bytes.
    pub offset: u64,
}

impl LogOffset {
    /// An offset beyond the end of every log.
    pub const MAX: Self = LogOffset {
        segment: u64::MAX,
        offset: u64::MAX,
    };
}

/// Copies a log to another machine. The log calls all methods from one thread at a time, in the order in which the
/// data is written.
pub trait Replicator: Send + Sync + 'static {
    /// Called after all data of the log up to `end` was written to its files. The data may not be synced yet.
    fn appended(&self, end: LogOffset);

    /// Announces that the log will soon wait for the replica to confirm the data up to `end`. The replica's machine can
    /// then sync that data while this machine does, too. Until this call, the replica only has to write the data. May
    /// be repeated.
    fn request_sync(&self, _end: LogOffset) {}

    /// Asks the replicator to [complete](CommitInFlight::complete) `commit` as soon as [`Replicator::wait_replicated`]
    /// would return `true` for `end`. Must not block. If the commit isn't complete before the next batch, at most
    /// [`Options::commit_delay`](crate::Options::commit_delay) later, the log calls that method and completes it.
    fn complete_when_replicated(&self, _end: LogOffset, _commit: Arc<CommitInFlight>) {}

    /// Returns `true` once everything up to `end` was replicated, or if the log should no longer wait for the replica.
    /// The log commits nothing until then. If it returns `false`, the next [commit](crate::Log::commit) calls it again.
    fn wait_replicated(&self, end: LogOffset) -> bool;
}
