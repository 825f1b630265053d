//! Subscriptions on this node, and changes to be announced to other nodes.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use dashmap::DashMap;
use dashmap::mapref::entry::{Entry, OccupiedEntry};
use dunlin_codec::Qos;
use dunlin_log::Watermark;
use dunlin_meta::{Interest, RouteName};
use dunlin_router::ports::{Barrier, LocalSubscriptionAnnouncement};
use dunlin_router::{Partition, Router};
use dunlin_topic::{Subscription, SubscriptionBuf};
use foldhash::fast::RandomState;
use parking_lot::Mutex;

use crate::messages::delayed_removals::DelayedRemovals;

/// Number of shards of the table of filters, which must be a power of two. Subscriptions in a shard wait while it
/// grows, and the default of four shards per core would make that time long on a small machine.
const SHARD_COUNT: usize = 256;

/// Number of subscribers on this node and their highest QoS, for each topic filter.
pub(crate) struct InterestTable {
    /// Each key shares its text with the subscription that has added it.
    filters: DashMap<Arc<str>, FilterInterest, RandomState>,
    // Changes to announce to other nodes. A subscription only takes this lock if it changes what other nodes need to
    // know.
    changes: Mutex<ChangedFilters>,
    // Workers take this lock while they hold an entry of `filters`, so `filters` is never used while it is held.
    delayed: Mutex<DelayedRemovals>,
    /// Whether this process has not seen other nodes in the cluster yet. Until it does, changes of subscriptions are
    /// not written to the metadata log.
    has_no_peers: AtomicBool,
    /// Router that may have stored sessions which aren't loaded yet, and which `filters` therefore lacks.
    router: OnceLock<Weak<Router>>,
    /// Sequence number of the last change of this node's subscriptions that all other live nodes have applied.
    pub acknowledged: Watermark,
}

#[derive(Clone, Copy, Debug, Default)]
struct FilterInterest {
    clean: SubscriberCount,
    persistent: SubscriberCount,
    /// Sequence number of the last announced change of this filter's subscribers. SUBACK waits until all live nodes
    /// have applied the change with this number. The default if this process has never announced the filter.
    barrier: Barrier,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SubscriberCount {
    sessions: u32,
    /// Number of times that the filter is in [`DelayedRemovals`]. Each keeps the route, like a subscriber.
    delayed_removals: u8,
    /// Highest QoS of any subscriber since the route was last removed.
    qos: u8,
}

impl SubscriberCount {
    fn highest_qos(self) -> Option<u8> {
        (self.sessions > 0 || self.delayed_removals > 0).then_some(self.qos)
    }
}

impl FilterInterest {
    fn highest_subscribed_qos(&self) -> Interest {
        Interest {
            clean: self.clean.highest_qos(),
            persistent: self.persistent.highest_qos(),
        }
    }

    fn subscriber_count_mut(&mut self, persistent: bool) -> &mut SubscriberCount {
        if persistent {
            &mut self.persistent
        } else {
            &mut self.clean
        }
    }
}

/// Filters whose subscribers have changed, to be announced to other nodes.
#[derive(Default)]
struct ChangedFilters {
    filters: VecDeque<Arc<str>>,
    /// Total number of changes so far, including those that were already taken.
    count: u64,
}

impl InterestTable {
    pub fn new() -> Self {
        InterestTable {
            filters: DashMap::with_hasher_and_shard_amount(RandomState::default(), SHARD_COUNT),
            changes: Mutex::default(),
            delayed: Mutex::default(),
            has_no_peers: AtomicBool::new(true),
            router: OnceLock::new(),
            acknowledged: Watermark::new(0),
        }
    }

    /// Registers the subscriptions of sessions that were restored from disk, to announce them to
    /// other nodes.
    pub fn restore(&self, router: &Arc<Router>) {
        self.router.get_or_init(|| Arc::downgrade(router));
        for session in router.list_sessions(usize::MAX) {
            if Partition::from_client_id(&session.client_id).is_some() {
                self.set_has_partition(&session.client_id, true);
            }
            for subscription in router.subscriptions_of(&session) {
                let flags = router.subscription_flags(&session, &subscription);
                let interest = LocalSubscriptionAnnouncement {
                    qos: flags.map_or(Qos::ExactlyOnce, |flags| flags.qos()),
                    is_persistent: session.is_stored(),
                    replaces: false,
                };
                self.add(&route_name(&session.client_id, &subscription), interest);
            }
        }
    }

    /// Adds a subscriber whose session is loaded late. Announces nothing, because such a session only stays unloaded if
    /// the metadata log has its routes.
    pub fn add_loaded(&self, filter: &Arc<str>, qos: Qos) {
        let mut counts = self.filters.entry(filter.clone()).or_default();
        counts.persistent.sessions += 1;
        counts.persistent.qos = counts.persistent.qos.max(qos as u8);
    }

    /// Adds or removes the route that says that this node has the session of a partition.
    pub fn set_has_partition(&self, client_id: &str, is_here: bool) {
        let name = RouteName::of_partition("", client_id);
        if is_here {
            let interest = LocalSubscriptionAnnouncement {
                qos: Qos::AtMostOnce,
                is_persistent: true,
                replaces: false,
            };
            self.add(&Arc::from(name), interest);
        } else {
            self.remove(&name, true);
        }
    }

    /// Adds a subscriber to a filter. Returns whether this node's interest in the filter has
    /// changed, and the barrier after which all nodes know the subscription.
    pub fn add(&self, filter: &Arc<str>, added: LocalSubscriptionAnnouncement) -> (bool, Barrier) {
        let mut counts = self.filters.entry(filter.clone()).or_default();
        let before = counts.highest_subscribed_qos();
        let count = counts.subscriber_count_mut(added.is_persistent);
        count.sessions += u32::from(!added.replaces);
        count.qos = count.qos.max(added.qos as u8);
        // If only sessions that were loaded late have the filter, its route may have a lower QoS, and there is no barrier.
        let is_unannounced = counts.barrier == Barrier::default();
        let is_new = is_unannounced || counts.highest_subscribed_qos() != before;
        if is_new {
            counts.barrier = self.announce(filter);
        }
        (is_new, counts.barrier)
    }

    /// Removes a subscriber from a filter. Returns whether this node's interest in the filter has
    /// changed. The route for clean sessions usually stays until [`InterestTable::complete_removals`] removes it.
    pub fn remove(&self, filter: &str, persistent: bool) -> bool {
        let Entry::Occupied(mut entry) = self.filters.entry(filter.into()) else {
            return false;
        };
        let count = entry.get_mut().subscriber_count_mut(persistent);
        let is_last = count.sessions == 1;
        count.sessions = count.sessions.saturating_sub(1);
        if is_last && !persistent && count.delayed_removals < u8::MAX && self.try_delay(filter) {
            count.delayed_removals += 1;
        }
        self.remove_route_if_unused(entry, persistent)
    }

    /// Queues the removal of a route for clean sessions. Returns `false` if the route must be removed at once.
    fn try_delay(&self, name: &str) -> bool {
        // The route of a shared subscription would draw messages away from the remaining members.
        let is_ordinary = RouteName::parse(name).partition.is_none()
            && Subscription::new(name).is_ok_and(|subscription| subscription.share.is_none());
        is_ordinary
            && !self.has_no_peers.load(Ordering::Acquire)
            && self.delayed.lock().try_push(name)
    }

    /// Removes the routes whose delay has passed without a new subscriber. Call it periodically. Nothing is delayed
    /// unless this node `is_up`, because the metadata log has no routes to the clean sessions of a node that is down.
    pub fn complete_removals(&self, is_up: bool, now: Instant) {
        let refused = self.delayed.lock().take_refused_count(now);
        if let Some(count) = refused {
            tracing::info!(
                count,
                "too many routes are waiting for their removal, removing further ones without a delay: clients that subscribe again cause more entries in the metadata log"
            );
        }
        let due = if is_up {
            self.delayed.lock().take_due(now)
        } else {
            self.delayed.lock().take_all()
        };
        for filter in due {
            let entry = self.filters.entry(filter.into());
            debug_assert!(
                matches!(entry, Entry::Occupied(_)),
                "a delayed removal keeps its filter in the table"
            );
            if let Entry::Occupied(mut entry) = entry {
                entry.get_mut().clean.delayed_removals -= 1;
                self.remove_route_if_unused(entry, false);
            }
        }
    }

    /// Removes a filter's route for clean or persistent sessions if nothing keeps it. Returns whether it has.
    fn remove_route_if_unused(
        &self,
        mut entry: OccupiedEntry<'_, Arc<str>, FilterInterest>,
        persistent: bool,
    ) -> bool {
        let count = entry.get_mut().subscriber_count_mut(persistent);
        if count.highest_qos().is_some() {
            return false;
        }
        count.qos = 0;
        let filter = entry.key().clone();
        if entry.get().highest_subscribed_qos() == Interest::default() {
            entry.remove();
        } else {
            drop(entry)
        }
        self.announce(&filter);
        true
    }

    fn announce(&self, filter: &Arc<str>) -> Barrier {
        if self.has_no_peers.load(Ordering::Acquire) {
            return Barrier::default();
        }
        let mut changes = self.changes.lock();
        changes.filters.push_back(filter.clone());
        changes.count += 1;
        Barrier(changes.count)
    }

    /// Announces each change from now on. Until then, the end of a subscription leaves its route in the metadata log.
    pub fn start_announcing(&self) {
        self.has_no_peers.store(false, Ordering::Release);
    }

    /// Announces the current subscriptions that the metadata log lacks, and from now on each change. `logged` returns
    /// the interest that the log has for a filter.
    pub fn announce_missing(&self, logged: impl Fn(&str) -> Interest) {
        self.start_announcing();
        // Another node may not have applied a logged route yet, so SUBACK still needs a barrier. Any new entry of the log
        // serves as one for all of these routes.
        let first = self.first_filter();
        let common_barrier = first.map_or(Barrier::default(), |filter| self.announce(&filter));
        for mut entry in self.filters.iter_mut() {
            let filter = entry.key();
            let barrier = if entry.value().highest_subscribed_qos() == logged(filter) {
                common_barrier
            } else {
                self.announce(filter)
            };
            let counts = entry.value_mut();
            counts.barrier = counts.barrier.max(barrier);
        }
    }

    /// Returns the smallest filter. The order of the table is random, but simulations must be reproducible.
    fn first_filter(&self) -> Option<Arc<str>> {
        let mut first: Option<Arc<str>> = None;
        for entry in self.filters.iter() {
            if first.as_ref().is_none_or(|first| entry.key() < first) {
                first = Some(entry.key().clone());
            }
        }
        first
    }

    /// Returns the sequence number of the latest subscription change that was queued for announcement to other nodes.
    pub fn last_subscription_change_number(&self) -> Barrier {
        Barrier(self.changes.lock().count)
    }

    /// Takes up to `max_count` changed filters with their current interest. Also returns the
    /// barrier that is reached once other nodes know them.
    pub fn take_changes(&self, max_count: usize) -> (Barrier, Vec<(Arc<str>, Interest)>) {
        let (barrier, mut filters) = {
            let mut changes = self.changes.lock();
            let count = changes.filters.len().min(max_count);
            let taken: Vec<_> = changes.filters.drain(..count).collect();
            if changes.filters.is_empty() {
                changes.filters.shrink_to_fit();
            }
            (Barrier(changes.count - changes.filters.len() as u64), taken)
        };
        filters.sort_unstable();
        filters.dedup();
        // An announcement replaces the route, so it must include the subscribers that aren't loaded yet.
        if let Some(router) = self.router.get().and_then(Weak::upgrade) {
            for filter in &filters {
                router.load_subscribers_of(filter);
            }
        }
        let interest = |filter: &str| {
            let counts = self.filters.get(filter);
            counts.map_or(Interest::default(), |counts| {
                counts.highest_subscribed_qos()
            })
        };
        let each = filters.into_iter();
        let each = each.map(|filter| {
            let interest = interest(&filter);
            (filter, interest)
        });
        (barrier, each.collect())
    }
}

/// Returns the [name](RouteName) of the route for a subscription of a session.
pub(crate) fn route_name(client_id: &str, subscription: &SubscriptionBuf) -> Arc<str> {
    match Partition::from_client_id(client_id) {
        Some(_) => RouteName::of_partition(subscription.as_str(), client_id).into(),
        None => subscription.shared_text().clone(),
    }
}
