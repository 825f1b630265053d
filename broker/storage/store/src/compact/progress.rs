//! State that the compaction keeps between its steps.

use dunlin_log::Position;

/// Progress of the compaction.
#[derive(Default)]
pub(crate) struct Compaction {
    /// Number of the first log segment that is not compacted yet. The live data of all earlier segments has been copied
    /// to the end of the log, so they can be deleted.
    pub cleared_before: u64,
    /// Number of bytes that were written again since segments were last removed.
    pub rewritten_bytes: usize,
    /// Set while the rewritten segments wait for their removal: the position up to which the log must be committed
    /// first, and the files of backlogs that are removed together with the segments.
    pub removal: Option<(Position, Vec<u64>)>,
    /// Segment before which the log is compacted whatever its size, so that unused files of backlogs can be removed.
    pub forced_before: u64,
    /// Number of the last log segment whose live data was measured and found small enough to be copied while a follower
    /// is nearly out of disk space. Cached so that the next compaction step needn't measure the segment again.
    pub fitting_segment: Option<u64>,
}
