//! Rate limits for the messages and bytes of a client, and for the time that plugins run for it.

use std::num::NonZeroU32;
use std::time::Duration;

use dunlin_time::Monotonic;

use crate::rate::{RateLimit, TokenBucket};

/// Microseconds per second that plugins may run for a client before it is throttled. Above twice that time, the
/// connection is closed.
const PLUGIN_TIME_LIMIT: RateLimit = RateLimit {
    per_second: NonZeroU32::new(10_000).expect("it is not zero"),
};

/// Rate limits of one client. Boxed, because most clients have none.
#[derive(Default)]
pub(crate) struct RateLimits(Option<Box<Buckets>>);

#[derive(Default)]
struct Buckets {
    messages: Option<TokenBucket>,
    bytes: Option<TokenBucket>,
    /// Limits the time that plugins run for this client. The unit is microseconds.
    plugin_time: Option<TokenBucket>,
}

impl RateLimits {
    /// Applies the configured rate limits, which a configuration reload may have changed.
    pub fn update(
        &mut self,
        messages: Option<RateLimit>,
        bytes: Option<RateLimit>,
        now: Monotonic,
    ) {
        if self.0.is_none() && messages.is_none() && bytes.is_none() {
            return;
        }
        let buckets = self.0.get_or_insert_default();
        for (bucket, limit) in [
            (&mut buckets.messages, messages),
            (&mut buckets.bytes, bytes),
        ] {
            if bucket.as_ref().map(TokenBucket::limit) != limit {
                *bucket = limit.map(|limit| TokenBucket::new(limit, now));
            }
        }
    }

    #[inline]
    pub fn charge_messages(&mut self, count: usize, now: Monotonic) {
        if let Some(buckets) = &mut self.0
            && let Some(bucket) = &mut buckets.messages
        {
            bucket.take(count as u64, now);
        }
    }

    pub fn charge_bytes(&mut self, count: usize, now: Monotonic) {
        if let Some(buckets) = &mut self.0
            && let Some(bucket) = &mut buckets.bytes
        {
            bucket.take(count as u64, now);
        }
    }

    /// Counts time that plugins have spent on this client. Returns whether they needed more than twice the permitted
    /// time.
    pub fn charge_plugin_time(&mut self, time: Duration, now: Monotonic) -> bool {
        let bucket = &mut self.0.get_or_insert_default().plugin_time;
        let bucket = bucket.get_or_insert_with(|| TokenBucket::new(PLUGIN_TIME_LIMIT, now));
        bucket.take(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), now);
        bucket.is_overdrawn()
    }

    /// Returns whether a rate limit currently prevents reading from the client.
    pub fn is_blocked(&mut self, now: Monotonic) -> bool {
        let Some(buckets) = &mut self.0 else {
            return false;
        };
        let all = [
            &mut buckets.messages,
            &mut buckets.bytes,
            &mut buckets.plugin_time,
        ];
        for bucket in all.into_iter().flatten() {
            bucket.take(0, now);
        }
        self.blocked_until().is_some()
    }

    /// Returns the time from which on the client may be read again, or `None` if it may be read now.
    pub fn blocked_until(&self) -> Option<Monotonic> {
        let buckets = self.0.as_ref()?;
        [&buckets.messages, &buckets.bytes, &buckets.plugin_time]
            .into_iter()
            .flatten()
            .filter_map(TokenBucket::blocked_until)
            .max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_blocks_the_client() {
        let limit = |per_second| RateLimit {
            per_second: NonZeroU32::new(per_second).unwrap(),
        };
        let now = Monotonic(0);
        let mut rates = RateLimits::default();
        rates.update(None, None, now);
        assert!(rates.0.is_none() && !rates.is_blocked(now));

        rates.update(Some(limit(1)), Some(limit(10)), now);
        rates.charge_messages(1, now);
        rates.charge_bytes(10, now);
        assert!(!rates.is_blocked(now));
        rates.charge_messages(1, now);
        assert_eq!(rates.blocked_until(), Some(Monotonic(1000)));
        // A reload with the same limits doesn't reset them.
        rates.update(Some(limit(1)), None, now);
        assert!(rates.is_blocked(now) && !rates.is_blocked(Monotonic(1000)));

        assert!(!rates.charge_plugin_time(Duration::from_millis(20), Monotonic(1000)));
        assert!(rates.is_blocked(Monotonic(1000)));
        assert!(rates.charge_plugin_time(Duration::from_millis(1), Monotonic(1000)));
    }
}
