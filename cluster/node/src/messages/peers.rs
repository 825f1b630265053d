//! Links to the other members of the cluster and routes to their session stores, updated when the
//! metadata log changes.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::num::NonZeroU64;
use std::sync::Arc;

use dunlin_meta::{ClusterState, Epoch, Interest, MemberStatus, NodeId, Routes, StoreId};
use dunlin_peer::Transport;
use dunlin_router::{Recipients, Router};
use foldhash::quality::FixedState;

use crate::frames::messages::BatchHeader;
use crate::messages::hashed_routes::HashedRoutes;
use crate::messages::link::{Link, REFORWARDING_THREAD_NUMBER};
use crate::messages::reroute::Rerouter;
use crate::messages::routing_table::RoutingTable;

/// First cluster version in which QoS 1 messages between nodes have numbers.
const NUMBERS_VERSION: u16 = 7;

pub(crate) struct Peers {
    me: NodeId,
    router: Arc<Router>,
    routing: Arc<RoutingTable>,
    transport: Arc<dyn Transport>,
    /// Number of threads that forward messages to other nodes.
    threads: usize,
    /// Last known owner of each session store, to detect changes.
    owners: BTreeMap<StoreId, NodeId>,
    /// Links for session stores that no node serves. They only queue messages.
    unserved_links: BTreeMap<StoreId, Arc<Link>>,
    /// ID of the next sequence of message numbers. It starts at a random value in each process.
    next_sequence: NonZeroU64,
}

impl Peers {
    pub fn new(
        me: NodeId,
        router: Arc<Router>,
        routing: Arc<RoutingTable>,
        transport: Arc<dyn Transport>,
        threads: usize,
        process: u64,
    ) -> Self {
        let first_sequence = FixedState::default().hash_one((me, process));
        Peers {
            me,
            router,
            routing,
            transport,
            threads,
            owners: BTreeMap::new(),
            unserved_links: BTreeMap::new(),
            next_sequence: NonZeroU64::MIN.saturating_add(first_sequence >> 1),
        }
    }

    /// Sets the cluster version, which decides what this node writes into frames.
    pub fn set_version(&mut self, version: u16) {
        if self.routing.version() < NUMBERS_VERSION && version >= NUMBERS_VERSION {
            let links = self.routing.links.load();
            for link in links.values().chain(self.unserved_links.values()) {
                start_numbering(link, &mut self.next_sequence);
            }
        }
        self.routing.set_version(version);
    }

    fn new_link(&mut self, node: NodeId, store: StoreId) -> Arc<Link> {
        let link = Link::new(node, store, self.transport.clone(), self.threads);
        if self.routing.version() >= NUMBERS_VERSION {
            start_numbering(&link, &mut self.next_sequence);
        }
        Arc::new(link)
    }

    /// Returns whether the cluster has no other members.
    pub fn is_alone(&self) -> bool {
        self.routing.links.load().is_empty()
    }

    /// Creates the link to a new member, unless the member is this node.
    pub fn add(&mut self, node: NodeId, store: StoreId, state: &ClusterState) {
        let is_new_store = !self.owners.contains_key(&store);
        self.owners.entry(store).or_insert(node);
        if node == self.me {
            return;
        }
        self.connect(node, state);
        let link = self.new_link(node, store);
        self.routing.links.insert(link);
        self.resize_windows();
        // An existing store keeps its link until `update_owner`, which follows the rerouting of unconfirmed messages.
        if is_new_store {
            self.update_store_link(store, state);
        }
    }

    /// Divides the memory for unconfirmed messages among the links.
    fn resize_windows(&self) {
        let windows = self.router.settings().windows;
        let links = self.routing.links.load();
        for link in links.values() {
            let share = windows.all_links_bytes / links.len();
            link.resize_windows(share.min(windows.link_bytes));
        }
    }

    fn connect(&self, node: NodeId, state: &ClusterState) {
        if let Ok(member) = state.member(node) {
            self.transport.set_peer(node, member.node.addresses.clone());
        }
    }

    /// Starts to send messages to another node, after the metadata log has marked it as up in a new epoch.
    pub fn handle_node_up(&self, node: NodeId, epoch: Epoch, state: &ClusterState) {
        self.connect(node, state);
        if let Some(link) = self.routing.links.get(node) {
            self.reroute_unconfirmed(&link, Some(epoch), state);
        }
    }

    /// Handles that another node was marked as down.
    pub fn set_down(&self, node: NodeId, state: &ClusterState) {
        if let Some(link) = self.routing.links.get(node) {
            self.reroute_unconfirmed(&link, None, state);
        }
    }

    /// Handles that another node was removed from the cluster.
    pub fn remove(&self, node: NodeId, state: &ClusterState) {
        self.transport.remove_peer(node);
        self.set_down(node, state);
        self.routing.links.remove(node);
        self.resize_windows();
    }

    /// Refuses a removed node that this process may never have known as a member. If that node starts again, only this
    /// refusal tells it of its removal.
    pub fn refuse(&self, node: NodeId) {
        if node != self.me {
            self.transport.remove_peer(node);
        }
    }

    /// Sets the interest of a session store in a topic filter. Ignores the filters of [`HashedRoutes`].
    pub fn set_route(
        &mut self,
        store: StoreId,
        filter: &str,
        interest: Interest,
        state: &ClusterState,
    ) {
        if HashedRoutes::accepts(filter) {
            return;
        }
        let owner = state.store(store).map(|store| store.owner);
        let serves = |owner| state.member(owner).is_ok_and(|it| it.store == store);
        let (link, interest) = match owner {
            // A node that has got its store back still has routes to the failover instance that served it.
            Some(owner) if owner == self.me && serves(owner) => (
                Some(self.queue_only_link_for_offline_store(store)),
                Interest::default(),
            ),
            Some(owner) if serves(owner) => (self.routing.links.get(owner), interest),
            // No node serves the session store, so use a placeholder link that only queues messages. For a removed
            // store, the placeholder is only needed as an argument of the call that deletes the route.
            _ => (
                Some(self.queue_only_link_for_offline_store(store)),
                interest,
            ),
        };
        if let Some(link) = link {
            self.routing.set_route(store, &link, filter, interest);
        }
    }

    /// Updates the routes to a session store after some of its sessions have ended.
    pub fn update_routes(&mut self, store: StoreId, ended: &Routes, state: &ClusterState) {
        for (filter, _) in ended
            .iter()
            .filter(|(filter, _)| !HashedRoutes::accepts(filter))
        {
            let now = state.store(store);
            let interest = now.map_or(Interest::default(), |now| now.interest(filter));
            self.set_route(store, filter, interest, state);
        }
    }

    /// Updates the routes to a session store after a change of its owner, which is the node that
    /// serves it. Batches of the previous owner are refused from now on.
    pub fn update_owner(&mut self, id: StoreId, state: &ClusterState) {
        let Some(store) = state.store(id) else {
            return;
        };
        let before = self.owners.insert(id, store.owner);
        if let Some(before) = before.filter(|before| *before != store.owner) {
            if let Ok(member) = state.member(before)
                && member.status == MemberStatus::Down
                && let Some(link) = self.routing.links.get(before)
            {
                link.record_store_failover(member.epoch);
            }
            for (filter, interest) in store.topic_filter_interests() {
                self.set_route(id, filter, interest, state);
            }
        }
        self.update_store_link(id, state);
    }

    /// Sets the link for the hashed routes of a session store, after the store was created, assigned or removed.
    pub fn update_store_link(&mut self, id: StoreId, state: &ClusterState) {
        let serves = |owner| state.member(owner).is_ok_and(|member| member.store == id);
        let link = match state.store(id).map(|store| store.owner) {
            Some(owner) if !serves(owner) => Some(self.queue_only_link_for_offline_store(id)),
            Some(owner) if owner != self.me => {
                // If the owner has joined with the same log entry, a later change assigns the store again.
                let Some(link) = self.routing.links.get(owner) else {
                    return;
                };
                Some(link)
            }
            _ => None,
        };
        self.routing.set_store_link(id, link);
    }

    /// Returns the link for a session store that no node serves. The link only queues messages.
    fn queue_only_link_for_offline_store(&mut self, store: StoreId) -> Arc<Link> {
        if let Some(link) = self.unserved_links.get(&store) {
            return link.clone();
        }
        let link = self.new_link(self.me, store);
        self.unserved_links.insert(store, link.clone());
        link
    }

    /// Reroutes the messages that a node has not confirmed: they are queued for its persistent sessions, or sent to
    /// other members of shared subscriptions. `next` is `None` if the node is down or removed, and contains the node's
    /// new epoch if it has come up again.
    fn reroute_unconfirmed(&self, link: &Arc<Link>, next: Option<Epoch>, state: &ClusterState) {
        let store = state.store(link.store);
        let has_persistent_routes = store.is_some_and(|store| !store.persistent_routes.is_empty());
        let store = has_persistent_routes.then_some(link.store);
        let mut rerouter =
            Rerouter::new(&self.router, &self.routing, store, Recipients::Persistent);
        let waiters = link.set_down(|batch| rerouter.reroute(batch));
        let values = rerouter.take_retained_values();
        let completion = rerouter.finish();
        match next {
            Some(next) => {
                let process = state.member(link.node).map_or(0, |it| it.process);
                link.set_up(next, process);
                let queued = link.queued_count();
                if self.router.node_queue(link.store.get()).is_none() {
                    link.start_draining();
                    link.finish_draining(queued);
                }
                let sent = link.send_retained_values(self.header(), &values);
                completion.also_wait_for(sent).confirm(waiters);
            }
            None => completion.confirm(waiters),
        }
    }

    /// Queues messages for nodes that are up but unresponsive, so that publishers do not wait for
    /// these nodes. Does nothing unless this node and the nodes that respond are a majority, because
    /// otherwise this node is probably the one that is disconnected.
    pub fn start_queueing_for_unresponsive_nodes(&self) {
        let links = self.routing.links.load();
        let (silent, others): (Vec<_>, Vec<_>) =
            links.values().partition(|link| link.is_unresponsive());
        let answering = 1 + others.iter().filter(|link| link.is_up()).count();
        if 2 * answering <= links.len() + 1 {
            return;
        }
        // `is_responsive` only checks that a link is up and still sends directly. The filter thus skips silent nodes
        // for which messages are already being queued.
        for link in silent.into_iter().filter(|link| link.is_responsive()) {
            tracing::info!(node = %link.node, "node is unresponsive, queueing messages for it");
            let store = Some(link.store);
            let mut rerouter =
                Rerouter::new(&self.router, &self.routing, store, Recipients::Unshared);
            let (waiters, node_waiters) = link.set_silent(|batch| rerouter.reroute(batch));
            let sent = link.send_retained_values(self.header(), &rerouter.take_retained_values());
            rerouter
                .finish()
                .notify_queue_and_node_waiters(waiters, node_waiters, sent);
        }
    }

    /// Sends messages again over the new connection to a node.
    pub fn connected(&self, node: NodeId) {
        if let Some(link) = self.routing.links.get(node) {
            link.connected();
        }
    }

    /// Sends messages that could not be sent before because links were full.
    pub fn retry_unsent_messages(&self) {
        self.routing
            .links
            .load()
            .values()
            .for_each(|link| link.retry());
    }

    fn header(&self) -> BatchHeader {
        BatchHeader {
            epoch: self.routing.links.own_epoch(),
            thread: REFORWARDING_THREAD_NUMBER,
            ..BatchHeader::default()
        }
    }
}

fn start_numbering(link: &Link, next_sequence: &mut NonZeroU64) {
    link.start_numbering(|| {
        *next_sequence = next_sequence.saturating_add(1);
        *next_sequence
    });
}
