//! Use of the disk budget.

/// Disk space that all backlogs use, and the space that they may use, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacklogSpace {
    pub used: u64,
    pub limit: u64,
}

impl BacklogSpace {
    /// Returns the use from which the largest backlog is full. The rest of the budget is for the others.
    pub fn full_at(self) -> u64 {
        self.limit / 20 * 19
    }
}
