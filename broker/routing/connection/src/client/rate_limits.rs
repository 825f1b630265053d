//! Rate limits for the messages and bytes of a client, and for the time that plugins run for it.

use std::num::NonZeroU32;
use std::time::Duration;

use dunlin_auth::{Principal, Tenancy};
use dunlin_time::Monotonic;

use crate::listener::ConnectionLimits;
use crate::quotas::TenantSlot;
use crate::rate::recent::{InputBuckets, RateKey, RecentRates};
use crate::rate::rules::{RateScope, Unit, first_match};
use crate::rate::shared::{SharedLimitHandle, SharedRates, Sharers};
use crate::rate::{RateLimit, TokenBucket};

/// Rate limits of one client, and its slot in the quotas of its tenant. Boxed, because most clients have none.
#[derive(Default)]
pub(crate) struct RateLimits(Option<Box<Buckets>>);

#[derive(Default)]
struct Buckets {
    messages: Option<TokenBucket>,
    bytes: Option<TokenBucket>,
    /// Limits the time that plugins run for this client. The unit is microseconds.
    plugin_time: Option<TokenBucket>,
    /// Rate limits that count this client's traffic together with that of other clients, such as those of its tenant.
    shares: Vec<SharedLimitHandle>,
    tenant: Option<TenantSlot>,
    /// Whether the broker has assigned the client ID, so that the client's next connection has another one.
    has_assigned_id: bool,
    /// Whether the client's DISCONNECT has arrived.
    has_received_disconnect: bool,
    /// Whether a packet from the client was dropped because it exceeded a rate limit while the connection was closing.
    /// All later packets are then dropped too, so that the client can resend them in order after it reconnects.
    is_dropping: bool,
}

impl RateLimits {
    pub fn new(tenant: Option<TenantSlot>) -> Self {
        RateLimits(tenant.is_some().then(|| {
            Box::new(Buckets {
                tenant,
                ..Buckets::default()
            })
        }))
    }

    #[inline]
    pub fn tenant(&self) -> Option<&TenantSlot> {
        self.0.as_ref()?.tenant.as_ref()
    }

    /// Returns whether no rate limit applies to the client.
    #[inline]
    pub fn is_unlimited(&self) -> bool {
        self.0.is_none()
    }

    /// Applies the configured rate limits, which a configuration reload may have changed.
    pub fn configure(
        &mut self,
        limits: &ConnectionLimits,
        tenancy: &Tenancy,
        client: &Principal,
        shared: &SharedRates,
        now: Monotonic,
    ) {
        let tenant = client.tenant();
        let user = tenancy.user_of(client);
        let name = user.as_deref();
        let find = |scope, unit| first_match(&limits.rate_rules, name, scope, unit);
        let own = |unit, default| find(RateScope::Client, unit).map_or(default, |(_, limit)| limit);
        self.update(
            own(Unit::Messages, limits.messages),
            own(Unit::Bytes, limits.bytes),
            now,
        );

        let quotas = tenant
            .and_then(|it| limits.quotas.get(it))
            .copied()
            .unwrap_or_default();
        let mut shares = Vec::new();
        for unit in [Unit::Messages, Unit::Bytes] {
            let all = [
                find(RateScope::User, unit)
                    .map(|(rule, limit)| (Sharers::User { rule, tenant, name }, limit)),
                find(RateScope::Total, unit).map(|(rule, limit)| (Sharers::Rule(rule), limit)),
                tenant.map(|it| (Sharers::Tenant(it), quotas.rates[unit as usize])),
            ];
            let join = |(sharers, limit): (_, Option<_>)| {
                Some(shared.handle_for_shared_limit(sharers, unit, limit?, now))
            };
            shares.extend(all.into_iter().flatten().filter_map(join));
        }
        if self.0.is_some() || !shares.is_empty() {
            let buckets = self.0.get_or_insert_default();
            buckets.shares = shares;
        }
    }

    /// Sets the client's own message and byte limits, which it doesn't share with other clients.
    fn update(&mut self, messages: Option<RateLimit>, bytes: Option<RateLimit>, now: Monotonic) {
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
    pub fn buckets_for_next_connection(&self) -> Option<(InputBuckets, bool)> {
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
        buckets.shares.iter_mut().for_each(|it| it.advance(now));
    }

    /// Returns whether packets with this number of messages and bytes may be handled now. If so, charges them to the
    /// shared limits, but not to the client's own.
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

    /// Charges CPU time that plugins have spent on this client. `per_second` is the time that the client may use each
    /// second.
    pub fn charge_plugin_time(&mut self, time: Duration, per_second: Duration, now: Monotonic) {
        let micros = |time: Duration| u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        let limit = RateLimit {
            per_second: NonZeroU32::new(micros(per_second)).unwrap_or(NonZeroU32::MIN),
        };
        let bucket = &mut self.0.get_or_insert_default().plugin_time;
        bucket.take_if(|bucket| bucket.limit() != limit);
        let bucket = bucket.get_or_insert_with(|| TokenBucket::new(limit, now));
        // Don't charge a client that has already exceeded its plugin time: its plugins only run while no other client
        // needs the worker. Cap each charge at one second's allowance, so that the client is within its limit again
        // after a second at most.
        if !bucket.is_in_debt() {
            bucket.take(micros(time.min(per_second)).into(), now);
        }
    }

    /// Returns whether the client has used up its plugin time.
    #[inline]
    pub fn exceeds_plugin_time(&self) -> bool {
        let bucket = self
            .0
            .as_ref()
            .and_then(|buckets| buckets.plugin_time.as_ref());
        bucket.is_some_and(TokenBucket::is_in_debt)
    }

    /// Returns whether tokens are still missing for the packet that [`RateLimits::allow`] has refused.
    pub fn is_waiting(&self) -> bool {
        let input = self.0.iter().flat_map(|it| [&it.messages, &it.bytes]);
        input.flatten().any(TokenBucket::is_waiting) || self.shared_limits_wait_deadline().is_some()
    }

    /// Returns whether the client has overdrawn its message or byte rate with packets that are handled without waiting
    /// for tokens, such as acknowledgements. Reading from its socket must then pause, because nothing else slows such
    /// packets down.
    #[inline]
    pub fn is_in_debt(&self) -> bool {
        let input = self
            .0
            .iter()
            .flat_map(|buckets| [&buckets.messages, &buckets.bytes]);
        input.flatten().any(TokenBucket::is_in_debt)
    }

    /// Returns the next time at which a limit stops blocking the client.
    #[inline]
    pub fn blocked_until(&self) -> Option<Monotonic> {
        self.0.as_ref()?;
        let own = self.buckets().filter_map(TokenBucket::blocked_until);
        own.chain(self.shared_limits_wait_deadline()).min()
    }

    fn shared_limits_wait_deadline(&self) -> Option<Monotonic> {
        self.0
            .as_ref()?
            .shares
            .iter()
            .filter_map(SharedLimitHandle::blocked_until)
            .max()
    }

    /// Records that the client's DISCONNECT has arrived. Has no effect on a client without a message or byte rate
    /// limit, because no packets before its DISCONNECT wait for tokens.
    pub fn note_disconnect(&mut self) {
        if let Some(buckets) = &mut self.0 {
            buckets.has_received_disconnect =
                buckets.messages.is_some() || buckets.bytes.is_some() || !buckets.shares.is_empty();
        }
    }

    /// Returns whether [`RateLimits::note_disconnect`] has recorded a DISCONNECT.
    pub fn has_received_disconnect(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.has_received_disconnect)
    }

    /// Makes [`RateLimits::allow`] refuse all further packets.
    pub fn refuse_all_further_packets(&mut self) {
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
        // Request tokens from both buckets even if the first one refuses, so that the waits for messages and bytes
        // overlap.
        let has_messages = request(&mut self.messages, messages);
        let has_bytes = request(&mut self.bytes, bytes);
        has_messages
            && has_bytes
            && !self.is_dropping
            && self.try_charge_shared_limits(messages, bytes, now)
    }

    /// Charges a packet to all shared limits, or to none if it must wait for one.
    fn try_charge_shared_limits(&mut self, messages: usize, bytes: usize, now: Monotonic) -> bool {
        if messages > 1 {
            // If a shared rate limit applies, return `false` for a batch, so that the caller handles its messages one
            // by one. Otherwise, the first message would wait until the limit permits the whole batch.
            return self.shares.is_empty();
        }
        let units = |share: &SharedLimitHandle| [messages, bytes][share.unit as usize] as u64;
        let is_allowed = self
            .shares
            .iter_mut()
            .all(|share| share.request(units(share), now));
        if is_allowed {
            self.shares
                .iter_mut()
                .for_each(|share| share.spend(units(share)));
        }
        is_allowed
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
    }

    #[test]
    fn spare_plugin_time_adds_no_debt() {
        let mut rates = RateLimits::default();
        for _ in 0..100 {
            rates.charge_plugin_time(
                Duration::from_millis(6),
                Duration::from_millis(10),
                Monotonic(0),
            );
        }
        assert!(rates.exceeds_plugin_time() && !rates.is_in_debt());
        assert_eq!(rates.blocked_until(), Some(Monotonic(200)));
        // A reload has raised the limit.
        rates.charge_plugin_time(
            Duration::from_millis(6),
            Duration::from_millis(20),
            Monotonic(0),
        );
        assert!(!rates.exceeds_plugin_time());
    }
}
