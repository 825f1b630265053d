//! Message and byte rates over the last ten seconds.

use std::ops::AddAssign;

use dunlin_time::WallTime;

/// Length of a bucket in milliseconds. Rates are averages over the length of two buckets.
const BUCKET_MS: u64 = 5000;

/// Messages and payload bytes per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rate {
    pub messages: f64,
    pub bytes: f64,
}

impl AddAssign for Rate {
    fn add_assign(&mut self, other: Rate) {
        self.messages += other.messages;
        self.bytes += other.bytes;
    }
}

/// Sliding window of message and byte counts. Needs no timer: old buckets are ignored when the rate is read.
#[derive(Default)]
pub struct RateWindow {
    /// Number of the bucket in `counts[0]`, counted from 1970.
    newest: u64,
    /// Messages and bytes per bucket, newest first.
    counts: [(u64, u64); 3],
}

impl RateWindow {
    /// Counts messages that were published at the time `at`.
    pub fn add(&mut self, at: WallTime, messages: u64, bytes: u64) {
        let bucket = at.0 / BUCKET_MS;
        if bucket > self.newest {
            self.counts = self.counts_at(bucket);
            self.newest = bucket;
        }
        if let Some(counts) = self.counts.get_mut((self.newest - bucket).min(3) as usize) {
            *counts = (
                counts.0.saturating_add(messages),
                counts.1.saturating_add(bytes),
            );
        }
    }

    /// Returns the average rate over the ten seconds before `now`.
    pub fn rate(&self, now: WallTime) -> Rate {
        // The window covers only a part of the oldest bucket.
        let oldest_share = 1.0 - (now.0 % BUCKET_MS) as f64 / BUCKET_MS as f64;
        let seconds = (2 * BUCKET_MS / 1000) as f64;
        let counts = self.counts_at(now.0 / BUCKET_MS);
        let mut rate = Rate::default();
        for ((messages, bytes), share) in counts.into_iter().zip([1.0, 1.0, oldest_share]) {
            rate += Rate {
                messages: messages as f64 * share / seconds,
                bytes: bytes as f64 * share / seconds,
            };
        }
        rate
    }

    /// Returns the counts of `bucket` and of the two buckets before it.
    fn counts_at(&self, bucket: u64) -> [(u64, u64); 3] {
        let shift = bucket.saturating_sub(self.newest).min(3) as usize;
        std::array::from_fn(|age| age.checked_sub(shift).map_or((0, 0), |at| self.counts[at]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_rate_is_measured_and_falls_to_zero() {
        let mut window = RateWindow::default();
        for at in (0..32_000).step_by(100) {
            window.add(WallTime(at), 2, 50);
        }
        // A sample that arrives too late is ignored.
        window.add(WallTime(0), 1000, 1000);
        let rate = window.rate(WallTime(32_000));
        assert_eq!((rate.messages.round(), rate.bytes.round()), (20.0, 500.0));
        assert_eq!(window.rate(WallTime(47_000)), Rate::default());
    }
}
