//! Session stores, with the topic filters that their sessions subscribe to.

use std::collections::BTreeMap;

use crate::ids::{Incarnation, NodeId, StoreId, UnixTime};
use crate::join::join;
use crate::refusal::Refusal;
use crate::state::filter_table::Key;
use crate::state::routes::{Interest, Routes};

/// Session store as recorded in the metadata log.
#[derive(Clone, Debug, PartialEq)]
pub struct SessionStore {
    /// Node that serves the store, or will serve it once that node is up.
    pub owner: NodeId,
    /// Nodes with a current replica, which has all acknowledged changes, in the order in which they take the store
    /// over. At most one before cluster version 4.
    pub followers: Vec<NodeId>,
    /// Copies of the store that were complete once, the newest first. Recorded from cluster version 4.
    pub outdated: Vec<OutdatedReplica>,
    /// Nodes on which the leader wants the replicas. The owner moves its replicas there in the background.
    pub placement: Vec<NodeId>,
    /// Configured number of copies, including the owner's. `None` before cluster version 5, and for a store in memory.
    pub wanted_copies: Option<u16>,
    /// Current incarnation of the store: the period in which its owner continuously serves it.
    pub incarnation: Incarnation,
    /// Whether the store's owner has all retained messages of the cluster.
    pub retained: RetainedState,
    /// Topic filters that clean sessions subscribe to. Empty while the store's owner is down.
    pub clean_routes: Routes,
    /// Topic filters that persistent sessions subscribe to, connected or offline.
    pub persistent_routes: Routes,
    /// Number of different filters, including those that a [summary](crate::ClusterState::summary) has left out.
    filter_count: usize,
}

/// Copy of a session store that may lack acknowledged changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutdatedReplica {
    /// Node that has the copy.
    pub node: NodeId,
    /// Time since which the copy is outdated: it has all changes that were acknowledged before this time. 0 stands for
    /// the copy of a previous owner, which became outdated when the store moved to another node.
    pub since: UnixTime,
    /// Whether the node is to serve the store from this copy, because no better one is left.
    pub is_promoted: bool,
}

/// State of a session store's copy of the cluster's retained messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetainedState {
    /// The store may lack retained messages, which its owner copies from other nodes. Every store is in this state when
    /// its owner comes up, unless it is stale.
    Loading,
    /// The store's owner has all retained messages, at least in memory.
    Ready,
    /// Reserved for a store that was unavailable for so long that other nodes no longer know which retained messages
    /// were cleared since. No node proposes this state yet.
    Stale,
}

impl SessionStore {
    pub(crate) fn new(owner: NodeId) -> Self {
        SessionStore {
            owner,
            followers: Vec::new(),
            outdated: Vec::new(),
            placement: Vec::new(),
            wanted_copies: None,
            incarnation: Incarnation::default(),
            retained: RetainedState::Loading,
            clean_routes: Routes::default(),
            persistent_routes: Routes::default(),
            filter_count: 0,
        }
    }

    /// Returns the highest QoS that clean and persistent sessions subscribed with to exactly this topic filter.
    pub fn interest(&self, filter: &str) -> Interest {
        Interest {
            clean: self.clean_routes.get(filter),
            persistent: self.persistent_routes.get(filter),
        }
    }

    /// Returns every subscribed topic filter once with its interest, in no particular order.
    pub fn topic_filter_interests(&self) -> impl Iterator<Item = (&str, Interest)> {
        let rows = self.sorted_interests();
        rows.map(|(key, interest)| (key.filter, interest))
    }

    /// Returns every subscribed topic filter once with its interest, in ascending order of the keys.
    pub(crate) fn sorted_interests(&self) -> impl Iterator<Item = (Key<'_>, Interest)> {
        let rows = join(self.clean_routes.rows(), self.persistent_routes.rows());
        rows.map(|(key, clean, persistent)| (key, Interest { clean, persistent }))
    }

    /// Returns the number of different filters.
    pub fn topic_filter_count(&self) -> usize {
        self.filter_count
    }

    /// Sets the interest in a filter, and returns the previous one.
    pub(crate) fn set_interest(&mut self, filter: &str, interest: Interest) -> Interest {
        let before = self.interest(filter);
        self.clean_routes.set(filter, interest.clean);
        self.persistent_routes.set(filter, interest.persistent);
        self.filter_count += usize::from(interest != Interest::default());
        self.filter_count -= usize::from(before != Interest::default());
        before
    }

    /// Counts the filters after their tables were changed directly. Visits those of the smaller table.
    pub(crate) fn count_filters(&mut self) {
        self.filter_count = self.clean_routes.union_len(&self.persistent_routes);
    }

    /// Drops the filters, but keeps their number.
    pub(crate) fn omit_filters(&mut self) {
        self.clean_routes = Routes::default();
        self.persistent_routes = Routes::default();
    }

    /// Returns the outdated copy of the store on a node.
    pub fn outdated_on(&self, node: NodeId) -> Option<OutdatedReplica> {
        self.outdated.iter().find(|it| it.node == node).copied()
    }

    /// Returns whether the outdated replica on `node` is promoted, which means that it was chosen for serving the store
    /// because no current replica is available.
    pub fn is_promoted(&self, node: NodeId) -> bool {
        self.outdated_on(node).is_some_and(|it| it.is_promoted)
    }

    /// Sets the nodes with a current replica.
    pub(crate) fn set_followers(&mut self, followers: Vec<NodeId>) {
        self.outdated.retain(|it| !followers.contains(&it.node));
        self.followers = followers;
    }

    /// Records that a node has the newest outdated copy.
    pub(crate) fn add_outdated(&mut self, node: NodeId, since: UnixTime) {
        self.forget_copy(node);
        let replica = OutdatedReplica {
            node,
            since,
            is_promoted: false,
        };
        self.outdated.insert(0, replica);
    }

    /// Makes a node neither a follower nor the holder of an outdated copy.
    pub(crate) fn forget_copy(&mut self, node: NodeId) {
        self.followers.retain(|follower| *follower != node);
        self.outdated.retain(|replica| replica.node != node);
    }

    /// Marks the outdated replica on `node` as the one from which the store will be served, and removes this mark from
    /// all other replicas. With `None`, no replica stays marked.
    pub(crate) fn set_promoted_replica(&mut self, node: Option<NodeId>) {
        for replica in &mut self.outdated {
            replica.is_promoted = Some(replica.node) == node;
        }
    }

    /// Starts a new incarnation: from now on, one owner serves the store continuously.
    pub(crate) fn begin_incarnation(&mut self, incarnation: Incarnation) {
        debug_assert!(
            incarnation >= self.incarnation,
            "the incarnation of a session store went back"
        );
        self.incarnation = incarnation;
    }

    /// Records that the store's owner has stopped serving it. All clean sessions end, and the store misses new retained
    /// messages from now on. Returns the topic filters of the ended sessions.
    pub(crate) fn end_clean_sessions_and_take_routes(&mut self) -> Routes {
        if self.retained == RetainedState::Ready {
            self.retained = RetainedState::Loading;
        }
        let routes = std::mem::take(&mut self.clean_routes);
        self.count_filters();
        routes
    }
}

/// All session stores of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Stores {
    /// Highest ID assigned so far.
    pub last_id: u16,
    pub by_id: BTreeMap<StoreId, SessionStore>,
}

impl Stores {
    /// Creates an empty session store.
    pub fn create(&mut self, owner: NodeId) -> Result<StoreId, Refusal> {
        let id = StoreId::new(self.last_id.saturating_add(1)).ok_or(Refusal::LimitReached)?;
        self.last_id = id.get();
        let before = self.by_id.insert(id, SessionStore::new(owner));
        debug_assert!(before.is_none(), "the ID of a session store was reused");
        Ok(id)
    }

    /// Returns a session store, or a refusal if it doesn't exist.
    pub fn get_mut(&mut self, store: StoreId) -> Result<&mut SessionStore, Refusal> {
        self.by_id.get_mut(&store).ok_or(Refusal::NotOwner)
    }

    /// Returns a session store if `node` owns it.
    pub fn owned_by(&mut self, node: NodeId, store: StoreId) -> Result<&mut SessionStore, Refusal> {
        let store = self.get_mut(store)?;
        if store.owner == node {
            Ok(store)
        } else {
            Err(Refusal::NotOwner)
        }
    }
}
