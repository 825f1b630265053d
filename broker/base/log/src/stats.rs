//! Statistics of a log.

use std::sync::atomic::{AtomicU64, Ordering};

use dunlin_metrics::Histogram;

/// Counters of a log since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStats {
    /// Number of syncs of files and of the directory.
    pub syncs: u64,
    /// Number of commits. A commit covers one batch and the earlier batches whose sync was deferred.
    pub batches: u64,
    /// Number of committed records.
    pub records: u64,
    /// Number of bytes written, including headers.
    pub bytes: u64,
}

#[derive(Default)]
pub(crate) struct Counters {
    syncs: AtomicU64,
    batches: AtomicU64,
    records: AtomicU64,
    bytes: AtomicU64,
    /// Histogram of the durations of commits.
    pub commit_times: Histogram,
}

impl Counters {
    pub fn synced(&self) {
        self.syncs.fetch_add(1, Ordering::Relaxed);
    }

    pub fn wrote(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn committed(&self, records: u32) {
        self.batches.fetch_add(1, Ordering::Relaxed);
        self.records
            .fetch_add(u64::from(records), Ordering::Relaxed);
    }

    pub fn read(&self) -> LogStats {
        LogStats {
            syncs: self.syncs.load(Ordering::Relaxed),
            batches: self.batches.load(Ordering::Relaxed),
            records: self.records.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        }
    }
}
