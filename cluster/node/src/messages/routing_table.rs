//! Data for forwarding messages to other nodes, shared by all threads that publish.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use dunlin_meta::{Interest, NodeId, StoreId};
use dunlin_time::Clock;
use dunlin_topic::SubscriptionIndex;

use crate::clients::queued::QueuedClients;
use crate::messages::groups::RemoteGroups;
use crate::messages::link::Link;
use crate::messages::links::Links;
use crate::messages::routes::{Route, set_route};

pub(crate) struct RoutingTable {
    pub me: NodeId,
    pub clock: Clock,
    pub links: Links,
    /// Subscriptions on other nodes.
    pub routes: SubscriptionIndex<Route>,
    /// Shared subscriptions with members on other nodes.
    pub groups: RemoteGroups,
    /// Publishers with messages in the queues for other nodes.
    pub queued: Arc<QueuedClients>,
    version: AtomicU16,
}

impl RoutingTable {
    pub fn new(me: NodeId, clock: Clock, queued: Arc<QueuedClients>) -> Self {
        RoutingTable {
            me,
            clock,
            links: Links::default(),
            routes: SubscriptionIndex::new(),
            groups: RemoteGroups::new(clock),
            queued,
            version: AtomicU16::new(0),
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

    /// Returns whether the cluster version is at least 4, from which all nodes support requests to pause publishers and
    /// messages that carry data about their publisher (provenance).
    #[inline]
    pub fn is_cluster_version_at_least_4(&self) -> bool {
        self.version() >= 4
    }

    /// Sets the highest QoS with which sessions in another node's store subscribe to a filter. An
    /// empty interest removes the store from the index.
    pub fn set_route(&self, store: StoreId, link: &Arc<Link>, filter: &str, interest: Interest) {
        set_route(&self.routes, &self.groups, store, link, filter, interest);
    }
}
