//! Histogram of latencies with bounded memory. Each octave is divided into 128 equal buckets, so a percentile exceeds
//! the recorded value by at most 0.8 %.

use std::time::Duration;

/// Number of buckets per octave, which is a range from a value to its double. Must be a power of two.
const BUCKETS_PER_OCTAVE: u64 = 1 << LOG2_BUCKETS_PER_OCTAVE;
const LOG2_BUCKETS_PER_OCTAVE: u32 = 7;

/// Maximum latency, about 18 minutes. Longer latencies count as this value, which limits the histogram to 34 octaves.
const LONGEST_NS: u64 = (1 << 40) - 1;

/// Histogram of latencies.
#[derive(Debug)]
pub struct Histogram {
    counts: Vec<u64>,
    total: u64,
    longest_ns: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Histogram {
            counts: vec![0; bucket_of(LONGEST_NS) + 1],
            total: 0,
            longest_ns: 0,
        }
    }
}

impl Histogram {
    /// Records a latency in nanoseconds.
    pub fn record(&mut self, latency_ns: u64) {
        let latency_ns = latency_ns.min(LONGEST_NS);
        self.counts[bucket_of(latency_ns)] += 1;
        self.total += 1;
        self.longest_ns = self.longest_ns.max(latency_ns);
    }

    /// Returns whether no latencies were recorded.
    pub fn is_empty(&self) -> bool {
        self.total == 0
    }

    /// Removes all recorded latencies.
    pub fn clear(&mut self) {
        self.counts.fill(0);
        self.total = 0;
        self.longest_ns = 0;
    }

    /// Returns the latency that the fraction `share` (0 to 1) of all recorded latencies doesn't exceed, or `None` if
    /// the histogram is empty.
    pub fn percentile(&self, share: f64) -> Option<Duration> {
        if self.is_empty() {
            return None;
        }
        let rank = ((self.total as f64 * share).ceil() as u64).clamp(1, self.total);
        let mut seen = 0;
        let bucket = self.counts.iter().position(|count| {
            seen += count;
            seen >= rank
        })?;
        Some(Duration::from_nanos(
            max_value_of_bucket(bucket).min(self.longest_ns),
        ))
    }

    /// Returns the longest latency, or `None` if the histogram is empty.
    pub fn longest(&self) -> Option<Duration> {
        (!self.is_empty()).then(|| Duration::from_nanos(self.longest_ns))
    }
}

/// Returns the index of the histogram bucket that contains `value`. The buckets of the first two octaves contain a
/// single value each.
fn bucket_of(value: u64) -> usize {
    let octave = (value | (BUCKETS_PER_OCTAVE - 1)).ilog2() + 1 - LOG2_BUCKETS_PER_OCTAVE;
    let base = u64::from(octave) * BUCKETS_PER_OCTAVE;
    if octave == 0 {
        return value as usize;
    }
    (base + (value >> (octave - 1)) - BUCKETS_PER_OCTAVE) as usize
}

/// Returns the largest value that the histogram bucket with this index contains.
fn max_value_of_bucket(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    if bucket < BUCKETS_PER_OCTAVE {
        return bucket;
    }
    let shift = bucket / BUCKETS_PER_OCTAVE - 1;
    ((bucket % BUCKETS_PER_OCTAVE + BUCKETS_PER_OCTAVE + 1) << shift) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_values_are_exact() {
        for value in 0..2 * BUCKETS_PER_OCTAVE {
            assert_eq!(max_value_of_bucket(bucket_of(value)), value);
        }
    }

    #[test]
    fn buckets_are_contiguous() {
        for bucket in 0..bucket_of(LONGEST_NS) {
            assert_eq!(bucket_of(max_value_of_bucket(bucket)), bucket);
            assert_eq!(bucket_of(max_value_of_bucket(bucket) + 1), bucket + 1);
        }
    }

    #[test]
    fn bucket_width_is_at_most_one_128th() {
        let mut value = 1;
        while value < LONGEST_NS {
            let top = max_value_of_bucket(bucket_of(value));
            assert!(
                top >= value && top - value <= value / BUCKETS_PER_OCTAVE,
                "{value}"
            );
            value = value * 3 / 2 + 1;
        }
    }

    #[test]
    fn percentiles_of_known_sequence() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.percentile(0.5), None);
        (1..=100).for_each(|value| histogram.record(value));
        let percentile = |share| histogram.percentile(share).map(|d| d.as_nanos());
        assert_eq!(percentile(0.0), Some(1));
        assert_eq!(percentile(0.5), Some(50));
        assert_eq!(percentile(0.99), Some(99));
        assert_eq!(percentile(1.0), Some(100));
    }

    #[test]
    fn percentile_never_exceeds_maximum() {
        let mut histogram = Histogram::default();
        histogram.record(1_000_001);
        assert_eq!(histogram.percentile(0.99), histogram.longest());
        histogram.record(u64::MAX);
        assert_eq!(histogram.longest(), Some(Duration::from_nanos(LONGEST_NS)));
        histogram.clear();
        assert_eq!(histogram.longest(), None);
    }
}
