//! Settings of a log.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// Maximum of [`Options::segment_bytes`]: 1 GiB.
pub const MAX_SEGMENT_BYTES: u64 = 1 << 30;

/// Condition under which an appended record counts as committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// After the record was synced. The record survives a power loss.
    #[default]
    Fsync,
    /// After the record was written to the operating system. The record survives a crash of the process. A power loss
    /// may discard the latest records, usually those of the last 30 seconds.
    Os,
}

/// Stages that an appended record passes until it is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitStage {
    /// Written to the operating system. The record survives a crash of the process.
    Written,
    /// Synced to the disk, if [`Options::durability`] requires it.
    Synced,
    /// Synced if required, and replicated to another machine if there is a [replicator](crate::Replicator).
    Committed,
}

/// Settings of a log. The defaults suit a broker.
#[derive(Clone, Debug)]
pub struct Options {
    /// Condition under which a record counts as committed.
    pub durability: Durability,
    /// Maximum time for which a record with [`Urgency::Soon`](crate::Urgency) waits in a busy log, so that others share
    /// its commit. Default: 3.25 ms.
    pub commit_delay: Duration,
    /// Time after which [`Log::run`](crate::Log::run) syncs written records for which no task waits. Linux usually
    /// writes them back after 30 seconds by itself. Default: 5 minutes.
    pub sync_delay: Duration,
    /// Size at which a new segment is started. A record that is larger gets a segment of its own. Default: 64 MiB,
    /// maximum: [`MAX_SEGMENT_BYTES`]. Space is reclaimed in whole segments, and small segments need more syncs.
    pub segment_bytes: u64,
    /// Number of uncommitted bytes from which [`Log::is_behind`](crate::Log::is_behind) returns `true`. Default: 64
    /// MiB.
    pub buffer_bytes: usize,
    /// Free space below which the log reports that it is low on space. The log keeps writing below this limit, which
    /// leaves room for compaction and for pending records. Default: 256 MiB.
    pub low_space_bytes: u64,
    /// Seed for the tags of new segments. A tag is a secret number that marks the log's own batches, so that the
    /// content of a record is never mistaken for one. Random by default. Tests set it to get reproducible files.
    pub seed: u64,
    /// Whether the log has copies on other machines. Each opening then starts a new segment, and all new segments are
    /// flagged as having a single writer. Copies of such a segment can't diverge, so a repair can trust more of an
    /// outdated copy. Default: `false`.
    pub has_copies: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            durability: Durability::Fsync,
            commit_delay: Duration::from_micros(3_250),
            sync_delay: Duration::from_secs(300),
            segment_bytes: 64 << 20,
            buffer_bytes: 64 << 20,
            low_space_bytes: 256 << 20,
            // A new RandomState has random keys, so this hash is a random number.
            seed: RandomState::new().hash_one(0),
            has_copies: false,
        }
    }
}
