//! Routes that stay for some seconds after their last clean session has left, so that a client that reconnects and
//! subscribes again causes no entries in the metadata log.

use std::collections::VecDeque;
use std::mem::take;
use std::time::{Duration, Instant};

/// Minimum time for which a route stays. It is short, because other nodes meanwhile forward messages in vain, and
/// don't tell their publishers that there are no matching subscribers.
pub(super) const DELAY: Duration = Duration::from_secs(5);
/// Minimum interval between batches. The removals of a batch share the entries of the metadata log.
const BATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum memory for delayed removals on this node, which is enough for about 30,000 short filters.
const MAX_BYTES: usize = 4 << 20;
/// Minimum interval between reports of filters for which the queue had no room.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Queue of filters whose routes are removed later.
#[derive(Default)]
pub(super) struct DelayedRemovals {
    /// Filters for the next batch.
    open: Vec<Box<str>>,
    /// Batches of filters with the times at which they are due, oldest first.
    batches: VecDeque<(Instant, Vec<Box<str>>)>,
    /// Estimated memory for all filters, at most [`MAX_BYTES`].
    bytes: usize,
    /// Number of filters for which the queue had no room since the last report.
    refused: u64,
    reported_at: Option<Instant>,
}

impl DelayedRemovals {
    /// Adds a filter. Returns `false` if the queue has no room for it.
    pub fn try_push(&mut self, filter: &str) -> bool {
        let bytes = self.bytes + estimated_bytes(filter);
        if bytes > MAX_BYTES {
            self.refused += 1;
            return false;
        }
        self.bytes = bytes;
        self.open.push(filter.into());
        true
    }

    /// Takes the filters that are due. Call it periodically, because it also starts the delay of new filters.
    pub fn take_due(&mut self, now: Instant) -> Vec<Box<str>> {
        let due_at = now + DELAY;
        let previous = self.batches.back();
        let may_close = previous.is_none_or(|(at, _)| *at + BATCH_INTERVAL <= due_at);
        if may_close && !self.open.is_empty() {
            self.batches.push_back((due_at, take(&mut self.open)));
        }
        let mut due = Vec::new();
        while let Some((_, filters)) = self.batches.pop_front_if(|(at, _)| *at <= now) {
            due.extend(filters);
        }
        for filter in &due {
            self.bytes -= estimated_bytes(filter);
        }
        due
    }

    /// Takes the number of filters for which the queue had no room, if there are any and a report is due.
    pub fn take_refused_count(&mut self, now: Instant) -> Option<u64> {
        let is_due = self
            .reported_at
            .is_none_or(|at| at + REPORT_INTERVAL <= now);
        if self.refused == 0 || !is_due {
            return None;
        }
        self.reported_at = Some(now);
        Some(take(&mut self.refused))
    }

    /// Takes all filters, whether they are due or not.
    pub fn take_all(&mut self) -> Vec<Box<str>> {
        let DelayedRemovals { open, batches, .. } = take(self);
        let older = batches.into_iter().flat_map(|(_, filters)| filters);
        older.chain(open).collect()
    }
}

/// Returns the memory that a filter takes in the queue and in the table of this node's subscriptions.
fn estimated_bytes(filter: &str) -> usize {
    96 + 2 * filter.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    #[test]
    fn filters_are_due_in_one_batch_per_interval() {
        let mut removals = DelayedRemovals::default();
        let start = Instant::now();
        let mut batch_count = 0;
        let mut taken = Vec::new();
        for tick in 0..200 {
            if tick <= 100 {
                assert!(removals.try_push(&tick.to_string()));
            }
            let due = removals.take_due(start + TICK * tick);
            batch_count += usize::from(!due.is_empty());
            for filter in due {
                let pushed: u32 = filter.parse().expect("a number");
                let delay = TICK * (tick - pushed);
                assert!((DELAY..DELAY + BATCH_INTERVAL).contains(&delay));
                taken.push(pushed);
            }
        }
        assert_eq!(taken, Vec::from_iter(0..=100));
        assert_eq!(batch_count, 11);
        assert_eq!(removals.bytes, 0);
    }

    #[test]
    fn the_memory_is_bounded() {
        let mut removals = DelayedRemovals::default();
        let filter = "a".repeat(60_000);
        let count = MAX_BYTES / estimated_bytes(&filter);
        for _ in 0..count {
            assert!(removals.take_due(Instant::now()).is_empty());
            assert!(removals.try_push(&filter));
        }
        assert!(!removals.try_push(&filter));
        assert_eq!(removals.take_all().len(), count);
        assert!(removals.try_push(&filter));
    }

    #[test]
    fn refused_filters_are_reported_once_per_interval() {
        let mut removals = DelayedRemovals::default();
        let filter = "a".repeat(MAX_BYTES);
        let start = Instant::now();
        assert_eq!(removals.take_refused_count(start), None);
        assert!(!removals.try_push(&filter));
        assert_eq!(removals.take_refused_count(start), Some(1));
        for tick in 1..=2 {
            assert!(!removals.try_push(&filter));
            assert_eq!(removals.take_refused_count(start + TICK * tick), None);
        }
        assert_eq!(
            removals.take_refused_count(start + REPORT_INTERVAL),
            Some(2)
        );
    }
}
