//! Token buckets of clients that have just disconnected, so that reconnecting doesn't refill them.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use dunlin_time::Monotonic;
use parking_lot::Mutex;

use super::TokenBucket;

/// Maximum number of remembered clients. A bucket is usually full again after a second, and is forgotten then.
const MAX_CLIENTS: usize = 65_536;
/// Minimum time between two searches for full buckets.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Buckets for the messages and for the bytes of a client.
pub(crate) type InputBuckets = [Option<TokenBucket>; 2];

/// Identity by which a client is recognized when it reconnects.
#[derive(Clone, Copy, Hash)]
pub(crate) enum RateKey<'a> {
    ClientId(&'a str),
    /// Client that gets a new client ID from the broker for each connection.
    Assigned {
        tenant: Option<&'a str>,
        user: Option<&'a str>,
        address: Option<IpAddr>,
    },
}

/// Token buckets that are kept after their connections have closed, until they have refilled, so that reconnecting
/// doesn't reset a rate limit. Only used if a rate limit is set.
#[derive(Debug, Default)]
pub(crate) struct RecentRates {
    /// Keys are hashed, so that long client IDs need no more memory than short ones.
    hasher: RandomState,
    clients: Mutex<Clients>,
}

#[derive(Debug, Default)]
struct Clients {
    buckets: HashMap<u64, InputBuckets>,
    next_sweep: Option<Monotonic>,
}

impl RecentRates {
    /// Keeps the buckets of a connection that ends, unless they are full.
    pub fn remember(&self, key: RateKey<'_>, buckets: InputBuckets, now: Monotonic) {
        if are_full(&buckets, now) {
            return;
        }
        let mut clients = self.clients.lock();
        if clients.next_sweep.is_none_or(|at| at <= now) {
            clients.next_sweep = Some(now + SWEEP_INTERVAL);
            clients.buckets.retain(|_, it| !are_full(it, now));
            clients.buckets.shrink_to_fit();
        }
        if clients.buckets.len() < MAX_CLIENTS {
            let buckets =
                buckets.map(|bucket| bucket.map(TokenBucket::without_pending_token_request));
            clients.buckets.insert(self.hasher.hash_one(key), buckets);
        }
    }

    /// Removes and returns the buckets of a client's previous connection.
    pub fn take(&self, key: RateKey<'_>) -> Option<InputBuckets> {
        let key = self.hasher.hash_one(key);
        self.clients.lock().buckets.remove(&key)
    }
}

fn are_full(buckets: &InputBuckets, now: Monotonic) -> bool {
    let mut times = buckets.iter().flatten().filter_map(TokenBucket::full_at);
    times.all(|at| at <= now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rate::tests::bucket;

    #[test]
    fn few_clients_are_remembered_and_only_until_their_buckets_are_full() {
        let recent = RecentRates::default();
        let count = || recent.clients.lock().buckets.len();
        let remember = |id: &str, taken, now| {
            let mut bucket = bucket();
            bucket.take(taken, now);
            recent.remember(RateKey::ClientId(id), [Some(bucket), None], now);
        };
        remember("idle", 0, Monotonic(0));
        assert_eq!(count(), 0);
        for id in 0..MAX_CLIENTS + 10 {
            remember(&id.to_string(), 10, Monotonic(0));
        }
        assert_eq!(count(), MAX_CLIENTS);
        assert!(recent.take(RateKey::ClientId("7")).is_some());
        remember("late", 10, Monotonic(1000));
        assert_eq!(count(), 1);
    }
}
