//! State that the compaction keeps between its steps.

use dunlin_log::Position;

/// Progress of the compaction.
#[derive(Default)]
pub(crate) struct Compaction {
    /// Segment before which all live data was written again.
    pub cleared_before: u64,
    /// Number of bytes that were written again since segments were last removed.
    pub rewritten_bytes: usize,
    /// Set while the rewritten segments wait for their removal: the position up to which the log must be committed
    /// first, and the files of backlogs that are removed together with the segments.
    pub removal: Option<(Position, Vec<u64>)>,
    /// Segment before which the log is compacted whatever its size, so that unused files of backlogs can be removed.
    pub forced_before: u64,
    /// Last segment whose live data was found to fit on a follower with a full disk. Avoids measuring that data at each
    /// step.
    pub fitting_segment: Option<u64>,
}
