//! Usage of each tenant, from which connections enforce its quotas.
//!
//! A node counts its own usage exactly. Other nodes report theirs periodically.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use dunlin_journal::TenantMeter;
use dunlin_time::Monotonic;
use dunlin_topic::tenant;
use parking_lot::Mutex;

use crate::sessions::reserved_ids::STREAM_CLIENT_ID_PREFIX;

/// Time after which the usage of another node no longer counts, unless the node repeats its report.
const REPORT_LIFETIME: Duration = Duration::from_secs(3);

/// Accounts of all tenants that use this node.
#[derive(Debug, Default)]
pub struct Tenants {
    // Bounded by the configured tenants, and by the sessions and retained messages of tenants that aren't configured.
    accounts: Mutex<BTreeMap<Box<str>, Arc<TenantAccount>>>,
    /// Accounts of the configured tenants. No other lock is taken while it is held.
    configured: Mutex<Vec<Arc<TenantAccount>>>,
    /// Other session stores that have reported the usage of all their tenants to this process.
    reported_stores: Mutex<BTreeSet<u16>>,
    /// Whether this process has just started in a cluster, and still waits for the first report of a session store.
    awaits_reports: AtomicBool,
}

/// Usage counters and quota of one tenant on this node.
#[derive(Debug, Default)]
pub struct TenantAccount {
    pub connections: UsageCounter,
    /// Sessions that were created as persistent ones.
    pub sessions: UsageCounter,
    /// Size of the queues of `sessions`, and of the tenant's messages in declared queues and their dead letters.
    pub queued_bytes: UsageCounter,
    /// Size of the tenant's messages in streams.
    pub stream_bytes: UsageCounter,
    /// Bytes queued for the tenant's clean sessions. The first 64 KiB of each queue aren't counted.
    pub buffered_bytes: UsageCounter,
    /// Number (`states`) and size (`state_bytes`) of the retained presence messages that say whether the tenant's
    /// clients are online.
    pub states: UsageCounter,
    pub state_bytes: UsageCounter,
    /// Value of `max_stored_bytes`, or 0.
    quota: UsageCounter,
    /// Whether the tenant keeps its messages even when the disk budget (`limits.disk`) is used up. Set if the budget is
    /// large enough to reserve the full quota of every tenant, unless this tenant is far beyond its quota.
    is_exempt_from_disk_budget: AtomicBool,
    /// Whether the tenant's exemption from the disk budget also covers its messages in transit, which wait in this
    /// node's queues for other nodes. Set while the tenant is within its quota even with these messages included.
    is_exempt_from_disk_budget_in_node_queues: AtomicBool,
    pub retained_messages: UsageCounter,
    pub retained_bytes: UsageCounter,
    /// Number and size of the tenant's expired retained messages. They are only deleted once they are replicated to all
    /// nodes, because a node with an older message for the topic would otherwise bring that one back.
    pub(crate) expired_messages: UsageCounter,
    pub(crate) expired_bytes: UsageCounter,
    /// Number and size of the empty messages that mark the tenant's cleared retained topics until all nodes have them.
    pub(crate) tombstones: UsageCounter,
    pub(crate) tombstone_bytes: UsageCounter,
    pub received: UsageCounter,
    pub received_bytes: UsageCounter,
    pub sent: UsageCounter,
    pub sent_bytes: UsageCounter,
    /// Number of times that a client had to wait for a rate limit.
    pub throttled: UsageCounter,
    pub refused_connections: UsageCounter,
    pub refused_messages: UsageCounter,
    /// Latest report of each other session store, with its expiry.
    reports: Mutex<BTreeMap<u16, (Monotonic, TenantUsage)>>,
    /// Sums of `reports`, in the order of the fields of [`TenantUsage`].
    remote: [UsageCounter; 3],
}

/// Resources of a tenant that add up over the nodes of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantUsage {
    pub connections: u64,
    pub sessions: u64,
    pub queued_bytes: u64,
}

/// Atomic counter for one resource that a tenant uses.
#[derive(Debug, Default)]
pub struct UsageCounter(AtomicU64);

impl Tenants {
    /// Returns the account of a tenant, and creates it if necessary.
    pub fn account(&self, name: &str) -> Arc<TenantAccount> {
        let mut accounts = self.accounts.lock();
        match accounts.get(name) {
            Some(account) => account.clone(),
            None => accounts.entry(name.into()).or_default().clone(),
        }
    }

    /// Returns the account of the tenant that a client ID or topic belongs to.
    pub fn owner_of(&self, name: &str) -> Option<Arc<TenantAccount>> {
        tenant::of(name).map(|name| self.account(name))
    }

    /// Sets the configured tenants, each with its `max_stored_bytes`.
    pub fn set_configured_tenants<'n>(
        &self,
        names_and_max_stored_bytes: impl Iterator<Item = (&'n str, Option<u64>)>,
    ) {
        let mut current = Vec::new();
        for (name, quota) in names_and_max_stored_bytes {
            let account = self.account(name);
            account.quota.0.store(quota.unwrap_or(0), Ordering::Relaxed);
            current.push(account);
        }
        let kept = BTreeSet::from_iter(current.iter().map(Arc::as_ptr));
        let mut configured = self.configured.lock();
        let previous = std::mem::replace(&mut *configured, current);
        for earlier in previous {
            if !kept.contains(&Arc::as_ptr(&earlier)) {
                earlier.quota.0.store(0, Ordering::Relaxed);
            }
        }
    }

    /// Returns the number of configured tenants.
    pub fn configured_count(&self) -> usize {
        self.configured.lock().len()
    }

    /// Returns the `max_stored_bytes` of the tenants that have one.
    pub fn max_stored_bytes_of_all_tenants(&self) -> Vec<u64> {
        Vec::from_iter(
            self.configured
                .lock()
                .iter()
                .filter_map(|account| account.quota()),
        )
    }

    /// Extends the lifetime of the usage reports from the session stores that `is_store_awaiting_owner` selects,
    /// because these stores wait for their next owner. Their sessions and messages keep counting towards quotas, but
    /// their connections don't.
    pub fn postpone_expiry_of_usage_reports(
        &self,
        is_store_awaiting_owner: impl Fn(u16) -> bool,
        now: Monotonic,
    ) {
        for (_, account) in self.all() {
            account.change_reports(|reports| {
                for (_, report) in reports
                    .iter_mut()
                    .filter(|(store, _)| is_store_awaiting_owner(**store))
                {
                    let (expiry, usage) = report;
                    *expiry = now + REPORT_LIFETIME;
                    usage.connections = 0;
                }
            });
        }
    }

    /// Records that another session store has reported the usage of all its tenants.
    pub fn record_complete_report(&self, store: u16) {
        self.reported_stores.lock().insert(store);
    }

    /// Returns whether another session store has ever reported the usage of all its tenants to this process.
    pub fn has_complete_report(&self, store: u16) -> bool {
        self.reported_stores.lock().contains(&store)
    }

    /// Returns whether the usage on other nodes may be too low, because this process still waits for a first report.
    pub fn awaits_reports(&self) -> bool {
        self.awaits_reports.load(Ordering::Acquire)
    }

    pub fn set_awaits_reports(&self, awaits_reports: bool) {
        self.awaits_reports.store(awaits_reports, Ordering::Release);
    }

    /// Returns whether any tenant is configured or has data.
    pub fn has_accounts(&self) -> bool {
        !self.accounts.lock().is_empty()
    }

    /// Returns all accounts, sorted by name.
    pub fn all(&self) -> Vec<(Box<str>, Arc<TenantAccount>)> {
        self.accounts.lock().clone().into_iter().collect()
    }

    /// Removes the usage reports of other nodes that weren't renewed in time, and the tenant accounts that are unused
    /// and empty.
    pub(crate) fn sweep(&self, now: Monotonic) {
        self.accounts.lock().retain(|_, account| {
            account.change_reports(|reports| reports.retain(|_, (expiry, _)| *expiry > now));
            Arc::strong_count(account) > 1 || !account.is_empty()
        });
    }
}

impl TenantMeter for Tenants {
    fn add(&self, client_id: &str, tenant: &str, bytes: i64) {
        let account = self.account(tenant);
        let figure = if client_id.starts_with(STREAM_CLIENT_ID_PREFIX) {
            &account.stream_bytes
        } else {
            &account.queued_bytes
        };
        if bytes < 0 {
            figure.subtract(bytes.unsigned_abs());
        } else {
            figure.add(bytes.unsigned_abs());
        }
    }
}

impl TenantAccount {
    /// Returns the tenant's `max_stored_bytes`.
    pub fn quota(&self) -> Option<u64> {
        Some(self.quota.get()).filter(|quota| *quota > 0)
    }

    pub fn is_exempt_from_disk_budget(&self) -> bool {
        self.is_exempt_from_disk_budget.load(Ordering::Relaxed) && self.quota().is_some()
    }

    /// Returns whether this tenant's messages in transit may enter this node's queues for other nodes even when the
    /// disk budget is used up.
    pub fn is_exempt_from_disk_budget_in_node_queues(&self) -> bool {
        self.is_exempt_from_disk_budget()
            && self
                .is_exempt_from_disk_budget_in_node_queues
                .load(Ordering::Relaxed)
    }

    /// Sets whether the tenant's messages are exempt (protected) from the limits that apply when the disk budget is
    /// used up. `in_transit` extends the exemption to the tenant's messages in this node's queues for other nodes. The
    /// store computes both values.
    pub fn set_exempt_from_disk_budget(&self, is_exempt_from_disk_budget: bool, in_transit: bool) {
        self.is_exempt_from_disk_budget
            .store(is_exempt_from_disk_budget, Ordering::Relaxed);
        self.is_exempt_from_disk_budget_in_node_queues
            .store(in_transit, Ordering::Relaxed);
    }

    /// Returns whether the tenant has reached its `max_stored_bytes`.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.quota()
            .is_some_and(|quota| self.stored_bytes() >= quota)
    }

    /// Returns whether the marks of the tenant's cleared retained topics are as large as its quota. They have this much
    /// room beside the quota, so that clearing messages frees it at once.
    pub fn is_full_of_tombstones(&self) -> bool {
        self.quota()
            .is_some_and(|quota| self.tombstone_bytes.get() >= quota)
    }

    /// Returns the usage on this node.
    pub fn local(&self) -> TenantUsage {
        TenantUsage {
            connections: self.connections.get(),
            sessions: self.sessions.get(),
            queued_bytes: self.queued_bytes.get(),
        }
    }

    /// Returns the usage on all other nodes.
    pub fn remote(&self) -> TenantUsage {
        let [connections, sessions, queued_bytes] = self.remote.each_ref().map(UsageCounter::get);
        TenantUsage {
            connections,
            sessions,
            queued_bytes,
        }
    }

    /// Returns the size of the tenant's queues in the cluster, and of its retained messages, which every node has.
    pub fn stored_bytes(&self) -> u64 {
        self.queued_bytes.get() + self.remote().queued_bytes + self.retained_bytes.get()
    }

    /// Records the usage of another session store. After a failover, the new owner's report thus replaces the old one.
    pub fn report(&self, store: u16, usage: TenantUsage, now: Monotonic) {
        self.change_reports(|reports| {
            reports.insert(store, (now + REPORT_LIFETIME, usage));
        });
    }

    fn change_reports(&self, change: impl FnOnce(&mut BTreeMap<u16, (Monotonic, TenantUsage)>)) {
        let mut reports = self.reports.lock();
        change(&mut reports);
        for (field, total) in self.remote.iter().enumerate() {
            let values = reports
                .values()
                .map(|(_, usage)| [usage.connections, usage.sessions, usage.queued_bytes][field]);
            total.0.store(values.sum(), Ordering::Relaxed);
        }
    }

    /// Returns whether all counters that can outlive the tenant's connections and sessions are zero.
    fn is_empty(&self) -> bool {
        let figures = [
            // A session that isn't loaded yet has no reference to the account.
            &self.sessions,
            &self.expired_messages,
            &self.tombstones,
            &self.retained_messages,
            &self.queued_bytes,
            &self.stream_bytes,
            &self.states,
            &self.received,
            &self.sent,
            &self.throttled,
            &self.refused_connections,
        ];
        figures
            .into_iter()
            .chain(&self.remote)
            .all(|figure| figure.get() == 0)
    }
}

impl UsageCounter {
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub fn add(&self, amount: u64) {
        if amount > 0 {
            self.0.fetch_add(amount, Ordering::Relaxed);
        }
    }

    pub fn subtract(&self, amount: u64) {
        let before = self.0.fetch_sub(amount, Ordering::Relaxed);
        debug_assert!(
            before >= amount,
            "the usage counters of a tenant never underflow"
        );
    }

    /// Adds one unless that would exceed `limit`. Returns whether the number was incremented.
    pub fn increment_up_to(&self, limit: u64) -> bool {
        let next = |value| (value < limit).then_some(value + 1);
        self.0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, next)
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_report_of_each_store_counts_until_it_expires() {
        let tenants = Tenants::default();
        for (store, queued_bytes, at) in [(1, 500, 0), (1, 100, 0), (2, 20, 2000)] {
            let usage = TenantUsage {
                queued_bytes,
                ..TenantUsage::default()
            };
            tenants.account("a").report(store, usage, Monotonic(at));
        }
        assert_eq!(tenants.account("a").stored_bytes(), 120);
        tenants.sweep(Monotonic(3000));
        assert_eq!(tenants.account("a").stored_bytes(), 20);
        tenants.sweep(Monotonic(5000));
        assert!(tenants.all().is_empty());
    }
}
