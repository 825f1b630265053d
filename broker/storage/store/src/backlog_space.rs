//! Use of the disk budget.

/// Disk space that all backlogs use, and the space that they may use, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacklogSpace {
    pub used: u64,
    pub limit: u64,
}

impl BacklogSpace {
    /// Returns the used disk space from which the largest backlog counts as full. The rest of the budget is for the
    /// other backlogs.
    pub fn full_threshold_bytes(self) -> u64 {
        self.limit / 20 * 19
    }
}
