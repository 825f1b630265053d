//! Histograms of durations.

use std::ops::AddAssign;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Number of histogram buckets with an upper bound. The first bucket counts durations up to 50 µs, and each bound is
/// twice the previous one, up to 3.7 hours.
const BUCKETS: usize = 29;

const FIRST_BUCKET_BOUND_US: u64 = 50;

/// Upper bound of the last bucket in milliseconds. Quantiles above it are reported as this value.
pub const MAX_QUANTILE_MS: f64 = (FIRST_BUCKET_BOUND_US << (BUCKETS - 1)) as f64 / 1e3;

/// Histogram of durations with exponential buckets. Threads can read it while it is updated.
#[derive(Debug, Default)]
pub struct Histogram {
    /// Number of durations in each bucket. The last bucket has no upper bound.
    counts: [AtomicU64; BUCKETS + 1],
    sum_us: AtomicU64,
}

/// Counts of a [`Histogram`] at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistogramSnapshot {
    counts: [u64; BUCKETS + 1],
    sum_us: u64,
}

impl Histogram {
    /// Records a duration of `us` microseconds, `times` times. Only one thread may call this, because concurrent
    /// writers lose counts.
    #[inline]
    pub fn record(&self, us: u64, times: u64) {
        let increase =
            |cell: &AtomicU64, by| cell.store(cell.load(Relaxed).wrapping_add(by), Relaxed);
        increase(&self.counts[bucket(us)], times);
        increase(&self.sum_us, us.wrapping_mul(times));
    }

    /// Records a duration. Unlike [`record`](Self::record), several threads may call this at once, but it is slower.
    pub fn record_shared(&self, duration: Duration) {
        let us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.counts[bucket(us)].fetch_add(1, Relaxed);
        self.sum_us.fetch_add(us, Relaxed);
    }

    /// Returns a copy of the current bucket counts.
    pub fn snapshot(&self) -> HistogramSnapshot {
        HistogramSnapshot {
            counts: std::array::from_fn(|index| self.counts[index].load(Relaxed)),
            sum_us: self.sum_us.load(Relaxed),
        }
    }
}

fn bucket(us: u64) -> usize {
    let quotient = us.saturating_sub(1) / FIRST_BUCKET_BOUND_US;
    (quotient.bit_width() as usize).min(BUCKETS)
}

fn bound_us(bucket: usize) -> u64 {
    FIRST_BUCKET_BOUND_US << bucket
}

impl HistogramSnapshot {
    /// Returns the number of recorded durations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the sum of all recorded durations in seconds.
    pub fn sum_seconds(&self) -> f64 {
        self.sum_us as f64 / 1e6
    }

    /// Iterates over the buckets with an upper bound. Returns the upper bound of each in seconds, and the number of
    /// durations up to that bound.
    pub fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        let counts = self.counts[..BUCKETS].iter().enumerate();
        counts.scan(0, |total, (bucket, count)| {
            *total += count;
            Some((bound_us(bucket) as f64 / 1e6, *total))
        })
    }

    /// Returns a snapshot that contains only the durations recorded after the snapshot `earlier`.
    pub fn since(&self, earlier: &HistogramSnapshot) -> HistogramSnapshot {
        let more = |index: usize| self.counts[index].wrapping_sub(earlier.counts[index]);
        HistogramSnapshot {
            counts: std::array::from_fn(more),
            sum_us: self.sum_us.wrapping_sub(earlier.sum_us),
        }
    }

    /// Estimates a quantile in seconds; a `share` of 0.99 gives the 99th percentile. Interpolates linearly within a
    /// bucket. Returns `None` if no durations were recorded.
    pub fn quantile(&self, share: f64) -> Option<f64> {
        let total = self.count();
        let rank = share * total as f64;
        let (mut below, mut from) = (0.0, 0.0);
        for (bound, up_to) in self.buckets() {
            let up_to = up_to as f64;
            if up_to >= rank && up_to > below {
                return Some(from + (bound - from) * (rank - below) / (up_to - below));
            }
            (below, from) = (up_to, bound);
        }
        (total > 0).then_some(from)
    }
}

impl AddAssign<&HistogramSnapshot> for HistogramSnapshot {
    fn add_assign(&mut self, other: &HistogramSnapshot) {
        for (own, other) in self.counts.iter_mut().zip(other.counts) {
            *own += other;
        }
        self.sum_us = self.sum_us.wrapping_add(other.sum_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_in_the_first_bucket_whose_bound_is_not_exceeded() {
        for (us, expected) in [
            (0, 0),
            (50, 0),
            (51, 1),
            (100, 1),
            (101, 2),
            (26_214_400, 19),
            (26_214_401, 20),
            (13_421_772_800, BUCKETS - 1),
            (13_421_772_801, BUCKETS),
            (u64::MAX, BUCKETS),
        ] {
            assert_eq!(bucket(us), expected, "{us}");
        }
    }

    #[test]
    fn quantiles_are_interpolated_within_buckets() {
        let histogram = Histogram::default();
        assert_eq!(histogram.snapshot().quantile(0.5), None);
        histogram.record(40, 90);
        let before = histogram.snapshot();
        histogram.record(300, 9);
        histogram.record_shared(Duration::from_secs(20_000));
        let times = histogram.snapshot();
        assert_eq!(times.count(), 100);
        assert!((times.sum_seconds() - 20_000.006_3).abs() < 1e-9);
        let ms = |times: &HistogramSnapshot, share| {
            times.quantile(share).map(|seconds| seconds * 1000.0)
        };
        assert!(ms(&times, 0.5).is_some_and(|ms| ms > 0.02 && ms < 0.05));
        assert!(ms(&times, 0.95).is_some_and(|ms| ms > 0.2 && ms < 0.4));
        // A quantile above the largest bucket bound is reported as that bound.
        assert_eq!(times.quantile(1.0), Some(13_421.772_8));
        assert!(ms(&times.since(&before), 0.5).is_some_and(|ms| ms > 0.2));
        assert_eq!(times.buckets().last(), Some((13_421.772_8, 99)));
    }
}
