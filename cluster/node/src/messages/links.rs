//! Links to all other members of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};
use dunlin_meta::{Epoch, NodeId};
use dunlin_router::ports::PendingAcks;

use crate::messages::earlier_queues::EarlierQueues;
use crate::messages::link::Link;
use crate::messages::reconnects::Reconnects;

/// Links to other nodes, read by all threads that forward messages.
#[derive(Default)]
pub(crate) struct Links {
    /// Epoch of this node (the period since it was marked as up), or 0 before the first one. After a restart, and until
    /// this process is marked as up, the value is above the previous process's epoch, so that batches addressed to that
    /// process are refused.
    own_epoch: AtomicU64,
    /// Whether this process has no session store, or one that may be incomplete.
    lacks_store: AtomicBool,
    by_node: ArcSwap<BTreeMap<NodeId, Arc<Link>>>,
    pub reconnects: Reconnects,
    pub earlier_queues: Arc<EarlierQueues>,
}

impl Links {
    /// Returns the epoch with which this node sends batches.
    pub fn own_epoch(&self) -> Epoch {
        Epoch(self.own_epoch.load(Ordering::Relaxed))
    }

    pub fn set_own_epoch(&self, epoch: Epoch) {
        debug_assert!(
            epoch >= self.own_epoch(),
            "epochs only grow: {epoch:?} follows {:?}",
            self.own_epoch()
        );
        self.own_epoch.store(epoch.0, Ordering::Relaxed);
    }

    /// Returns whether this process may deliver and confirm a batch that was sent to an epoch of this node.
    pub fn accepts(&self, receiver_epoch: Epoch) -> bool {
        // Refuse all batches while the session store is missing or being checked for damage. The epoch alone is not
        // enough: if the metadata log is damaged too, this process doesn't know the epochs of its predecessors.
        !self.lacks_store.load(Ordering::Acquire) && receiver_epoch >= self.own_epoch()
    }

    pub fn set_lacks_store(&self, lacks_store: bool) {
        self.lacks_store.store(lacks_store, Ordering::Release);
    }

    /// Returns the links to all other members.
    pub fn load(&self) -> Guard<Arc<BTreeMap<NodeId, Arc<Link>>>> {
        self.by_node.load()
    }

    /// Returns the link to another member.
    pub fn get(&self, node: NodeId) -> Option<Arc<Link>> {
        self.load().get(&node).cloned()
    }

    /// Returns whether a failover has given the session store that `node` served in `epoch` to another node.
    pub fn was_store_failed_over_in(&self, node: NodeId, epoch: Epoch) -> bool {
        let links = self.load();
        links
            .get(&node)
            .is_some_and(|link| link.was_store_failed_over_in(epoch))
    }

    /// Returns the node whose latest process has the random ID `process`, and the node's epoch unless it is down.
    pub fn find_process(&self, process: u64) -> Option<(NodeId, Option<Epoch>)> {
        let links = self.load();
        let link = links
            .values()
            .find(|link| link.peer_process_id() == process)?;
        Some((link.node, link.epoch()))
    }

    /// Returns confirmations that are complete once all QoS 1 messages published so far are confirmed by their nodes,
    /// or in the queues for them.
    pub fn track_unconfirmed_qos_1_messages(&self) -> Arc<PendingAcks> {
        let acks = Arc::default();
        for link in self.load().values() {
            link.track_unconfirmed_qos_1_messages(&acks);
        }
        acks
    }

    /// Records that a QoS 1 message has got its place in the queue for a session store, see [`Link::message_queued`].
    pub fn message_queued(&self, store: u16) {
        let links = self.load();
        let links = links.values().filter(|link| link.store.get() == store);
        links.for_each(|link| link.message_queued());
    }

    pub fn insert(&self, link: Arc<Link>) {
        self.change(|links| drop(links.insert(link.node, link)));
    }

    pub fn remove(&self, node: NodeId) {
        self.change(|links| drop(links.remove(&node)));
    }

    /// Replaces the map of links. Only the metadata thread changes it.
    fn change(&self, change: impl FnOnce(&mut BTreeMap<NodeId, Arc<Link>>)) {
        let mut links = BTreeMap::clone(&self.load());
        change(&mut links);
        self.by_node.store(links.into());
    }
}
