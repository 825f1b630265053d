//! Persistent sessions in this node's session store, compared with those in the metadata log when
//! the node comes up.
//!
//! Postponed sessions are compared without loading them. Those that have ended or moved are deleted, and those with a
//! subscription that has no route are loaded. So outdated, restored and joining stores need no rule of their own.
//!
//! The other routes aren't announced again. Before a node announces any change of a filter, it loads the sessions with
//! that filter, so that their route is never removed or lowered. If a second node joins before the first has loaded its
//! sessions, the metadata thread loads the rest.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use dunlin_connection::is_reserved_client_id;
use dunlin_journal::SessionRecord;
use dunlin_meta::{ClientHash, ClusterState, Command, StoreId};
use dunlin_router::ports::{Commit, Durability};
use dunlin_router::{NODE_CLIENT_ID_PREFIX, Router, SHARED_MESSAGES_ON_DISK_QUEUE_ID};
use dunlin_session::SessionId;
use dunlin_time::Monotonic;

use crate::clients::claims::Claims;
use crate::clients::session_directory::SessionDirectory;

/// Time after which the node becomes ready although an outdated session still exists, for example
/// because the disk is full.
const OUTDATED_SESSION_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct StoredSessions {
    router: Arc<Router>,
    claims: Arc<Claims>,
    directory: Arc<SessionDirectory>,
    /// IDs of clients whose sessions on this node are outdated, because they have ended or moved
    /// while the node was down. These sessions must be deleted before the node is ready for
    /// clients.
    outdated: BTreeSet<Arc<str>>,
    /// IDs of clients with an old connection that is still closing. The connections date from a time before this node
    /// was last marked as up, so this node doesn't own the IDs.
    closing: BTreeSet<Arc<str>>,
    /// Time after which this node no longer waits for the deletion of outdated sessions.
    deadline: Monotonic,
    /// Store commit after which the deletion of outdated sessions is durable.
    deletion: Commit,
}

/// Persistent session on this node.
struct LocalSession {
    id: SessionId,
    client_id: Arc<str>,
    client: ClientHash,
}

impl StoredSessions {
    pub fn new(router: Arc<Router>, claims: Arc<Claims>, directory: Arc<SessionDirectory>) -> Self {
        StoredSessions {
            router,
            claims,
            directory,
            outdated: BTreeSet::new(),
            closing: BTreeSet::new(),
            deadline: Monotonic::default(),
            deletion: Commit::default(),
        }
    }

    /// Gives up the client IDs of all connections, because their clients were free to connect to other nodes while this
    /// one was down. The node becomes ready for clients after these connections have closed.
    pub fn give_up_connected_client_ids(&mut self) {
        self.closing.extend(self.connected_clients());
        if !self.closing.is_empty() {
            self.deadline = self.router.now().monotonic + OUTDATED_SESSION_TIMEOUT;
        }
    }

    /// Deletes sessions on this node that were ended in the metadata log while the node accepted no
    /// clients.
    pub fn end_outdated(&mut self, state: &ClusterState) {
        let store = self.directory.own_store();
        let ended = store.into_iter().flat_map(|it| state.ended_sessions(it));
        let ended: HashSet<_> = ended.collect();
        if ended.is_empty() {
            return;
        }
        let mut sessions = self.persistent_sessions(|_| ());
        sessions.retain(|session| ended.contains(&session.client));
        // Sorted, so that simulations are reproducible.
        sessions.sort_unstable_by_key(|session| session.id);
        // A session that another thread has just loaded is listed twice.
        sessions.dedup_by_key(|session| session.id);
        for session in sessions {
            self.delete_outdated_session(&session.client_id);
        }
    }

    /// Deletes a local session that has ended or was replaced on another node while this node was down. This must
    /// complete before this node reports that it is ready, because that report clears the metadata log's list of the
    /// store's ended sessions.
    fn delete_outdated_session(&mut self, client_id: &Arc<str>) {
        self.deadline = self.router.now().monotonic + OUTDATED_SESSION_TIMEOUT;
        self.outdated.insert(client_id.clone());
        // Discard the session's will. The client has since connected to another node, so subscribers would get the will
        // after the client's newer messages and take the client for offline.
        if let Some(session) = self.router.session(client_id) {
            self.router.discard_will(&session);
        }
        self.claims.end_local_session(client_id);
    }

    /// Returns whether all outdated connections on this node are closed and all outdated sessions are durably deleted.
    /// Also returns `true` after the timeout for this cleanup has passed.
    pub fn is_cleanup_complete(&mut self) -> bool {
        let router = &self.router;
        if router.now().monotonic >= self.deadline {
            self.outdated.clear();
            self.closing.clear();
            return true;
        }
        self.closing.retain(|client_id| {
            router
                .session(client_id)
                .is_some_and(|it| it.is_connected())
        });
        let before = self.outdated.len();
        self.outdated
            .retain(|client_id| router.session(client_id).is_some());
        if self.outdated.len() < before {
            self.deletion = router.last_recorded_log_position();
            router.expedite(self.deletion);
        }
        self.outdated.is_empty()
            && self.closing.is_empty()
            && router.is_committed(self.deletion, Durability::Full)
    }

    /// Returns the persistent sessions on this node in arbitrary order, except the internal ones that queue messages for
    /// other nodes. Includes the sessions that aren't loaded yet, and passes their records to `inspect` while the store
    /// is locked. A session that is loaded meanwhile may be listed twice.
    fn persistent_sessions(&self, mut inspect: impl FnMut(&SessionRecord)) -> Vec<LocalSession> {
        let mut sessions = Vec::with_capacity(self.router.total_sessions());
        let mut add = |id: SessionId, client_id: &Arc<str>| {
            if let Some(client) = self.directory.client_hash(client_id) {
                let client_id = client_id.clone();
                sessions.push(LocalSession {
                    id,
                    client_id,
                    client,
                });
            }
        };
        self.router.for_each_unloaded_session(|id, record| {
            inspect(record);
            add(id, &record.client_id);
        });
        for session in self.router.list_sessions(usize::MAX) {
            if session.is_stored() && !session.client_id.starts_with(NODE_CLIENT_ID_PREFIX) {
                add(session.id, &session.client_id);
            }
        }
        sessions
    }

    /// Returns commands that make the metadata log list the persistent sessions on this node. Deletes sessions whose
    /// client now has a session on another node.
    ///
    /// Also loads the sessions with a subscription that the metadata log lacks, so that it can be announced. The store
    /// may be outdated, restored or new to the cluster, or its last process has ended before the SUBACK.
    pub fn reconcile(&mut self, state: &ClusterState) -> Vec<Command> {
        let own_store = self.directory.own_store();
        let routes = own_store.and_then(|id| state.store(id));
        // This is read first, so that a connection that gets its session meanwhile is still found.
        let pinned = self.directory.pinned();
        let mut unrouted = Vec::new();
        let mut sessions = self.persistent_sessions(|record| {
            for (filter, subscription) in &record.subscriptions {
                let routed_qos = routes.and_then(|routes| routes.interest(filter).persistent);
                if routed_qos.is_none_or(|qos| qos < subscription.flags.qos() as u8) {
                    unrouted.push(filter.clone());
                }
            }
        });
        for filter in unrouted {
            self.router.load_subscribers_of(&filter);
        }
        let Some(store) = own_store else {
            return Vec::new();
        };
        sessions.retain(|session| !self.outdated.contains(&session.client_id));
        // In this order, consecutive lookups in the cluster state read the same pages.
        let key = |client: ClientHash| u128::from_be_bytes(client.0);
        sessions.sort_unstable_by_key(|session| key(session.client));
        sessions.dedup_by_key(|session| session.client);
        let is_stored = |client: ClientHash| {
            let found = sessions.binary_search_by_key(&key(client), |it| key(it.client));
            found.is_ok()
        };
        let is_logged_here = |client| state.session(client).is_some_and(|it| it.store == store);
        let mut differing: Vec<_> = sessions
            .iter()
            .filter(|it| !is_logged_here(it.client))
            .collect();
        let has_all_logged = sessions.len() - differing.len() == state.session_count(store);
        differing.sort_unstable_by_key(|session| session.id);
        // A connection that was placed while this node was alone has no entry yet. Existing entries stay as they are.
        let begin = |&client: &ClientHash| Command::BeginSession { client, store };
        let mut commands: Vec<_> = pinned.iter().map(begin).collect();
        for session in differing {
            let client = session.client;
            if state.session(client).is_some() {
                self.delete_replaced_session(&session.client_id);
            } else {
                commands.push(Command::BeginSession { client, store });
            }
        }
        if has_all_logged {
            return commands;
        }
        let is_here = |client| is_stored(client) || self.directory.has_bridge(client);
        for (client, logged) in state.sessions() {
            if logged.store == store && !is_here(client) && !pinned.contains(&client) {
                let generation = logged.generation;
                commands.push(Command::EndSession { client, generation });
            }
        }
        commands
    }

    /// Deletes the session of a client that has a newer one on another node.
    fn delete_replaced_session(&mut self, client_id: &Arc<str>) {
        let session = self.router.session(client_id);
        let messages = session.map_or(0, |session| session.queue_len());
        tracing::warn!(
            client_id = &**client_id,
            messages,
            "deleting session and its queued messages, the client has a newer session on another node"
        );
        self.delete_outdated_session(client_id);
    }

    /// Returns the IDs of all clients connected to this node, except reserved IDs and those of old connections that are
    /// being closed because this node was marked as down.
    pub fn connected_clients(&self) -> Vec<Arc<str>> {
        let sessions = self.router.connected_sessions().into_iter();
        let connected = sessions.filter(|it| !is_reserved_client_id(&it.client_id));
        let client_ids = connected.map(|session| session.client_id.clone());
        client_ids.filter(|id| !self.closing.contains(id)).collect()
    }

    /// Ends the queues for removed session stores that an earlier process has left.
    pub fn drop_leftover_queues(&self, state: &ClusterState) {
        let stores = (1..=u16::MAX).filter_map(StoreId::new);
        let created = stores
            .take_while(|store| state.store(*store).is_some() || state.is_store_removed(*store));
        for store in created.filter(|store| state.is_store_removed(*store)) {
            if self.router.node_queue(store.get()).is_some() {
                self.drop_queue(store);
            }
        }
    }

    /// Deletes this node's queue of outgoing messages for a session store that was removed from the cluster. Messages
    /// for shared subscriptions go to other members of those subscriptions. All other messages are dropped.
    pub fn drop_queue(&self, store: StoreId) {
        let queue = format!("{NODE_CLIENT_ID_PREFIX}{store}");
        self.claims.end_local_session(&queue);
    }
}

/// Returns the session store that a session is the queue for.
pub(crate) fn store_of_queue(client_id: &str) -> Option<StoreId> {
    let number = client_id.strip_prefix(NODE_CLIENT_ID_PREFIX)?;
    StoreId::new(number.parse().ok()?)
}

/// Deletes messages that are queued for nodes of an earlier cluster. The queues are named after the
/// IDs of session stores, which can belong to other nodes in a new cluster.
pub(crate) fn drop_queues(router: &Router, claims: &Claims) {
    let mut queues = router.list_sessions(usize::MAX);
    let originals = router
        .node_queue(SHARED_MESSAGES_ON_DISK_QUEUE_ID)
        .map(|it| it.id);
    queues.retain(|it| it.client_id.starts_with(NODE_CLIENT_ID_PREFIX) && Some(it.id) != originals);
    let messages: usize = queues.iter().map(|queue| queue.queue_len()).sum();
    if messages > 0 {
        tracing::warn!(
            messages,
            "deleted the messages that were queued for other nodes of this node's former cluster, because this node is starting a new cluster of which those nodes are not members"
        );
    }
    let ended = queues.iter().map(|queue| &queue.client_id);
    ended.for_each(|client_id| claims.end_local_session(client_id));
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use dunlin_metrics::Registry;
    use dunlin_router::AttachRequest;
    use dunlin_router::ports::NoStore;
    use dunlin_time::Clock;
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;
    use crate::testing::{Broker, MockTransport, apply_command, cluster_of_version, id};

    #[tokio::test]
    async fn a_session_whose_end_was_not_logged_is_ended_again_unless_its_entry_is_needed() {
        let broker = Broker::start();
        let mut state = cluster_of_version(5);
        let store = state.member(id(1)).unwrap().store;
        let directory = Arc::new(SessionDirectory::default());
        directory.set_cluster(*state.cluster().unwrap());
        directory.set_own_store(store);
        let hash = |id| directory.client_hash(id).unwrap();
        let [gone, back, connecting] = ["gone", "back", "connecting"].map(hash);
        for client in [gone, back, connecting] {
            apply_command(&mut state, 1, Command::BeginSession { client, store });
        }
        directory.pin(connecting);
        broker.connect(&"back".into()).await;

        let (evictions, _ended) = unbounded_channel();
        let claims = Claims::new(id(1), broker.transport.clone(), evictions, Arc::default());
        let mut stored =
            StoredSessions::new(broker.router.clone(), Arc::new(claims), directory.clone());
        let end = Command::EndSession {
            client: gone,
            generation: state.session(gone).unwrap().generation,
        };
        let client = connecting;
        let begin = Command::BeginSession { client, store };
        assert_eq!(stored.reconcile(&state), [begin, end]);
    }

    #[tokio::test]
    async fn only_node_queues_are_deleted_with_their_cluster() {
        let metrics = Arc::new(Registry::default());
        let store = Arc::new(NoStore);
        let router = Router::new(Default::default(), Clock::start(), store, metrics.clone());
        let dispatch = RefCell::new(router.dispatch(Some(0), metrics.register_thread()));
        for client_id in ["$node.0", "$node.2", "client"] {
            let request = AttachRequest {
                client_id: &client_id.into(),
                clean_start: true,
                session_expiry: u32::MAX,
                will: None,
                worker: 0,
                connection_number: u64::MAX,
                claimant: None,
            };
            let attached = router.attach(request, &dispatch).await;
            attached.expect("no other connection");
        }
        let (evictions, mut ended) = unbounded_channel();
        drop_queues(
            &router,
            &Claims::new(
                id(1),
                Arc::new(MockTransport::default()),
                evictions,
                Arc::default(),
            ),
        );
        let ended = std::iter::from_fn(|| ended.try_recv().ok());
        let ended: Vec<_> = ended.map(|ended| ended.client_id).collect();
        assert_eq!(ended, ["$node.2".into()]);
    }
}
