//! Circuit breakers for single clients, so that a client whose requests make a plugin fail doesn't
//! pause the plugin for all others.
//!
//! A client gets its own breaker with its first fault. Only that fault also counts for the shared
//! breaker, which therefore opens when the plugin fails for several clients. The clients of each
//! tenant share a breaker, and so do the clients outside the tenants.
//!
//! Many devices get a new client ID for each connection. A second set of these breakers therefore
//! identifies clients by their [`Login`], and lies between the first set and the shared breaker.
//!
//! A pause of a login shows in the metrics, because a fleet behind a proxy can share one. A pause of a single client
//! doesn't.

use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash, RandomState},
    net::{IpAddr, SocketAddr},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::plugin::breaker::{Admission, BREAKER_LIFETIME_AFTER_LAST_FAULT, Breaker, BreakerState};

/// Number of per-client circuit breakers above which only reserved ones are created. Faults of a
/// client without its own breaker count for the shared breaker.
const MAX_CLIENTS: usize = 1_024;

/// Number of per-client circuit breakers (which pause the plugin for one client) that each tenant
/// can have, even if other tenants have used up `MAX_CLIENTS`.
const RESERVED_CLIENTS: usize = 8;

/// Maximum number of client breakers, including the reserved ones.
const MAX_CLIENTS_WITH_RESERVED: usize = 8_192;

/// User name and address of a client, which stay the same if it reconnects with another client ID.
#[derive(Clone, Copy, Hash)]
pub(crate) struct Login<'c> {
    /// `None` for an anonymous client.
    pub(crate) username: Option<&'c str>,
    pub(crate) address: Option<IpAddr>,
}

impl<'c> Login<'c> {
    /// Returns `None` for an anonymous client without an address.
    pub(crate) fn new(username: Option<&'c str>, address: Option<SocketAddr>) -> Option<Self> {
        let address = address.map(|address| address.ip());
        (username.is_some() || address.is_some()).then_some(Login { username, address })
    }
}

#[derive(Default)]
pub(crate) struct ClientBreakers {
    /// Whether `clients` has entries. Keeps calls lock-free while the plugin works.
    is_in_use: AtomicBool,
    hasher: RandomState,
    clients: Mutex<Clients>,
}

#[derive(Default)]
struct Clients {
    /// Circuit breakers by the hash of the client ID or login, which itself may have 64 KiB.
    by_id: HashMap<u64, ClientBreaker>,
    /// Earliest time at which a breaker can expire.
    next_expiry: Option<Instant>,
}

struct ClientBreaker {
    breaker: Breaker,
    /// Hash of the client's tenant, or of `None` outside the tenants.
    tenant_key: u64,
    expires_at: Instant,
}

/// Effect of a fault on the breaker of a client.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ClientFault {
    /// This is the first recent fault for the client, which had no circuit breaker of its own yet.
    /// The caller must count the fault for the circuit breaker that the client shares with other
    /// clients.
    First,
    /// This is a further fault for a client that already has its own circuit breaker because of an
    /// earlier fault.
    Repeated,
    /// The fault has opened the client's breaker. Contains the length of the pause.
    Paused(Duration),
}

impl ClientBreakers {
    /// Admits a call for a client, or returns `None` if the call must fail immediately.
    pub(crate) fn admit(&self, client: impl Hash, now: Instant) -> Option<Admission> {
        if !self.is_in_use.load(Relaxed) {
            return Some(Admission::Ordinary);
        }
        let key = self.hasher.hash_one(client);
        let mut clients = self.clients.lock();
        if clients.next_expiry.is_some_and(|at| at <= now) {
            clients.by_id.retain(|_, client| now < client.expires_at);
            clients.next_expiry = clients.by_id.values().map(|it| it.expires_at).min();
            self.is_in_use.store(!clients.by_id.is_empty(), Relaxed);
        }
        match clients.by_id.get(&key) {
            Some(client) => client.breaker.admit(now),
            None => Some(Admission::Ordinary),
        }
    }

    pub(crate) fn record_success(&self, client: impl Hash, admission: Admission) {
        if self.is_in_use.load(Relaxed) {
            let key = self.hasher.hash_one(client);
            if let Some(client) = self.clients.lock().by_id.get(&key) {
                client.breaker.record_success(admission);
            }
        }
    }

    pub(crate) fn record_failure(
        &self,
        client: impl Hash,
        tenant: Option<&str>,
        admission: Admission,
        now: Instant,
    ) -> ClientFault {
        let key = self.hasher.hash_one(client);
        let expires_at = now + BREAKER_LIFETIME_AFTER_LAST_FAULT;
        let mut clients = self.clients.lock();
        if let Some(client) = clients.by_id.get_mut(&key) {
            client.expires_at = expires_at;
            let pause = client.breaker.record_failure(admission, now);
            return pause.map_or(ClientFault::Repeated, ClientFault::Paused);
        }
        let tenant_key = self.hasher.hash_one(tenant);
        if clients.has_room(tenant_key) {
            let breaker = Breaker::default();
            breaker.record_failure(Admission::Ordinary, now);
            clients.by_id.insert(
                key,
                ClientBreaker {
                    breaker,
                    tenant_key,
                    expires_at,
                },
            );
            clients.next_expiry.get_or_insert(expires_at);
            self.is_in_use.store(true, Relaxed);
        }
        ClientFault::First
    }

    /// Returns whether the plugin is paused for a client.
    pub(crate) fn has_paused(&self, now: Instant) -> bool {
        let clients = self.clients.lock();
        let mut current = clients
            .by_id
            .values()
            .filter(|client| now < client.expires_at);
        current.any(|client| client.breaker.state() != BreakerState::Closed)
    }
}

impl Clients {
    /// Returns whether another client of a tenant can get a breaker.
    fn has_room(&self, tenant_key: u64) -> bool {
        if self.by_id.len() < MAX_CLIENTS {
            return true;
        }
        let clients = self.by_id.values();
        let of_tenant = clients.filter(|client| client.tenant_key == tenant_key);
        self.by_id.len() < MAX_CLIENTS_WITH_RESERVED && of_tenant.count() < RESERVED_CLIENTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn fail(breakers: &ClientBreakers, client_id: &str, now: Instant) -> ClientFault {
        let admission = breakers.admit(client_id, now).expect("not paused");
        breakers.record_failure(client_id, None, admission, now)
    }

    #[test]
    fn only_the_failing_client_is_paused() {
        let (breakers, now) = (ClientBreakers::default(), Instant::now());
        assert_eq!(fail(&breakers, "bad", now), ClientFault::First);
        for _ in 0..3 {
            assert_eq!(fail(&breakers, "bad", now), ClientFault::Repeated);
        }
        assert_eq!(fail(&breakers, "bad", now), ClientFault::Paused(SECOND));
        assert_eq!(breakers.admit("bad", now), None);
        assert_eq!(breakers.admit("good", now), Some(Admission::Ordinary));
        assert_eq!(
            fail(&breakers, "bad", now + SECOND),
            ClientFault::Paused(2 * SECOND)
        );

        // After a success, the client is served again, but its faults still don't affect others.
        let later = now + 3 * SECOND;
        breakers.record_success("bad", breakers.admit("bad", later).expect("a probe"));
        assert_eq!(fail(&breakers, "bad", later), ClientFault::Repeated);
    }

    #[test]
    fn one_tenant_cannot_take_all_breakers() {
        let breakers = ClientBreakers::default();
        let now = Instant::now();
        let fail = |tenant: &str, number: usize| {
            let client_id = format!("$tenant/{tenant}/{number}");
            breakers.record_failure(&client_id, Some(tenant), Admission::Ordinary, now)
        };
        for number in 0..=MAX_CLIENTS {
            fail("acme", number);
        }
        assert_eq!(fail("acme", MAX_CLIENTS), ClientFault::First);
        for number in 0..=RESERVED_CLIENTS {
            fail("zenith", number);
        }
        assert_eq!(fail("zenith", 0), ClientFault::Repeated);
        assert_eq!(fail("zenith", RESERVED_CLIENTS), ClientFault::First);
    }

    #[test]
    fn breakers_are_bounded_and_expire() {
        let (breakers, now) = (ClientBreakers::default(), Instant::now());
        for number in 0..MAX_CLIENTS {
            fail(&breakers, &number.to_string(), now);
        }
        for _ in 0..10 {
            assert_eq!(fail(&breakers, "one more", now), ClientFault::First);
        }
        assert_eq!(fail(&breakers, "0", now + SECOND), ClientFault::Repeated);
        assert!(
            breakers
                .admit("other", now + BREAKER_LIFETIME_AFTER_LAST_FAULT)
                .is_some()
        );
        assert_eq!(breakers.clients.lock().by_id.len(), 1);
        assert!(
            breakers
                .admit("other", now + BREAKER_LIFETIME_AFTER_LAST_FAULT + SECOND)
                .is_some()
        );
        assert!(!breakers.is_in_use.load(Relaxed));
    }
}
