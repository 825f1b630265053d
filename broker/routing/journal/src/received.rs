//! Messages that a store has received from one sequence of another node.

/// Consecutive [positions](dunlin_session::MessageNumber::position) whose messages have all arrived. After a gap, the
/// positions before it are forgotten. Their messages could then be delivered again, but none is mistaken for a repeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReceivedRange {
    pub start: u64,
    /// Position after the last one.
    pub end: u64,
}

impl ReceivedRange {
    /// Maximum number of sequences whose ranges are remembered. Each process of another node has up to two for each of
    /// its threads.
    pub const MAX_SEQUENCES: usize = 4096;

    /// Returns the range of one position.
    pub fn of(position: u64) -> Self {
        ReceivedRange {
            start: position,
            end: position.saturating_add(1),
        }
    }

    pub fn contains(self, position: u64) -> bool {
        (self.start..self.end).contains(&position)
    }

    /// Returns the union with `other`, or the later of the two if there is a gap between them.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        if self.end < other.start {
            other
        } else if other.end < self.start {
            self
        } else {
            ReceivedRange {
                start: self.start.min(other.start),
                end: self.end.max(other.end),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_range_has_the_last_run_and_nothing_that_is_missing() {
        // All orders in which five of six positions can arrive, with repeats.
        for mut digits in 0..6_u64.pow(5) {
            let mut range = ReceivedRange::default();
            let mut arrived = BTreeSet::new();
            for _ in 0..5 {
                let position = digits % 6;
                digits /= 6;
                let before = range;
                range = range.with(ReceivedRange::of(position));
                arrived.insert(position);
                assert!((range.start..range.end).all(|position| arrived.contains(&position)));
                assert_eq!(Some(&(range.end - 1)), arrived.last());
                assert!(position > before.end || range.start <= before.start);
            }
        }
    }
}
