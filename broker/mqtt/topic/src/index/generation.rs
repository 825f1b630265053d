//! Lock-free invalidation of cached lookup results.
//!
//! Writers change the index first and then increase a change counter (generation). Readers load the counters first and
//! then read the index. A cached result with the current counter values is therefore at least as new as the last
//! completed change.

use crate::sync::{AtomicU64, Ordering};

/// Counter of changes to one part of the subscription index.
#[derive(Default)]
pub(crate) struct Generation(AtomicU64);

impl Generation {
    /// Invalidates cached lookup results. Call it after a change to the index is visible to readers.
    pub(crate) fn advance(&self) {
        // Release ordering: a thread that loads this or a later value of the counter also sees the change to the index.
        self.0.fetch_add(1, Ordering::Release);
    }

    fn current(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }
}

/// Value that was read from several parts of the index, with the change counters of these parts at that time.
pub(crate) struct Stamped<V> {
    /// Sum of the change counters before the value was read. Counters only increase, so equal sums mean that none has
    /// changed.
    stamp: u64,
    value: V,
}

impl<V> Stamped<V> {
    /// Calls `compute` to get a value from the index, and stores the value with the sum that the change counters
    /// `generations` had before the call. There is one counter for each of the three shards that can match a topic.
    pub(crate) fn compute_and_stamp(
        generations: [&Generation; 3],
        compute: impl FnOnce() -> V,
    ) -> Self {
        let stamp = sum(generations);
        Self {
            stamp,
            value: compute(),
        }
    }

    /// Returns whether the value is still up to date. `generations` must be the counters of the parts from which it was
    /// read.
    pub(crate) fn is_current(&self, generations: [&Generation; 3]) -> bool {
        let now = sum(generations);
        debug_assert!(
            self.stamp <= now,
            "the change counters of an index went back, or belong to another index"
        );
        self.stamp == now
    }

    pub(crate) fn value(&self) -> &V {
        &self.value
    }
}

fn sum(generations: [&Generation; 3]) -> u64 {
    generations.into_iter().map(Generation::current).sum()
}
