//! Shared subscriptions with members on other nodes. Each message goes to one member.
//!
//! Nodes announce how many members they have, and how many of them have send quota. Each node gets messages in
//! proportion to these numbers. A node without a connected member is avoided. If no node with members responds, the
//! message is queued for one of them.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use dashmap::DashMap;
use dashmap::mapref::entry::Entry;
use dunlin_codec::Qos;
use dunlin_meta::{Interest, NodeId, StoreId};
use dunlin_router::ports::{GroupDestination, MemberCounts, OfflineDestination, RemoteMembers};
use dunlin_router::{Recipients, ShareKey, group_identifier};
use dunlin_time::Clock;
use dunlin_topic::SubscriptionBuf;
use foldhash::fast::RandomState;

use crate::messages::link::Link;

/// Time for which a shared subscription's messages are preferably sent elsewhere, after a node has reported with a
/// `Busy` frame that no member of the subscription is connected to it.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum weight of a node when a shared subscription distributes messages by a hash key, such as the topic. A node's
/// weight is its number of connected members.
const MAX_NODE_WEIGHT_IN_KEY_HASHING: u32 = 256;

/// All shared subscriptions with members on other nodes.
pub(crate) struct RemoteGroups {
    clock: Clock,
    /// Groups by their full subscription, which starts with `$share/`.
    groups: DashMap<Box<str>, Arc<RemoteGroup>, RandomState>,
    numbers: AtomicU32,
}

/// Members of a shared subscription on other nodes.
pub(crate) struct RemoteGroup {
    pub subscription: Arc<str>,
    pub number: u32,
    stores: ArcSwap<Vec<GroupStore>>,
    /// Counter that determines which session store is preferred for the next message.
    next: AtomicUsize,
}

/// Change of a shared subscription that must be applied to the topic index.
pub(crate) enum GroupChange<'g> {
    /// The subscription has got its first members on other nodes.
    Created(&'g Arc<RemoteGroup>),
    /// The subscription has no members on other nodes any more.
    Removed(&'g RemoteGroup),
}

/// Session store of another node with members of a shared subscription.
#[derive(Clone)]
struct GroupStore {
    id: StoreId,
    /// Link to the node that serves the store.
    link: Arc<Link>,
    /// Highest QoS of the members in this store, separately for clean and persistent sessions.
    interest: Interest,
    state: Arc<StoreState>,
}

/// A node's latest report about the members in its store.
struct StoreState {
    /// Time until which other stores are preferred because this one had no connected member. In
    /// milliseconds of [`dunlin_time::Monotonic`], or 0.
    busy_until: AtomicU64,
    /// Number of connected members. This field and the next one mirror [`MemberCounts`], and are 1 until the node
    /// announces its counts.
    connected: AtomicU32,
    ready: AtomicU32,
}

impl Default for StoreState {
    fn default() -> Self {
        StoreState {
            busy_until: AtomicU64::new(0),
            connected: AtomicU32::new(1),
            ready: AtomicU32::new(1),
        }
    }
}

impl GroupStore {
    /// Rates this store as the destination of a shared subscription's next message: 0 if a member is available, 1 if
    /// its node responds, 2 if the message would have to be queued, and `None` if it would never be delivered.
    fn destination_rank(&self, clock: Clock) -> Option<u8> {
        let is_responsive = self.link.is_responsive();
        match () {
            () if is_responsive && self.is_available(clock) => Some(0),
            () if is_responsive => Some(1),
            () if self.link.is_up() || self.interest.persistent.is_some() => Some(2),
            () => None,
        }
    }

    fn qos(&self) -> Qos {
        let interest = self.interest.clean.max(self.interest.persistent);
        interest.and_then(Qos::from_u8).unwrap_or(Qos::ExactlyOnce)
    }

    fn is_available(&self, clock: Clock) -> bool {
        let busy_until = self.state.busy_until.load(Ordering::Relaxed);
        if busy_until > 0 {
            if clock.now().monotonic.0 < busy_until {
                return false;
            }
            self.state.busy_until.store(0, Ordering::Relaxed);
        }
        self.state.connected.load(Ordering::Relaxed) > 0
    }

    /// Returns the members that can get a message now.
    fn counts(&self, clock: Clock) -> MemberCounts {
        if self.destination_rank(clock) != Some(0) {
            return MemberCounts::default();
        }
        MemberCounts {
            connected: self.state.connected.load(Ordering::Relaxed),
            ready: self.state.ready.load(Ordering::Relaxed),
        }
    }
}

impl RemoteGroup {
    /// Returns the number that identifies the shared subscription in queues for other nodes.
    pub fn identifier(&self) -> NonZeroU32 {
        group_identifier(&self.subscription)
    }

    /// Returns the number of session stores on other nodes that have members of this shared subscription.
    pub fn store_count(&self) -> usize {
        self.stores.load().len()
    }

    /// Returns the IDs of the session stores on other nodes that have members of this shared subscription.
    pub fn store_ids(&self) -> Vec<u16> {
        let stores = self.stores.load();
        stores.iter().map(|store| store.id.get()).collect()
    }

    /// Returns the round-robin position for the next message and advances it. The position selects among session stores
    /// with the same preference.
    pub fn next_turn(&self) -> usize {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the round-robin position for the next message without advancing it.
    pub fn round_robin_position(&self) -> usize {
        self.next.load(Ordering::Relaxed)
    }

    fn destination(&self, store: &GroupStore, qos: Qos) -> OfflineDestination {
        OfflineDestination {
            store_id: store.id.get(),
            qos,
            recipients: Recipients::GroupMember(self.identifier()),
        }
    }
}

impl RemoteGroups {
    pub fn new(clock: Clock) -> Self {
        RemoteGroups {
            clock,
            groups: DashMap::default(),
            numbers: AtomicU32::new(0),
        }
    }

    /// Sets the highest QoS with which members in a session store use a shared subscription. `Interest::default()`
    /// means that the store has no members, and removes it from the subscription.
    ///
    /// `update_index` is called if the subscription has got its first members or lost its last ones. It runs under the
    /// lock of the subscription's entry, so that the topic index and [`RemoteGroups::availability`] stay consistent.
    pub fn set(
        &self,
        subscription: &SubscriptionBuf,
        id: StoreId,
        link: &Arc<Link>,
        interest: Interest,
        update_index: impl FnOnce(GroupChange<'_>),
    ) {
        let has_members = interest != Interest::default();
        let store = has_members.then(|| GroupStore {
            id,
            link: link.clone(),
            interest,
            state: Arc::default(),
        });
        match self.groups.entry(subscription.as_str().into()) {
            Entry::Occupied(entry) => {
                let mut stores = entry.get().stores.load().to_vec();
                let before = stores.extract_if(.., |store| store.id == id).next();
                let before = before.filter(|it| it.link.node == link.node);
                stores.extend(store.map(|store| GroupStore {
                    state: before.map_or(store.state, |it| it.state),
                    ..store
                }));
                if stores.is_empty() {
                    let group = entry.remove();
                    update_index(GroupChange::Removed(&group));
                } else {
                    entry.get().stores.store(stores.into());
                }
            }
            Entry::Vacant(entry) => {
                let Some(store) = store else { return };
                let group = Arc::new(RemoteGroup {
                    subscription: subscription.as_str().into(),
                    number: self.numbers.fetch_add(1, Ordering::Relaxed),
                    stores: ArcSwap::from_pointee(vec![store]),
                    next: AtomicUsize::new(0),
                });
                update_index(GroupChange::Created(&group));
                entry.insert(group);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub fn get(&self, subscription: &str) -> Option<Arc<RemoteGroup>> {
        self.groups.get(subscription).map(|group| group.clone())
    }

    /// Returns whether other nodes have members of a shared subscription, and whether one of the
    /// members is available.
    pub fn availability(&self, subscription: &str) -> RemoteMembers {
        let Some(group) = self.groups.get(subscription) else {
            return RemoteMembers::None;
        };
        let stores = group.stores.load();
        match stores
            .iter()
            .filter_map(|store| store.destination_rank(self.clock))
            .min()
        {
            None => RemoteMembers::None,
            Some(0) => RemoteMembers::Available,
            Some(_) => RemoteMembers::Busy,
        }
    }

    /// Returns the members on all other nodes that can get a message now.
    pub fn counts(&self, group: &RemoteGroup) -> MemberCounts {
        let mut sum = MemberCounts::default();
        for counts in group.stores.load().iter().map(|it| it.counts(self.clock)) {
            sum.connected = sum.connected.saturating_add(counts.connected);
            sum.ready = sum.ready.saturating_add(counts.ready);
        }
        sum
    }

    /// Lets the members on all nodes take turns, those with send quota first. Returns `None` if it is the turn of one
    /// of the `local` members. Otherwise returns the position of the chosen remote store, to be passed to
    /// [`RemoteGroups::choose`] as `turn`.
    pub fn pick_round_robin(
        &self,
        group: &RemoteGroup,
        local: MemberCounts,
        turn: usize,
    ) -> Option<usize> {
        let remote = self.counts(group);
        let has_ready = local.ready > 0 || remote.ready > 0;
        let weight = |it: MemberCounts| (if has_ready { it.ready } else { it.connected }) as usize;
        let Some(place) = turn.checked_rem(weight(local) + weight(remote)) else {
            return Some(turn);
        };
        let mut place = place.checked_sub(weight(local))?;
        let position = group.stores.load().iter().position(|store| {
            let rest = place.checked_sub(weight(store.counts(self.clock)));
            place = rest.unwrap_or(0);
            rest.is_none()
        });
        Some(position.unwrap_or(turn))
    }

    /// Picks the node for a message by its key, so that all nodes pick the same one. The result is like that of
    /// [`RemoteGroups::pick_round_robin`]. `me` is this node.
    pub fn pick_by_key(
        &self,
        group: &RemoteGroup,
        (me, local): (NodeId, MemberCounts),
        key: ShareKey,
    ) -> Option<usize> {
        let score = |node: NodeId, counts: MemberCounts| {
            let members = 0..counts.connected.min(MAX_NODE_WEIGHT_IN_KEY_HASHING);
            members
                .map(|it| key.score(node.0.get() ^ (u64::from(it) << 32)))
                .max()
        };
        let stores = group.stores.load();
        let scores = stores
            .iter()
            .map(|it| score(it.link.node, it.counts(self.clock)));
        let (position, best) = scores.enumerate().max_by_key(|(_, score)| *score)?;
        match (best, score(me, local)) {
            (None, None) => Some(key.score(0) as usize),
            (best, own) => (best > own).then_some(position),
        }
    }

    /// Chooses the destination of a message for a shared subscription. The message is queued only if
    /// the member's node is unresponsive or down. `turn` is the result of [`RemoteGroup::next_turn`].
    pub fn choose(&self, group: &RemoteGroup, turn: usize, qos: Qos) -> GroupDestination {
        let stores = group.stores.load();
        let Some((store, rank)) = self.preferred_store(&stores, turn) else {
            return GroupDestination::Unavailable;
        };
        match qos.min(store.qos()) {
            Qos::AtMostOnce if !store.link.is_up() => GroupDestination::Unavailable,
            qos if rank == 2 && qos != Qos::AtMostOnce => {
                GroupDestination::Queue(group.destination(store, qos))
            }
            qos => GroupDestination::Node {
                node: store.link.node.0,
                store_id: store.id.get(),
                qos,
            },
        }
    }

    /// Returns the responsive node with members that follows `me` in the order of node IDs, and the
    /// highest QoS of its members. A message that all nodes pass on in this way visits each of them.
    pub fn next_node(&self, group: &RemoteGroup, me: NodeId) -> Option<(NodeId, Qos)> {
        let stores = group.stores.load();
        let responsive = stores.iter().filter(|store| store.link.is_responsive());
        let next = responsive.min_by_key(|store| (store.link.node <= me, store.link.node))?;
        Some((next.link.node, next.qos()))
    }

    /// Returns the queue for a down or unresponsive node that has members of the shared subscription. Only considers
    /// nodes whose members would get the message with QoS 1 or 2, because QoS 0 messages are not queued.
    pub fn queue_for_unreachable_member_node(
        &self,
        group: &RemoteGroup,
        qos: Qos,
    ) -> Option<OfflineDestination> {
        let stores = group.stores.load();
        let mut unreachable = stores
            .iter()
            .filter(|it| it.destination_rank(self.clock) == Some(2));
        let store = unreachable.find(|store| qos.min(store.qos()) != Qos::AtMostOnce)?;
        Some(group.destination(store, qos.min(store.qos())))
    }

    /// Chooses another node with members of a shared subscription, and returns this node's outgoing queue for it.
    /// Returns `None` if there is no such node. Also returns `None` if that node has no persistent member and the
    /// message is not `recorded` on disk: the message then needn't survive a failure, and the caller sends it directly.
    /// `turn` is the result of [`RemoteGroup::next_turn`].
    pub fn choose_queue(
        &self,
        group: &RemoteGroup,
        turn: usize,
        recorded: bool,
    ) -> Option<OfflineDestination> {
        let stores = group.stores.load();
        let (store, _) = self.preferred_store(&stores, turn)?;
        let is_due = recorded || store.interest.persistent.is_some();
        is_due.then(|| group.destination(store, Qos::ExactlyOnce))
    }

    /// Chooses another node for a shared subscription's QoS 2 message, and returns this node's outgoing queue for it.
    /// The node must have members with send quota. It must also keep the message on disk whichever member gets it,
    /// which excludes nodes where a clean session has subscribed with QoS 2.
    pub fn choose_durable_queue(
        &self,
        group: &RemoteGroup,
        turn: usize,
    ) -> Option<OfflineDestination> {
        let mut stores = group.stores.load().to_vec();
        stores.retain(|it| {
            it.interest.clean < Some(Qos::ExactlyOnce as u8) && it.counts(self.clock).ready > 0
        });
        let (store, _) = self.preferred_store(&stores, turn)?;
        Some(group.destination(store, Qos::ExactlyOnce))
    }

    fn preferred_store<'s>(
        &self,
        stores: &'s [GroupStore],
        turn: usize,
    ) -> Option<(&'s GroupStore, u8)> {
        let in_turn = (0..stores.len()).map(|step| &stores[turn.wrapping_add(step) % stores.len()]);
        let ranked = in_turn.filter_map(|store| Some((store, store.destination_rank(self.clock)?)));
        ranked.min_by_key(|(_, rank)| *rank)
    }

    /// Prefers other nodes for a while after a node had no connected member of a shared
    /// subscription.
    pub fn mark_busy(&self, subscription: &str, node: NodeId) {
        if let Some(group) = self.groups.get(subscription) {
            let until = self.clock.now().monotonic + BUSY_TIMEOUT;
            let stores = group.stores.load();
            let stores_of_node = stores.iter().filter(|store| store.link.node == node);
            stores_of_node.for_each(|it| it.state.busy_until.store(until.0, Ordering::Relaxed));
        }
    }

    /// Sets the members that a node has announced.
    pub fn set_counts(&self, subscription: &str, node: NodeId, counts: MemberCounts) {
        let Some(group) = self.groups.get(subscription) else {
            return;
        };
        for GroupStore { state, .. } in group.stores.load().iter().filter(|it| it.link.node == node)
        {
            state.connected.store(counts.connected, Ordering::Relaxed);
            state.ready.store(counts.ready, Ordering::Relaxed);
            state.busy_until.store(0, Ordering::Relaxed);
        }
    }
}
