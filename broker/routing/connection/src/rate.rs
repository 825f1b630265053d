//! Rate limits.

pub(crate) mod recent;
pub(crate) mod rules;
pub(crate) mod shared;

use std::num::NonZeroU32;
use std::time::Duration;

use dunlin_time::Monotonic;

/// Maximum average rate, for example of messages. Bursts of up to one second's worth are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// Number of messages, bytes or microseconds per second.
    pub per_second: NonZeroU32,
}

/// Token bucket for a rate limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenBucket {
    limit: RateLimit,
    /// Available tokens, in thousandths. Negative if more was taken than available.
    tokens: i64,
    /// Tokens that the last refused request needs, in thousandths. The bucket fills up to this amount even if it exceeds
    /// one second's worth, so that a large packet passes eventually.
    wanted: i64,
    updated_at: Monotonic,
}

impl TokenBucket {
    pub fn new(limit: RateLimit, now: Monotonic) -> Self {
        TokenBucket {
            limit,
            tokens: capacity(limit),
            wanted: 0,
            updated_at: now,
        }
    }

    pub fn limit(&self) -> RateLimit {
        self.limit
    }

    /// Adds the tokens for the time that has passed.
    pub fn refill(&mut self, now: Monotonic) {
        // Don't let time go backwards: the client's previous connection may have read a later time on another thread.
        let now = now.max(self.updated_at);
        let elapsed = i64::try_from((now - self.updated_at).as_millis()).unwrap_or(i64::MAX);
        let refill = elapsed.saturating_mul(i64::from(self.limit.per_second.get()));
        let maximum = capacity(self.limit).max(self.wanted).max(self.tokens);
        self.updated_at = now;
        self.tokens = self.tokens.saturating_add(refill).min(maximum);
    }

    /// Returns whether the bucket has at least `units` tokens (one per message or byte, for example), without taking
    /// them. If not, remembers the amount, and [`is_waiting`](Self::is_waiting) returns `true` until the bucket has
    /// refilled that far.
    pub fn request(&mut self, units: u64, now: Monotonic) -> bool {
        self.refill(now);
        let is_available = self.tokens >= tokens_to_millitokens(units);
        self.wanted = if is_available {
            0
        } else {
            tokens_to_millitokens(units)
        };
        is_available
    }

    /// Takes one token for each message, byte or microsecond, even if there aren't enough.
    pub fn take(&mut self, units: u64, now: Monotonic) {
        self.refill(now);
        self.tokens = self.tokens.saturating_sub(tokens_to_millitokens(units));
    }

    /// Returns the number of whole tokens as of the last refill.
    pub fn available(&self) -> u64 {
        u64::try_from(self.tokens / 1000).unwrap_or(0)
    }

    /// Returns tokens that were taken but not used.
    pub fn refund(&mut self, units: u64) {
        self.tokens = self
            .tokens
            .saturating_add(tokens_to_millitokens(units))
            .min(capacity(self.limit));
    }

    /// Returns whether the caller must keep waiting, because the bucket has not yet refilled to the amount that the
    /// last [`request`](Self::request) asked for.
    pub fn is_waiting(&self) -> bool {
        self.tokens < self.wanted
    }

    /// Returns whether more tokens were taken than available.
    pub fn is_in_debt(&self) -> bool {
        self.tokens < 0
    }

    /// Returns the time at which the debt is repaid or, without one, at which the last refused request can succeed.
    pub fn blocked_until(&self) -> Option<Monotonic> {
        self.time_when_tokens_reach(if self.is_in_debt() { 0 } else { self.wanted })
    }

    /// Returns the time at which the bucket is full, or `None` if it was full at the last refill.
    pub fn full_at(&self) -> Option<Monotonic> {
        self.time_when_tokens_reach(capacity(self.limit))
    }

    /// Returns this bucket with its last refused [`request`](Self::request) forgotten. Tokens above the bucket's normal
    /// capacity, which were saved up for that request, are discarded.
    pub fn without_pending_token_request(self) -> Self {
        TokenBucket {
            tokens: self.tokens.min(capacity(self.limit)),
            wanted: 0,
            ..self
        }
    }

    fn time_when_tokens_reach(&self, tokens: i64) -> Option<Monotonic> {
        (self.tokens < tokens).then(|| {
            let missing = tokens.abs_diff(self.tokens);
            let wait = missing.div_ceil(u64::from(self.limit.per_second.get()));
            self.updated_at + Duration::from_millis(wait)
        })
    }
}

fn capacity(limit: RateLimit) -> i64 {
    tokens_to_millitokens(limit.per_second.get().into())
}

fn tokens_to_millitokens(units: u64) -> i64 {
    i64::try_from(units).map_or(i64::MAX, |units| units.saturating_mul(1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a full bucket with ten tokens per second.
    pub(super) fn bucket() -> TokenBucket {
        let per_second = NonZeroU32::new(10).unwrap();
        TokenBucket::new(RateLimit { per_second }, Monotonic(0))
    }

    #[test]
    fn a_burst_of_one_second_is_allowed() {
        let mut bucket = bucket();
        bucket.take(10, Monotonic(0));
        assert_eq!(bucket.blocked_until(), None);
        bucket.take(5, Monotonic(0));
        assert_eq!(bucket.blocked_until(), Some(Monotonic(500)));
        bucket.refill(Monotonic(500));
        assert_eq!(bucket.blocked_until(), None);
        assert!(bucket.request(10, Monotonic(60_000)));
        assert!(!bucket.request(11, Monotonic(60_000)));
    }

    #[test]
    fn a_large_request_waits_for_all_its_tokens() {
        let mut bucket = bucket();
        assert!(!bucket.request(50, Monotonic(0)));
        assert_eq!(bucket.blocked_until(), Some(Monotonic(4000)));
        bucket.take(1, Monotonic(4000));
        assert!(bucket.is_waiting() && !bucket.is_in_debt());
        assert!(bucket.request(50, Monotonic(4100)));
        bucket.take(50, Monotonic(4100));
        assert_eq!(bucket.full_at(), Some(Monotonic(5100)));
    }
}
