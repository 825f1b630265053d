//! Limits for the number of client connections: in total, per listener and per address.

pub(crate) mod bans;
pub(crate) mod loans;
mod short_names;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use dunlin_auth::{AccessPolicy, network_of};
use dunlin_metrics::Counter;
use dunlin_time::{Monotonic, WallTime};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::admission::bans::BanList;
use crate::admission::short_names::MissingTenantSuffixWarnings;
use crate::quotas::TenantQuotas;
use crate::rate::recent::RecentRates;
use crate::rate::shared::SharedRates;

/// Maximum number of accepted sockets that don't count towards the connection limits, because they wait for a free slot
/// or are about to be refused.
pub const MAX_WAITING: u32 = 1024;
/// Maximum time that an authenticated client waits while a connection limit is reached. Longer than the broker needs to
/// clean up a closed connection.
const CONNECTION_LIMIT_WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Counter of the connections of all listeners.
///
/// A client that lost its connection usually reconnects before the broker notices, so its old connection still counts
/// towards the limits. Therefore a socket is accepted even if a limit is reached. It gets a slot, that is, a place
/// within the limits, when another connection ends or when it takes over a session.
#[derive(Debug)]
pub struct Admissions {
    connections: Slots,
    /// Number of the slots in `connections` that are [lent](Admissions::lend).
    lent: AtomicU32,
    /// Maximum number of connections per client address; `u32::MAX` means no limit.
    per_address: AtomicU32,
    // Number of connections per client address. Locked when a connection starts and ends, if this number is limited.
    addresses: Mutex<HashMap<IpAddr, u32>>,
    waiting: Slots,
    /// Notified when a connection with a slot ends, so that a waiting connection can take its place.
    slot_freed: Notify,
    bans: BanList,
    short_names: MissingTenantSuffixWarnings,
    recent_rates: RecentRates,
    shared_rates: SharedRates,
}

/// Connection limits for all listeners together. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AdmissionLimits {
    /// Maximum total number of client connections.
    pub connections: Option<u32>,
    /// Maximum number of connections per IPv4 address or IPv6 [network](network_of). Doesn't apply to unix sockets.
    pub connections_per_address: Option<u32>,
}

/// Counter of one listener's connections. They also count towards the limits for all listeners.
#[derive(Debug)]
pub struct ListenerAdmissions {
    all: Arc<Admissions>,
    connections: Slots,
}

/// Admission of one connection. If the connection has a slot, it counts towards the connection limits until this value
/// is dropped.
#[derive(Debug)]
pub struct Admission {
    listener: Arc<ListenerAdmissions>,
    /// Address or IPv6 network towards whose limit this connection counts, if connections per address are limited.
    /// While the connection waits for a slot, this is the client's address.
    address: Option<IpAddr>,
    has_slot: bool,
}

/// Connection limit that prevents a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.as_str())]
pub enum AdmissionError {
    /// All listeners together have reached `limits.connections`.
    Total,
    /// The listener has reached its `max_connections`.
    Listener,
    /// The client's address has reached `limits.connections_per_address`.
    Address,
}

impl AdmissionError {
    /// Returns the metric that counts connections refused because of this limit.
    pub fn counter(self) -> Counter {
        match self {
            AdmissionError::Total => Counter::ConnectionsOverLimit,
            AdmissionError::Listener => Counter::ConnectionsOverListenerLimit,
            AdmissionError::Address => Counter::ConnectionsOverAddressLimit,
        }
    }

    /// Returns the error message, which names the reached limit as in the configuration.
    pub fn as_str(self) -> &'static str {
        match self {
            AdmissionError::Total => "limits.connections is reached",
            AdmissionError::Listener => "the listener's max_connections is reached",
            AdmissionError::Address => "limits.connections_per_address is reached",
        }
    }
}

impl Admissions {
    /// Creates the connection counter for all listeners, starting at 0.
    pub fn new(limits: AdmissionLimits) -> Arc<Self> {
        let admissions = Admissions {
            connections: Slots::with_limit(None),
            lent: AtomicU32::new(0),
            per_address: AtomicU32::new(u32::MAX),
            addresses: Mutex::default(),
            waiting: Slots::with_limit(Some(MAX_WAITING)),
            slot_freed: Notify::new(),
            bans: BanList::default(),
            short_names: MissingTenantSuffixWarnings::default(),
            recent_rates: RecentRates::default(),
            shared_rates: SharedRates::default(),
        };
        admissions.set_limits(limits);
        Arc::new(admissions)
    }

    /// Charges a message that comes from no connection to the rate limits of a tenant. Returns whether they allow it.
    pub fn try_charge_tenant(
        &self,
        tenant: &str,
        quotas: &TenantQuotas,
        bytes: u64,
        now: Monotonic,
    ) -> bool {
        self.shared_rates
            .try_charge_tenant(tenant, quotas.rates, bytes, now)
    }

    /// Logs once if a rule or ban names a tenant's user as `USER` instead of `USER@TENANT`, and therefore doesn't apply.
    pub fn warn_if_rule_or_ban_omits_tenant(
        &self,
        access: &AccessPolicy,
        tenant: &str,
        user: &str,
        now: WallTime,
    ) {
        self.short_names
            .check(access, &self.bans, tenant, user, now);
    }

    /// Changes the connection limits. Existing connections stay open even if they exceed the new limits.
    pub fn set_limits(&self, limits: AdmissionLimits) {
        self.connections.set_maximum_count(limits.connections);
        let per_address = limits.connections_per_address.unwrap_or(u32::MAX);
        self.per_address.store(per_address, Relaxed);
    }

    /// Returns the number of connections that count towards the limits, including those without an MQTT session.
    pub fn connections(&self) -> u32 {
        let taken = self.connections.taken.load(Relaxed);
        taken.saturating_sub(self.lent.load(Relaxed))
    }

    /// Returns the list of banned clients, users and addresses.
    pub fn bans(&self) -> &BanList {
        &self.bans
    }

    /// Creates the connection counter of one listener, with the listener's own limit.
    pub fn for_listener(self: &Arc<Self>, limit: Option<u32>) -> Arc<ListenerAdmissions> {
        Arc::new(ListenerAdmissions {
            all: self.clone(),
            connections: Slots::with_limit(limit),
        })
    }

    /// Counts a new connection for its client address. Returns that address or its IPv6 network, or `None` if the
    /// address is unknown or connections per address aren't limited.
    fn add(&self, address: Option<IpAddr>) -> Result<Option<IpAddr>, AdmissionError> {
        let limit = self.per_address.load(Relaxed);
        let Some(address) = address.filter(|_| limit < u32::MAX).map(network_of) else {
            return Ok(None);
        };
        let mut addresses = self.addresses.lock();
        let count = addresses.entry(address).or_insert(0);
        if *count >= limit {
            return Err(AdmissionError::Address);
        }
        *count += 1;
        Ok(Some(address))
    }

    fn remove(&self, address: IpAddr) {
        let mut addresses = self.addresses.lock();
        if let Some(count) = addresses.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                addresses.remove(&address);
            }
        }
    }
}

impl ListenerAdmissions {
    /// Returns the number of this listener's connections.
    pub fn connections(&self) -> u32 {
        self.connections.taken.load(Relaxed)
    }

    /// Changes the listener's connection limit. Existing connections stay open even if they exceed it.
    pub fn set_limit(&self, limit: Option<u32>) {
        self.connections.set_maximum_count(limit);
    }

    /// Admits a new connection. If a limit is reached, the connection is accepted without a slot and must wait for one.
    ///
    /// # Errors
    /// Returns the reached limit if there are already [`MAX_WAITING`] other connections without a slot.
    pub fn admit(self: &Arc<Self>, address: Option<IpAddr>) -> Result<Admission, AdmissionError> {
        let (address, has_slot) = match self.take_slot(address) {
            Ok(address) => (address, true),
            Err(_) if self.all.waiting.take() => (address, false),
            Err(refused) => return Err(refused),
        };
        Ok(Admission {
            listener: self.clone(),
            address,
            has_slot,
        })
    }

    /// Admits a connection without counting it towards the limits. This is for a connection whose address isn't validated
    /// yet, or that is only accepted to tell the client why it is refused. Returns `None` if there are already
    /// [`MAX_WAITING`] other connections without a slot.
    pub fn admit_without_slot(self: &Arc<Self>, address: Option<IpAddr>) -> Option<Admission> {
        self.all.waiting.take().then(|| Admission {
            listener: self.clone(),
            address,
            has_slot: false,
        })
    }

    /// Admits a connection even if a connection limit is reached.
    pub fn admit_unchecked(self: &Arc<Self>) -> Admission {
        self.add();
        Admission {
            listener: self.clone(),
            address: None,
            has_slot: true,
        }
    }

    /// Counts a new connection if all connection limits permit it. Returns its client address or IPv6 network if
    /// connections per address are limited.
    fn take_slot(&self, address: Option<IpAddr>) -> Result<Option<IpAddr>, AdmissionError> {
        if !self.all.connections.take() {
            return Err(AdmissionError::Total);
        }
        if !self.connections.take() {
            self.all.connections.free();
            return Err(AdmissionError::Listener);
        }
        self.all.add(address).inspect_err(|_| self.free())
    }

    fn add(&self) {
        self.all.connections.taken.fetch_add(1, Relaxed);
        self.connections.taken.fetch_add(1, Relaxed);
    }

    fn free(&self) {
        self.connections.free();
        self.all.connections.free();
    }
}

impl Admission {
    /// Returns the state that all listeners share.
    pub(crate) fn shared(&self) -> &Admissions {
        &self.listener.all
    }

    /// Returns whether the connection counts towards the limits. If not, it waits for a free slot or is about to be
    /// refused.
    pub fn has_slot(&self) -> bool {
        self.has_slot
    }

    /// Returns the list of banned clients, users and addresses.
    pub fn bans(&self) -> &BanList {
        self.listener.all.bans()
    }

    /// Returns the rate limits of clients that have just disconnected from any listener.
    pub(crate) fn recent_rates(&self) -> &RecentRates {
        &self.listener.all.recent_rates
    }

    /// Returns the rate limits that clients share.
    pub(crate) fn shared_rates(&self) -> &SharedRates {
        &self.listener.all.shared_rates
    }

    /// Waits up to two seconds until the connection limits permit this connection, and then counts it towards them.
    /// Returns immediately if the connection is already counted.
    ///
    /// # Errors
    /// Returns the connection limit that is still reached after this time.
    pub async fn wait_for_slot(&mut self) -> Result<(), AdmissionError> {
        let deadline = Instant::now() + CONNECTION_LIMIT_WAIT_TIMEOUT;
        let listener = self.listener.clone();
        while !self.has_slot {
            // Created before the limits are checked, so that a connection that ends in between isn't missed.
            let slot_freed = listener.all.slot_freed.notified();
            match listener.take_slot(self.address) {
                Ok(address) => self.mark_as_counted_towards_limits(address),
                Err(refused) => timeout_at(deadline, slot_freed)
                    .await
                    .map_err(|_| refused)?,
            }
        }
        Ok(())
    }

    /// Admits this connection in place of an old one that is about to close. Until the old one has closed, the limits
    /// may be exceeded by one connection.
    pub fn admit_in_place_of_closing_connection(&mut self) {
        if !self.has_slot {
            self.listener.add();
            self.mark_as_counted_towards_limits(None);
        }
    }

    /// Makes a connection without a slot count towards the limits, if they permit it.
    pub(crate) fn try_take_slot(&mut self) {
        if !self.has_slot
            && let Ok(address) = self.listener.take_slot(self.address)
        {
            self.mark_as_counted_towards_limits(address);
        }
    }

    /// Counts this admitted connection towards the limit of its client's new address instead of the previous address.
    ///
    /// # Errors
    /// The new address has reached its limit. The connection still counts for the previous address.
    pub(crate) fn count_towards_new_client_address(
        &mut self,
        address: IpAddr,
    ) -> Result<(), AdmissionError> {
        debug_assert!(self.has_slot, "clients get their slot before CONNACK");
        let all = &self.listener.all;
        if let Some(previous) = std::mem::replace(&mut self.address, all.add(Some(address))?) {
            all.remove(previous);
            all.slot_freed.notify_waiters();
        }
        Ok(())
    }

    fn mark_as_counted_towards_limits(&mut self, address: Option<IpAddr>) {
        self.address = address;
        self.has_slot = true;
        self.listener.all.waiting.free();
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let all = &self.listener.all;
        if !self.has_slot {
            return all.waiting.free();
        }
        self.listener.free();
        if let Some(address) = self.address {
            all.remove(address);
        }
        all.slot_freed.notify_waiters();
    }
}

/// Counter with a limit, used for open and for waiting connections.
#[derive(Debug)]
struct Slots {
    taken: AtomicU32,
    /// Maximum number of connections that may count at once; `u32::MAX` means no limit.
    limit: AtomicU32,
}

impl Slots {
    fn with_limit(limit: Option<u32>) -> Self {
        Slots {
            taken: AtomicU32::new(0),
            limit: AtomicU32::new(limit.unwrap_or(u32::MAX)),
        }
    }

    fn set_maximum_count(&self, limit: Option<u32>) {
        self.limit.store(limit.unwrap_or(u32::MAX), Relaxed);
    }

    fn take(&self) -> bool {
        let limit = self.limit.load(Relaxed);
        let next = |taken: u32| (taken < limit).then_some(taken + 1);
        self.taken.try_update(Relaxed, Relaxed, next).is_ok()
    }

    fn free(&self) {
        self.taken.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(n: u8) -> Option<IpAddr> {
        Some(IpAddr::from([127, 0, 0, n]))
    }

    fn three_connections() -> Arc<Admissions> {
        Admissions::new(AdmissionLimits {
            connections: Some(3),
            connections_per_address: Some(1),
        })
    }

    #[tokio::test(start_paused = true)]
    async fn each_limit_is_enforced_and_a_closed_connection_frees_its_slot() {
        let admissions = three_connections();
        let (one, other) = (
            admissions.for_listener(None),
            admissions.for_listener(Some(1)),
        );
        let first = one.admit(address(1)).unwrap();
        let _second = other.admit(address(2)).unwrap();
        for (listener, from, expected) in [
            (&one, 1, AdmissionError::Address),
            (&other, 3, AdmissionError::Listener),
        ] {
            let mut waiting = listener.admit(address(from)).unwrap();
            assert_eq!(waiting.wait_for_slot().await, Err(expected));
        }
        let _third = one.admit(address(3)).unwrap();
        assert_eq!(admissions.connections(), 3);
        let mut fourth = one.admit(address(4)).unwrap();
        assert_eq!(fourth.wait_for_slot().await, Err(AdmissionError::Total));
        drop(first);
        assert_eq!(fourth.wait_for_slot().await, Ok(()));
        assert_eq!((admissions.connections(), one.connections()), (3, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_free_slot_wakes_a_waiting_connection_and_takeover_needs_none() {
        let admissions = three_connections();
        let listener = admissions.for_listener(None);
        let admitted = (1..=3).map(|n| listener.admit(address(n)).unwrap());
        let mut admitted: Vec<_> = admitted.collect();
        let mut waiting = listener.admit(address(4)).unwrap();
        let (waited, ()) = tokio::join!(waiting.wait_for_slot(), async { drop(admitted.pop()) });
        assert_eq!(waited, Ok(()));

        let mut successor = listener.admit(address(1)).unwrap();
        assert!(!successor.has_slot());
        successor.admit_in_place_of_closing_connection();
        assert_eq!(admissions.connections(), 4);
        admitted.clear();
        drop((waiting, successor));
        assert_eq!((admissions.connections(), listener.connections()), (0, 0));
        assert!(admissions.addresses.lock().is_empty());
    }

    #[test]
    fn a_connection_counts_only_for_its_validated_and_current_address() {
        let admissions = three_connections();
        let listener = admissions.for_listener(None);
        let mut unvalidated = listener.admit_without_slot(address(1)).unwrap();
        let mut moving = listener.admit(address(1)).unwrap();
        unvalidated.try_take_slot();
        assert!(moving.has_slot() && !unvalidated.has_slot());
        assert_eq!(
            moving.count_towards_new_client_address(address(2).unwrap()),
            Ok(())
        );
        unvalidated.try_take_slot();
        assert!(unvalidated.has_slot());
        let refused = moving.count_towards_new_client_address(address(1).unwrap());
        assert_eq!(refused, Err(AdmissionError::Address));
        drop((unvalidated, moving));
        assert!(admissions.addresses.lock().is_empty());
    }

    #[test]
    fn the_number_of_waiting_connections_is_limited() {
        let admissions = three_connections();
        let listener = admissions.for_listener(Some(0));
        let waiting: Vec<_> = (0..MAX_WAITING).map(|_| listener.admit(None)).collect();
        assert!(waiting.iter().all(Result::is_ok));
        assert_eq!(listener.admit(None).unwrap_err(), AdmissionError::Listener);
        assert!(listener.admit_without_slot(None).is_none());
        drop(waiting);
        assert!(listener.admit(None).is_ok());
        assert!(listener.admit_without_slot(None).is_some());
    }
}
