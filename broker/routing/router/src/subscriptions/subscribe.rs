//! Table of all subscriptions on this node: adds and removes them, and announces them to other nodes.

use std::num::NonZeroU32;
use std::sync::{Arc, OnceLock};

use dunlin_codec::{RetainHandling, SubscriptionOptions};
use dunlin_journal::{Change, SubscriptionFlags, SubscriptionState};
use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_topic::{SubscriptionBuf, SubscriptionIndex};

use super::group_table::Groups;
use super::groups::Group;
use super::replaced::ReplacedGroups;
use super::sorted::SortedSubscriptions;
use super::subscriber::{EnumLayoutNiche, SessionTarget};
use super::target::Target;
use crate::partitions::Partition;
use crate::ports::{Barrier, Cluster, LocalSubscriptionAnnouncement, RemoteMembers};
use crate::sessions::leftovers::CleanupQueue;
use crate::sessions::memory_limit::{SessionMemory, filter_bytes};
use crate::sessions::session::Session;
use crate::sessions::subscriptions::{RetainedScan, SessionSubscriptions};
use crate::settings::Settings;
use crate::store_log::StoreLog;
use crate::subscriptions::local_partitions::LocalPartitions;
use crate::subscriptions::target::PartitionTarget;

/// Request to subscribe to one topic filter. The caller has already checked the access rules, and has
/// [fetched](crate::Router::fetch_retained) the retained messages that the subscription gets.
#[derive(Clone, Debug)]
pub struct SubscribeRequest {
    /// Topic filter, including the listener's mount point.
    pub subscription: SubscriptionBuf,
    /// Options from SUBSCRIBE, with the granted QoS.
    pub options: SubscriptionOptions,
    /// Subscription Identifier, if the client set one.
    pub identifier: Option<NonZeroU32>,
    /// Whether the read permission could not be checked for the filter as a whole, because the client may read only
    /// some of its topics. Each message for the subscription then needs its own check.
    pub unchecked: bool,
}

/// Result of a subscription.
#[derive(Debug)]
pub enum SubscribeOutcome {
    /// The subscription is active on this node. Send SUBACK once the other nodes have applied all announcements up to
    /// this barrier, so that they forward matching messages.
    /// [`Dispatch::queue_retained`](crate::Dispatch::queue_retained) queues the retained messages.
    Done(Barrier),
    /// The number or total size of subscriptions has reached the limit of the session or of all sessions (reason code
    /// 0x97).
    LimitReached,
}

/// Maximum average length of a session's topic filters if it has the maximum number of them. Some filters may be longer
/// if others are shorter.
const AVERAGE_FILTER_BYTES: usize = 128;

/// Maximum number of subscriptions that are removed from the topic index by the thread that ends their session.
const MAX_SUBSCRIPTIONS_REMOVED_AT_ONCE: usize = 16;
/// Number of subscriptions of ended sessions that one step of the cleanup removes.
const SUBSCRIPTIONS_REMOVED_PER_STEP: usize = 512;

/// All subscriptions on this node.
pub(crate) struct Subscriptions {
    pub index: SubscriptionIndex<Target>,
    pub groups: Groups,
    pub replaced: ReplacedGroups,
    pub partitions: LocalPartitions,
    pub sorted: SortedSubscriptions,
    /// Subscriptions of ended sessions that are still in the topic index.
    leftovers: CleanupQueue<(Arc<Session>, SubscriptionBuf)>,
    /// Interface to the other nodes; unset outside a cluster. Set at most once, before the first
    /// [`Dispatch`](crate::Dispatch) is created.
    cluster: OnceLock<Arc<dyn Cluster>>,
    memory: Arc<SessionMemory>,
    store: StoreLog,
    maximum_per_session: usize,
}

impl Subscriptions {
    pub fn new(settings: &Settings, store: StoreLog, memory: Arc<SessionMemory>) -> Self {
        Subscriptions {
            index: SubscriptionIndex::new(),
            groups: Groups::new(settings.share_strategy),
            replaced: ReplacedGroups::default(),
            partitions: LocalPartitions::default(),
            sorted: SortedSubscriptions::new(),
            leftovers: CleanupQueue::new(),
            cluster: OnceLock::new(),
            memory,
            store,
            maximum_per_session: settings.maximum_subscriptions,
        }
    }

    /// Announces subscriptions to other nodes from now on. Returns `false` if this was already the case.
    pub fn join_cluster(&self, cluster: Arc<dyn Cluster>) -> bool {
        self.cluster.set(cluster).is_ok()
    }

    /// Returns the interface to the other nodes, or `None` outside a cluster.
    pub fn cluster(&self) -> Option<&dyn Cluster> {
        self.cluster.get().map(|cluster| &**cluster)
    }

    /// Returns whether other nodes have members of a shared subscription that can accept a message.
    pub fn remote_members(&self, group: &Group) -> RemoteMembers {
        self.cluster().map_or(RemoteMembers::None, |cluster| {
            cluster.remote_members(group.subscription())
        })
    }

    /// Adds a subscription, or replaces the session's earlier one with the same filter [MQTT-3.8.4-3]. Matching
    /// messages are queued from now on.
    pub fn subscribe(
        &self,
        session: &Arc<Session>,
        request: SubscribeRequest,
        upgrades_qos: bool,
        fetch_period: u32,
        counters: &WorkerCounters,
    ) -> SubscribeOutcome {
        let flags = Self::flags(&request, upgrades_qos);
        let SubscribeRequest {
            subscription,
            options,
            identifier,
            ..
        } = request;
        let mut subscriptions = session.subscriptions.lock();
        let limit = self.maximum_per_session;
        // Repeated subscriptions to the same filter count towards the limit while they wait for retained messages,
        // because each of them gets the retained messages again.
        if subscriptions.prune_and_count_retained_scans() >= limit {
            return SubscribeOutcome::LimitReached;
        }
        let existed = subscriptions.contains(&subscription);
        if !existed {
            if subscriptions.filters.len() >= limit
                || is_too_long(&subscription, &subscriptions, limit)
                || !self.memory.has_room(filter_bytes(&subscription))
            {
                return SubscribeOutcome::LimitReached;
            }
            self.memory.add(filter_bytes(&subscription));
            subscriptions.insert(subscription.clone());
            self.sorted.insert(session, &subscription);
            counters.add(Counter::SubscriptionsAdded, 1);
        }
        let change = Change::Subscribed {
            session: session.id,
            filter: subscription.shared_text().clone(),
            subscription: SubscriptionState { flags, identifier },
        };
        self.store.record_if(session.is_stored(), change);
        let target = SessionTarget {
            session: session.clone(),
            identifier,
            flags,
            niche: EnumLayoutNiche::Value,
        };
        self.register_if_partition(session);
        self.add_target(&subscription, target);
        let mut barrier = Barrier::default();
        if let Some(cluster) = self.cluster() {
            let interest = LocalSubscriptionAnnouncement {
                qos: options.qos,
                is_persistent: session.is_stored(),
                replaces: existed,
            };
            barrier = cluster.subscribed(&session.client_id, &subscription, interest);
        }
        let sends_retained = match options.retain_handling {
            _ if subscription.as_subscription().share.is_some() => false,
            RetainHandling::SendAtSubscribe => true,
            RetainHandling::SendIfNew => !existed,
            RetainHandling::DoNotSend => false,
        };
        if sends_retained {
            let scan = RetainedScan::new(subscription, flags, identifier, fetch_period);
            subscriptions.push_scan(scan);
        }
        SubscribeOutcome::Done(barrier)
    }

    /// Lists the session of a partition on all nodes until it ends, even if it loses its subscriptions.
    pub fn register_if_partition(&self, session: &Session) {
        let is_new = self.partitions.insert(&session.client_id);
        if is_new && let Some(cluster) = self.cluster() {
            cluster.announce_partition(&session.client_id, true);
        }
    }

    /// Adds a subscriber to the topic index, or to the shared subscription that it joins.
    pub fn add_target(&self, subscription: &SubscriptionBuf, target: SessionTarget) {
        let filter = subscription.as_subscription().filter;
        match subscription.as_subscription().share {
            Some(_) => self.groups.join(subscription.as_str(), target, |group| {
                self.index.insert(filter, Target::Group(group.clone()));
            }),
            None => {
                let target = match Partition::from_client_id(&target.session.client_id) {
                    Some(partition) => Target::Partition(Arc::new(PartitionTarget {
                        subscriber: target,
                        partition,
                    })),
                    None => Target::Session(target),
                };
                self.index.insert(filter, target);
            }
        }
    }

    /// Updates the session's shared subscriptions after its client has connected or disconnected: connected members are
    /// preferred.
    pub fn update_groups(&self, session: &Session) {
        for group in self.groups_of(session) {
            group.update_member(session.id);
        }
    }

    /// Returns the shared subscriptions of a session.
    pub fn groups_of(&self, session: &Session) -> Vec<Arc<Group>> {
        let subscriptions = session.subscriptions.lock();
        let shared = subscriptions.shared();
        shared
            .filter_map(|subscription| self.groups.find(subscription.as_str()))
            .collect()
    }

    fn flags(request: &SubscribeRequest, upgrades_qos: bool) -> SubscriptionFlags {
        let SubscriptionOptions {
            qos,
            no_local,
            retain_as_published,
            ..
        } = request.options;
        let unchecked = request.unchecked;
        let flags = SubscriptionFlags::new(qos, no_local, retain_as_published, unchecked);
        if upgrades_qos {
            flags.with_qos_upgrade()
        } else {
            flags
        }
    }

    /// Removes a subscription. Returns whether it existed.
    pub fn unsubscribe(
        &self,
        session: &Arc<Session>,
        subscription: &SubscriptionBuf,
        counters: &WorkerCounters,
    ) -> bool {
        let mut subscriptions = session.subscriptions.lock();
        if !subscriptions.remove(subscription) {
            return false;
        }
        self.memory.remove(filter_bytes(subscription));
        self.remove_target(session, subscription);
        let change = Change::Unsubscribed {
            session: session.id,
            filter: subscription.as_str().into(),
        };
        self.store.record_if(session.is_stored(), change);
        counters.add(Counter::SubscriptionsRemoved, 1);
        true
    }

    /// Returns the options of a subscription, or `None` if it doesn't exist.
    pub fn state_of(
        &self,
        session: &Session,
        subscription: &SubscriptionBuf,
    ) -> Option<SubscriptionState> {
        let target = match subscription.as_subscription().share {
            Some(_) => self
                .groups
                .find(subscription.as_str())?
                .member(session.id)?,
            None => {
                let filter = subscription.as_subscription().filter;
                self.index
                    .get(filter, &session.id.get())?
                    .subscriber()?
                    .clone()
            }
        };
        let flags = target.flags;
        let identifier = target.identifier;
        Some(SubscriptionState { flags, identifier })
    }

    /// Removes all subscriptions of a session that ends, and returns its shared subscriptions. If `may_defer` is set
    /// and the session has many non-shared subscriptions, these stay in the topic index without effect until
    /// [`Subscriptions::remove_ended_subscriptions`] removes them.
    pub fn unsubscribe_all(
        &self,
        session: &Arc<Session>,
        may_defer: bool,
        counters: &WorkerCounters,
    ) -> Vec<Arc<Group>> {
        let subscriptions = std::mem::take(&mut *session.subscriptions.lock());
        let mut all = subscriptions.filters.into_vec();
        self.memory.remove(all.iter().map(filter_bytes).sum());
        counters.add(Counter::SubscriptionsRemoved, all.len() as u64);
        let mut groups = Vec::new();
        for shared in all.extract_if(.., |subscription| {
            subscription.as_subscription().share.is_some()
        }) {
            groups.extend(self.groups.find(shared.as_str()));
            self.remove_target(session, &shared);
        }
        session.set_ended();
        let was_partition = self.partitions.remove(&session.client_id);
        if was_partition && let Some(cluster) = self.cluster() {
            cluster.announce_partition(&session.client_id, false);
        }
        let defers = may_defer && all.len() > MAX_SUBSCRIPTIONS_REMOVED_AT_ONCE;
        let session = session.clone();
        let others = all.into_iter().map(move |filter| (session.clone(), filter));
        let remaining = if defers {
            self.leftovers.push(others).err()
        } else {
            Some(others)
        };
        for (session, subscription) in remaining.into_iter().flatten() {
            self.remove_target(&session, &subscription);
        }
        groups
    }

    /// Removes some subscriptions of ended sessions from the topic index. Returns whether more may be left.
    pub fn remove_ended_subscriptions(&self) -> bool {
        let leftovers = self.leftovers.take(SUBSCRIPTIONS_REMOVED_PER_STEP);
        for (session, subscription) in &leftovers {
            self.remove_target(session, subscription);
        }
        leftovers.len() == SUBSCRIPTIONS_REMOVED_PER_STEP
    }

    fn remove_target(&self, session: &Arc<Session>, subscription: &SubscriptionBuf) {
        self.sorted.remove(session, subscription);
        if let Some(cluster) = self.cluster() {
            cluster.unsubscribed(&session.client_id, subscription, session.is_stored());
        }
        let filter = subscription.as_subscription().filter;
        match subscription.as_subscription().share {
            Some(_) => self
                .groups
                .leave(subscription.as_str(), session.id, |group| {
                    self.index.remove(filter, &group.key());
                }),
            None => {
                self.index.remove(filter, &session.id.get());
            }
        }
    }
}

/// Returns whether a new topic filter would make the total length of a session's filters exceed its maximum. That
/// maximum is `limit`, the number of subscriptions that a session may have, times [`AVERAGE_FILTER_BYTES`].
fn is_too_long(
    subscription: &SubscriptionBuf,
    existing: &SessionSubscriptions,
    limit: usize,
) -> bool {
    let new_length = subscription.as_str().len();
    // A filter of up to `AVERAGE_FILTER_BYTES` is always accepted, because the limit on the number of subscriptions
    // already bounds such filters. This avoids adding up the lengths of all the session's filters for most
    // subscriptions.
    new_length > AVERAGE_FILTER_BYTES
        && new_length + existing.text_bytes() > limit * AVERAGE_FILTER_BYTES
}
