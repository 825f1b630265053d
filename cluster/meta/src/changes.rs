//! Effects of an entry of the metadata log.

use crate::ids::{ClientHash, Epoch, Incarnation, NodeId, StoreId};
use crate::refusal::Refusal;
use crate::state::routes::{Interest, Routes};
use crate::state::session_table::PersistentSession;
use crate::state::stores::{RetainedState, SessionStore};

/// Effects of one [`Proposal`](crate::Proposal).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Changes {
    /// Changes of the cluster state, in the order in which they happened.
    pub made: Vec<Change>,
    /// Refused commands, by their position in the batch. The other commands were applied.
    pub refused: Vec<(usize, Refusal)>,
}

/// Change of the [`ClusterState`](crate::ClusterState). Data that is only looked up (tokens, digests, roles, the number
/// of voters) changes without being reported.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// A node became a member.
    Joined {
        /// ID of the node.
        node: NodeId,
        /// Session store of the new member.
        store: StoreId,
    },
    /// A member came up. This starts a new epoch of the member (a period in which it is continuously up), and a new
    /// incarnation of each session store that it owns (a period in which one owner continuously serves the store).
    Up {
        /// ID of the member.
        node: NodeId,
        /// Epoch of the member: the period in which it is continuously up.
        epoch: Epoch,
    },
    /// A member started accepting clients.
    Ready {
        /// ID of the member.
        node: NodeId,
    },
    /// A member went down, which ended its epoch.
    Down {
        /// ID of the member.
        node: NodeId,
        /// The epoch that ended: the period in which the member was continuously up.
        epoch: Epoch,
    },
    /// A node was removed from the cluster.
    Removed {
        /// ID of the node.
        node: NodeId,
    },
    /// The cluster version was raised.
    Version {
        /// Cluster version, which decides what commands the log may contain.
        version: u16,
    },
    /// A session store was assigned to an owner, which serves it, and possibly to a follower, which keeps a replica.
    /// Both may be the same as before.
    StoreAssigned {
        /// ID of the session store.
        store: StoreId,
    },
    /// The state of a session store's copy of the retained messages changed.
    /// [`ClusterState::apply`](crate::ClusterState::apply) doesn't report that a complete copy becomes incomplete
    /// because the store's owner goes down or changes.
    Retained {
        /// ID of the session store.
        store: StoreId,
        /// New state of the store's retained messages.
        state: RetainedState,
    },
    /// The interest of a session store in a topic filter changed: the highest QoS that its sessions subscribed with.
    Route {
        /// ID of the session store.
        store: StoreId,
        /// The topic filter.
        filter: Box<str>,
        /// The store's previous interest in the filter.
        before: Interest,
        /// The store's new interest in the filter.
        interest: Interest,
    },
    /// All clean sessions of a session store ended, because its owner went down or changed. Their subscriptions ended
    /// with them. There can be a million filters, so remove them from an index in the background.
    CleanRoutesRemoved {
        /// ID of the session store.
        store: StoreId,
        /// Incarnation of the store that ended: the period in which one owner continuously served it.
        incarnation: Incarnation,
        /// Topic filters that the ended clean sessions subscribed to.
        routes: Routes,
    },
    /// A session store was removed with all its sessions.
    StoreRemoved {
        /// ID of the session store.
        store: StoreId,
        /// Topic filters that the ended persistent sessions subscribed to.
        routes: Routes,
    },
    /// A persistent session was created. A move is reported as the end of one session and the beginning of another.
    SessionBegan {
        /// Hash of the client ID.
        client: ClientHash,
        /// Store and generation of the session.
        session: PersistentSession,
    },
    /// A persistent session ended. If a session store is removed, [`Change::StoreRemoved`] may be the only report for
    /// its sessions.
    SessionEnded {
        /// Hash of the client ID.
        client: ClientHash,
        /// Store and generation that the session had.
        session: PersistentSession,
    },
}

impl Change {
    /// Records that the owner has stopped serving a session store, which ends the store's clean sessions. If these
    /// sessions had subscriptions, returns the [`Change::CleanRoutesRemoved`] with their topic filters.
    pub(crate) fn record_owner_stopped_serving(
        id: StoreId,
        store: &mut SessionStore,
    ) -> Option<Self> {
        let (incarnation, routes) = (
            store.incarnation,
            store.end_clean_sessions_and_take_routes(),
        );
        (!routes.is_empty()).then_some(Change::CleanRoutesRemoved {
            store: id,
            incarnation,
            routes,
        })
    }
}
