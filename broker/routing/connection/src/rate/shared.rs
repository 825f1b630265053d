//! Rate limits that several clients share.
//!
//! A client reserves the tokens for its next packet even if the bucket lacks them, and waits until the debt up to its
//! reservation is repaid. Waiting clients thus take turns, and each is woken once.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use dunlin_time::Monotonic;
use parking_lot::Mutex;

use super::rules::Unit;
use super::{RateLimit, TokenBucket};

/// Number of buckets from which the table is swept for unused ones.
const MIN_SWEPT_BUCKETS: usize = 64;

/// Clients that share a limit.
#[derive(Clone, Copy, Hash)]
pub(crate) enum Sharers<'a> {
    Tenant(&'a str),
    /// All clients of the rule with this number.
    Rule(usize),
    User {
        rule: usize,
        tenant: Option<&'a str>,
        name: Option<&'a str>,
    },
}

/// Buckets of all shared limits on this node.
#[derive(Debug, Default)]
pub(crate) struct SharedRates {
    /// Keys are hashed, so that long user names need no more memory than short ones.
    hasher: RandomState,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    /// Buckets by the hash of their key. The map has at most twice as many entries as were in use after its last
    /// cleanup.
    buckets: HashMap<u64, Arc<Mutex<TokenBucket>>>,
    len_after_sweep: usize,
}

/// One client's access to a shared bucket.
pub(crate) struct SharedLimitHandle {
    pub unit: Unit,
    bucket: Arc<Mutex<TokenBucket>>,
    /// Tokens that the client has reserved and not spent.
    credit: u64,
    reserved_at: Monotonic,
    /// Time until which the client must wait for its credit.
    blocked_until: Option<Monotonic>,
}

impl SharedRates {
    /// Charges a message to the limits of a tenant for messages and for bytes, unless one is exceeded already.
    pub fn try_charge_tenant(
        &self,
        tenant: &str,
        limits: [Option<RateLimit>; 2],
        bytes: u64,
        now: Monotonic,
    ) -> bool {
        let mut charges = Vec::new();
        for (unit, amount) in [(Unit::Messages, 1), (Unit::Bytes, bytes)] {
            let Some(limit) = limits[unit as usize] else {
                continue;
            };
            let handle = self.handle_for_shared_limit(Sharers::Tenant(tenant), unit, limit, now);
            let mut bucket = handle.bucket.lock();
            bucket.refill(now);
            if bucket.is_in_debt() {
                return false;
            }
            charges.push((handle.bucket.clone(), amount));
        }
        for (bucket, amount) in charges {
            bucket.lock().take(amount, now);
        }
        true
    }

    /// Returns one client's access to the token bucket of a shared limit. A changed limit starts with a new bucket.
    pub fn handle_for_shared_limit(
        &self,
        sharers: Sharers<'_>,
        unit: Unit,
        limit: RateLimit,
        now: Monotonic,
    ) -> SharedLimitHandle {
        let mut table = self.table.lock();
        if table.buckets.len() >= MIN_SWEPT_BUCKETS.max(2 * table.len_after_sweep) {
            // A bucket stays until it is full, so that reconnecting doesn't refill it.
            (table.buckets)
                .retain(|_, it| Arc::strong_count(it) > 1 || it.lock().full_at() > Some(now));
            table.len_after_sweep = table.buckets.len();
        }
        let entry = table
            .buckets
            .entry(self.hasher.hash_one((sharers, unit, limit.per_second)));
        let bucket = entry
            .or_insert_with(|| Arc::new(TokenBucket::new(limit, now).into()))
            .clone();
        SharedLimitHandle {
            unit,
            bucket,
            credit: 0,
            reserved_at: Monotonic::default(),
            blocked_until: None,
        }
    }
}

impl SharedLimitHandle {
    /// Reserves tokens unless the client has them already. Returns whether it may spend them now.
    pub fn request(&mut self, units: u64, now: Monotonic) -> bool {
        if self.credit < units {
            let mut bucket = self.bucket.lock();
            bucket.refill(now);
            let mut wanted = units - self.credit;
            if self.reserved_at == now {
                // A busy client takes a millisecond's worth, so that it doesn't lock the bucket for each message.
                let batch = u64::from(bucket.limit().per_second.get() / 1000);
                wanted = wanted.max(batch.min(bucket.available() / 2));
            }
            bucket.take(wanted, now);
            (self.credit, self.reserved_at) = (self.credit + wanted, now);
            self.blocked_until = bucket.blocked_until();
        }
        self.advance(now);
        self.blocked_until.is_none()
    }

    /// Spends tokens for which [`SharedLimitHandle::request`] has returned `true`.
    pub fn spend(&mut self, units: u64) {
        debug_assert!(self.credit >= units, "only reserved tokens are spent");
        self.credit = self.credit.saturating_sub(units);
    }

    /// Ends the client's wait for this shared rate limit if, by `now`, the bucket has refilled the tokens that the
    /// client took in advance.
    pub fn advance(&mut self, now: Monotonic) {
        self.blocked_until.take_if(|at| *at <= now);
    }

    pub fn blocked_until(&self) -> Option<Monotonic> {
        self.blocked_until
    }
}

impl Drop for SharedLimitHandle {
    fn drop(&mut self) {
        self.bucket.lock().refund(self.credit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn join(rates: &SharedRates, per_second: u32) -> SharedLimitHandle {
        let per_second = per_second.try_into().expect("not zero");
        rates.handle_for_shared_limit(
            Sharers::Rule(0),
            Unit::Messages,
            RateLimit { per_second },
            Monotonic(1),
        )
    }

    #[test]
    fn greedy_clients_get_the_rate_together_and_take_turns() {
        for rate in [30, 30_000] {
            let rates = SharedRates::default();
            let mut clients = [(); 3].map(|()| (join(&rates, rate), 0));
            for now in (1..=10_001).map(Monotonic) {
                for (share, sent) in &mut clients {
                    while share.request(1, now) {
                        share.spend(1);
                        *sent += 1;
                    }
                }
            }
            let sent = clients.map(|(_, sent)| sent);
            assert_eq!(sent.iter().sum::<u32>(), 11 * rate);
            assert!(
                sent.iter().all(|it| *it >= (3 * rate).min(9_000)),
                "{sent:?}"
            );
        }
    }

    #[test]
    fn a_client_that_leaves_returns_only_what_it_has_not_spent() {
        let (rates, now) = (SharedRates::default(), Monotonic(1));
        let mut first = join(&rates, 10);
        assert!(first.request(10, now));
        first.spend(10);
        assert!(!first.request(1000, now));
        drop(first);
        let mut second = join(&rates, 10);
        assert!(!second.request(1, now));
        assert_eq!(second.blocked_until(), Some(Monotonic(101)));
    }
}
