//! Tells a stalled disk from one with occasional slow operations.

use std::time::Duration;

use crate::latency::SLOW_OPERATION;

/// Time after the first [`DiskSample::Slow`] at which a disk counts as slow, unless a probe (a small test write) has
/// finished quickly in between.
const SLOW_AFTER: Duration = Duration::from_secs(2);
/// Time without a slow operation after which a stall ends.
const RECOVERY_TIME: Duration = Duration::from_secs(15);

/// Health of a disk: whether it is currently slow or stalled. The default is a healthy disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskState {
    /// Whether the disk has been slow for the last three seconds. Ends with the first fast probe.
    pub is_slow: bool,
    /// Whether the disk has been slow for too long. Ends when it has been fast for 15 seconds.
    pub is_stalled: bool,
}

impl DiskState {
    /// Returns whether the disk is neither slow nor stalled.
    pub fn is_healthy(self) -> bool {
        !self.is_slow && !self.is_stalled
    }
}

/// Behaviour of a disk during one [`StallDetector::INTERVAL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskSample {
    /// An operation that has taken at least [`SLOW_OPERATION`] is running or has ended.
    Slow,
    /// No operation was slow, and a probe (a small test write) has finished quickly.
    Fast,
    /// The speed of the disk is unknown: no operation was slow, but no probe (a small test write) has finished either,
    /// so the disk may just be idle.
    Unknown,
}

/// State machine that derives the [`DiskState`] from samples. It counts samples instead of reading a clock, so time in
/// which the process didn't run is not blamed on the disk.
pub struct StallDetector {
    stalled_after: Duration,
    /// Time since the first slow sample after the last fast one. `None` if there is no such sample.
    slow_for: Option<Duration>,
    /// Time for which the disk has been fast: since the fast sample that followed the last slow one.
    fast_for: Duration,
    state: DiskState,
}

impl StallDetector {
    /// Interval between samples while the detector [needs a probe](Self::needs_probe).
    pub const INTERVAL: Duration = Duration::from_millis(250);

    /// Creates a detector that reports a stall when the disk has been
    /// [slow](DiskState::is_slow) for `tolerance` minus [`SLOW_OPERATION`]. That is the time that an operation must run
    /// before it is noticed as slow.
    pub fn new(tolerance: Duration) -> Self {
        StallDetector {
            stalled_after: SLOW_AFTER + tolerance - SLOW_OPERATION,
            slow_for: None,
            fast_for: Duration::ZERO,
            state: DiskState::default(),
        }
    }

    /// Returns whether the disk must be probed, because the lack of slow operations may only mean that it is idle.
    pub fn needs_probe(&self) -> bool {
        self.slow_for.is_some() || self.state.is_stalled
    }

    /// Adds the next sample, and returns the new state.
    pub fn record(&mut self, sample: DiskSample) -> DiskState {
        match &mut self.slow_for {
            Some(slow_for) => *slow_for += Self::INTERVAL,
            None => self.fast_for += Self::INTERVAL,
        }
        match sample {
            DiskSample::Slow => {
                let slow_for = *self.slow_for.get_or_insert_default();
                self.fast_for = Duration::ZERO;
                self.state.is_slow = slow_for >= SLOW_AFTER;
                self.state.is_stalled |= slow_for >= self.stalled_after;
            }
            DiskSample::Fast => {
                self.slow_for = None;
                self.state.is_slow = false;
                self.state.is_stalled &= self.fast_for < RECOVERY_TIME;
            }
            DiskSample::Unknown => {}
        }
        self.state
    }
}

#[cfg(test)]
mod tests {
    use super::DiskSample::{Fast, Slow, Unknown};
    use super::*;

    /// Returns the state after each sample has been repeated for its number of seconds.
    fn after(periods: &[(DiskSample, u32)]) -> DiskState {
        let mut detector = StallDetector::new(Duration::from_secs(5));
        for (sample, seconds) in periods {
            for _ in 0..4 * seconds {
                detector.record(*sample);
            }
        }
        detector.state
    }

    #[test]
    fn single_slow_syncs_are_no_stall() {
        assert!(after(&[(Slow, 1), (Unknown, 60)]).is_healthy());
        assert!(after(&[(Slow, 5)]).is_slow);
        assert!(after(&[(Slow, 5), (Fast, 1)].repeat(10)).is_healthy());
    }

    #[test]
    fn a_hanging_sync_and_consecutive_slow_ones_are_a_stall() {
        assert!(after(&[(Slow, 7)]).is_stalled);
        assert!(after(&[(Slow, 1), (Unknown, 1)].repeat(4)).is_stalled);
    }

    #[test]
    fn a_stall_ends_after_an_uninterrupted_fast_period() {
        let recovering = after(&[(Slow, 7), (Fast, 14), (Slow, 1), (Fast, 14)]);
        assert!(recovering.is_stalled && !recovering.is_slow);
        assert!(after(&[(Slow, 7), (Unknown, 60), (Fast, 1)]).is_stalled);
        assert!(after(&[(Slow, 7), (Fast, 16)]).is_healthy());
    }
}
