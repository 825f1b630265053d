//! Decides which batches of another node can share a confirmation with later batches.
//!
//! Each confirmation wakes a worker of the other node. A device that publishes a few times per second doesn't need its
//! PUBACK at once, and is called a sparse publisher. A client that waits for each PUBACK before it publishes again
//! needs the PUBACK at once.

use std::collections::HashSet;

use dunlin_session::SessionId;

/// Maximum mean time between message batches from another node, in microseconds, at which their confirmations are
/// delayed in order to combine them. With longer gaps, a delay would rarely save a confirmation.
const MAX_MEAN_GAP_US: u64 = 2_000;
/// Longest time between two batches in microseconds that counts for the mean, so that the mean adapts quickly.
const MAX_BATCH_GAP_IN_MEAN_US: u64 = 8 * MAX_MEAN_GAP_US;
/// Minimum time in microseconds for which a publisher is remembered.
const PUBLISHER_TRACKING_PERIOD_US: u64 = 100_000;
/// Maximum number of publishers that are remembered per period. Further publishers don't count as sparse.
const MAX_PUBLISHERS: usize = 1_024;

/// Measures the rate of one sequence of message batches from another node, and remembers its recent publishers.
/// Confirmations are only delayed if batches are frequent and each publisher publishes rarely (is sparse).
pub(super) struct ConfirmationDelayHeuristic {
    last_batch_us: u64,
    mean_gap_us: u64,
    period_start_us: u64,
    current: HashSet<SessionId>,
    previous: HashSet<SessionId>,
}

impl Default for ConfirmationDelayHeuristic {
    fn default() -> Self {
        ConfirmationDelayHeuristic {
            last_batch_us: 0,
            mean_gap_us: MAX_BATCH_GAP_IN_MEAN_US,
            period_start_us: 0,
            current: HashSet::new(),
            previous: HashSet::new(),
        }
    }
}

impl ConfirmationDelayHeuristic {
    /// Records the arrival of a message batch that this node must confirm to its sender. Returns whether batches have
    /// recently arrived so often that it pays to delay the confirmation and combine it with the next ones.
    pub fn record_batch_and_check_high_rate(&mut self, now_us: u64) -> bool {
        let gap_us = now_us.saturating_sub(self.last_batch_us);
        self.last_batch_us = now_us;
        self.mean_gap_us = (7 * self.mean_gap_us + gap_us.min(MAX_BATCH_GAP_IN_MEAN_US)) / 8;
        if now_us >= self.period_start_us + PUBLISHER_TRACKING_PERIOD_US {
            self.period_start_us = now_us;
            std::mem::swap(&mut self.current, &mut self.previous);
            self.current.clear();
        }
        self.mean_gap_us <= MAX_MEAN_GAP_US
    }

    /// Records a message of the last batch. Returns whether its publisher is sparse, that is, has not published
    /// recently. The result is `true` at most once in 100 ms for each publisher.
    pub fn record_message_and_check_rare_publisher(&mut self, publisher: SessionId) -> bool {
        self.current.len() < MAX_PUBLISHERS
            && self.current.insert(publisher)
            && !self.previous.contains(&publisher)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of batches whose confirmation may wait. The publishers take turns with one message each.
    fn count_sparse(batches: u64, gap_us: u64, publishers: u64) -> usize {
        let mut lane = ConfirmationDelayHeuristic::default();
        let may_wait = |number: &u64| {
            lane.record_batch_and_check_high_rate(number * gap_us)
                && lane.record_message_and_check_rare_publisher(SessionId::from_u64(
                    number % publishers,
                ))
        };
        (0..batches).filter(may_wait).count()
    }

    #[test]
    fn many_slow_publishers_share_confirmations() {
        assert!(count_sparse(5_000, 1_000, 500) > 4_950);
    }

    #[test]
    fn a_quiet_lane_is_confirmed_at_once() {
        assert_eq!(count_sparse(5_000, 3_000, 500), 0);
    }

    #[test]
    fn a_frequent_publisher_waits_only_once() {
        assert_eq!(count_sparse(5_000, 200, 1), 1);
        assert_eq!(count_sparse(5_000, 1_000, 90), 90);
    }

    #[test]
    fn publishers_that_cannot_be_remembered_do_not_wait() {
        assert_eq!(count_sparse(9_000, 10, 3_000), MAX_PUBLISHERS);
    }
}
