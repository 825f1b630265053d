//! Rate limits for the messages and bytes of a client, and for the time that plugins run for it.

use std::num::NonZeroU32;
use std::time::Duration;

use dunlin_time::Monotonic;

use crate::rate::recent::{InputBuckets, RateKey, RecentRates};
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
    /// Whether the broker has assigned the client ID, so that the client's next connection has another one.
    has_assigned_id: bool,
    /// Whether the client's DISCONNECT has arrived.
    has_disconnect: bool,
    /// Whether the closing connection has dropped a packet. Later packets must not overtake its retransmission.
    is_dropping: bool,
}

impl RateLimits {
    /// Returns whether no rate limit applies to the client.
    #[inline]
    pub fn is_unlimited(&self) -> bool {
        self.0.is_none()
    }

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

    /// Continues with the buckets of the client's previous connection, as far as the limits are still the same.
    pub fn resume(&mut self, recent: &RecentRates, key: RateKey<'_>) {
        let Some(buckets) = &mut self.0 else { return };
        buckets.has_assigned_id = matches!(key, RateKey::Assigned { .. });
        let previous = recent.take(key).unwrap_or_default();
        let current = [&mut buckets.messages, &mut buckets.bytes];
        for (bucket, previous) in current.into_iter().zip(previous) {
            if bucket.as_ref().map(TokenBucket::limit) == previous.as_ref().map(TokenBucket::limit)
            {
                *bucket = previous;
            }
        }
    }

    /// Returns the buckets for the client's next connection, and whether the broker has assigned its client ID.
    pub fn to_remember(&self) -> Option<(InputBuckets, bool)> {
        let buckets = self.0.as_ref()?;
        Some(([buckets.messages, buckets.bytes], buckets.has_assigned_id))
    }

    /// Adds the tokens for the time that has passed. Call it at the start of each turn.
    #[inline]
    pub fn refill(&mut self, now: Monotonic) {
        let Some(buckets) = &mut self.0 else { return };
        let all = [
            &mut buckets.messages,
            &mut buckets.bytes,
            &mut buckets.plugin_time,
        ];
        all.into_iter().flatten().for_each(|it| it.refill(now));
    }

    /// Returns whether packets with this number of messages and bytes may be handled now. Doesn't charge them.
    #[inline]
    pub fn allow(&mut self, messages: usize, bytes: usize, now: Monotonic) -> bool {
        let buckets = self.0.as_mut();
        buckets.is_none_or(|buckets| buckets.allow(messages, bytes, now))
    }

    #[inline]
    pub fn charge_messages(&mut self, count: usize, now: Monotonic) {
        if let Some(buckets) = &mut self.0
            && let Some(bucket) = &mut buckets.messages
        {
            bucket.take(count as u64, now);
        }
    }

    #[inline]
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

    /// Returns whether tokens are still missing for the packet that [`RateLimits::allow`] has refused.
    pub fn is_waiting(&self) -> bool {
        let input = self.0.iter().flat_map(|it| [&it.messages, &it.bytes]);
        input.flatten().any(TokenBucket::is_waiting)
    }

    /// Returns whether the client must not be read, because it has exceeded a limit with work that can't wait, such as
    /// acknowledgements or plugin calls.
    #[inline]
    pub fn is_in_debt(&self) -> bool {
        self.buckets().any(TokenBucket::is_in_debt)
    }

    /// Returns the next time at which a limit stops blocking the client.
    #[inline]
    pub fn blocked_until(&self) -> Option<Monotonic> {
        self.buckets().filter_map(TokenBucket::blocked_until).min()
    }

    /// Records that the client's DISCONNECT has arrived, if a limit for messages or bytes applies to it.
    pub fn note_disconnect(&mut self) {
        if let Some(buckets) = &mut self.0 {
            buckets.has_disconnect = buckets.messages.is_some() || buckets.bytes.is_some();
        }
    }

    /// Returns whether [`RateLimits::note_disconnect`] has recorded a DISCONNECT.
    pub fn has_disconnect(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.has_disconnect)
    }

    /// Makes [`RateLimits::allow`] refuse all further packets.
    pub fn refuse_all(&mut self) {
        if let Some(buckets) = &mut self.0 {
            buckets.is_dropping = true;
        }
    }

    #[inline]
    fn buckets(&self) -> impl Iterator<Item = &TokenBucket> {
        let all = self.0.iter();
        all.flat_map(|it| [&it.messages, &it.bytes, &it.plugin_time])
            .flatten()
    }
}

impl Buckets {
    #[inline(never)]
    fn allow(&mut self, messages: usize, bytes: usize, now: Monotonic) -> bool {
        let request = |bucket: &mut Option<TokenBucket>, units: usize| {
            let bucket = bucket.as_mut();
            bucket.is_none_or(|bucket| bucket.request(units as u64, now))
        };
        // Both buckets are asked, so that they fill at the same time.
        let has_messages = request(&mut self.messages, messages);
        let has_bytes = request(&mut self.bytes, bytes);
        has_messages && has_bytes && !self.is_dropping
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
        assert!(rates.is_unlimited() && rates.allow(1000, 1000, now));

        rates.update(Some(limit(1)), Some(limit(10)), now);
        assert!(rates.allow(1, 10, now) && !rates.allow(1, 11, now));
        rates.charge_messages(1, now);
        assert!(rates.allow(0, 10, now) && !rates.allow(1, 10, now));
        assert_eq!(rates.blocked_until(), Some(Monotonic(1000)));
        // A reload with the same limits doesn't reset them.
        rates.update(Some(limit(1)), None, now);
        assert!(rates.is_waiting() && !rates.is_in_debt());
        rates.refill(Monotonic(1000));
        assert!(!rates.is_waiting());

        assert!(!rates.charge_plugin_time(Duration::from_millis(20), Monotonic(1000)));
        assert!(rates.is_in_debt());
        assert!(rates.charge_plugin_time(Duration::from_millis(1), Monotonic(1000)));
    }
}
