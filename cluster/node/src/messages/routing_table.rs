//! Data for forwarding messages to other nodes, shared by all threads that publish.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use arc_swap::{ArcSwap, Guard};
use dunlin_meta::{Epoch, Interest, NodeId, RouteName, StoreId};
use dunlin_time::Clock;
use dunlin_topic::SubscriptionIndex;
use parking_lot::Mutex;

use crate::clients::queued::QueuedClients;
use crate::messages::earlier_queues::QUEUE_REPORTS_VERSION;
use crate::messages::groups::RemoteGroups;
use crate::messages::hashed_routes::HashedRoutes;
use crate::messages::link::Link;
use crate::messages::links::Links;
use crate::messages::routes::{Route, set_route};

pub(crate) struct RoutingTable {
    pub me: NodeId,
    pub clock: Clock,
    pub links: Links,
    /// Subscriptions of all stores to single topics and to prefixes.
    pub hashed: HashedRoutes,
    /// Link for the `hashed` routes of each store, except for the store that this node serves.
    store_links: ArcSwap<BTreeMap<StoreId, Arc<Link>>>,
    /// Subscriptions on other nodes that `hashed` doesn't accept.
    pub routes: SubscriptionIndex<Route>,
    /// Shared subscriptions with members on other nodes.
    pub groups: RemoteGroups,
    /// Publishers with messages in the queues for other nodes.
    pub queued: Arc<QueuedClients>,
    /// Client IDs of the partitions on other nodes, each with its store.
    partitions: Mutex<BTreeSet<(Arc<str>, u16)>>,
    version: AtomicU16,
    retained_store: AtomicU16,
}

impl RoutingTable {
    pub fn new(me: NodeId, clock: Clock, queued: Arc<QueuedClients>) -> Self {
        RoutingTable {
            me,
            clock,
            links: Links::default(),
            hashed: HashedRoutes::default(),
            store_links: ArcSwap::default(),
            routes: SubscriptionIndex::new(),
            groups: RemoteGroups::new(clock),
            queued,
            partitions: Mutex::default(),
            version: AtomicU16::new(0),
            retained_store: AtomicU16::new(0),
        }
    }

    /// Sets the cluster version, which decides what frames other nodes understand.
    pub fn set_version(&self, version: u16) {
        self.version.store(version, Ordering::Relaxed);
    }

    /// Returns the cluster version.
    #[inline]
    pub fn version(&self) -> u16 {
        self.version.load(Ordering::Relaxed)
    }

    /// Sends the latest report about the queues of this node's store to another node, if there is one.
    pub fn report_delivered_queues(&self, own: StoreId, node: NodeId) {
        let before = self.links.earlier_queues.delivered_before(own);
        if self.version() >= QUEUE_REPORTS_VERSION
            && before > Epoch(0)
            && let Some(link) = self.links.get(node)
        {
            link.report_delivered_queues(own, before);
        }
    }

    /// Returns this node's store, if other nodes can rely on it to keep the retained messages that are published here.
    pub fn retained_store(&self) -> Option<NonZeroU16> {
        NonZeroU16::new(self.retained_store.load(Ordering::SeqCst))
    }

    pub fn set_retained_store(&self, store: Option<NonZeroU16>) {
        if store != self.retained_store() {
            self.retained_store
                .store(store.map_or(0, NonZeroU16::get), Ordering::SeqCst);
        }
    }

    /// Returns the link for the hashed routes of each store, except for the store that this node serves.
    #[inline]
    pub fn store_links(&self) -> Guard<Arc<BTreeMap<StoreId, Arc<Link>>>> {
        self.store_links.load()
    }

    /// Sets the link for the hashed routes of a store. Without one, they are ignored. Only the metadata thread calls this.
    pub fn set_store_link(&self, store: StoreId, link: Option<Arc<Link>>) {
        let mut links = BTreeMap::clone(&self.store_links());
        links.remove(&store);
        links.extend(link.map(|link| (store, link)));
        self.store_links.store(Arc::new(links));
    }

    /// Sets the highest QoS with which sessions in another node's store subscribe to a filter that
    /// [`HashedRoutes`] doesn't accept. An empty interest removes the store from the index.
    pub fn set_route(&self, store: StoreId, link: &Arc<Link>, name: &str, interest: Interest) {
        let name = RouteName::parse(name);
        let RouteName {
            filter: "",
            partition: Some(client_id),
        } = name
        else {
            return set_route(&self.routes, &self.groups, store, link, name, interest);
        };
        let entry = (client_id.into(), store.get());
        if interest == Interest::default() {
            self.partitions.lock().remove(&entry);
        } else {
            self.partitions.lock().insert(entry);
        }
    }

    /// Returns the client IDs of the partitions on other nodes that begin with `prefix`.
    pub fn partitions_with_prefix(&self, prefix: &str) -> Vec<Arc<str>> {
        let all = self.partitions.lock();
        let following = all
            .range((prefix.into(), 0)..)
            .map(|(client_id, _)| client_id);
        following
            .take_while(|client_id| client_id.starts_with(prefix))
            .cloned()
            .collect()
    }
}
