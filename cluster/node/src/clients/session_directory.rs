//! Lookup of persistent sessions and of the nodes that serve them.
//!
//! Threads that accept clients read a clone of the session locations, which follows each change and is renewed after
//! one change per 1,024 sessions. With a new clone after each entry, every entry would copy the list of all pages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use dashmap::{DashMap, DashSet};
use dunlin_meta::{
    ClientHash, ClusterIdentity, ClusterState, Epoch, Incarnation, Member, MemberStatus, NodeId,
    PersistentSession, SessionTable, StoreId,
};
use foldhash::fast::RandomState;
use parking_lot::{Mutex, RwLock};
use sha2::{Digest, Sha256};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use crate::metadata::planned_stop::PlannedStop;

/// Time within which a session store is expected to be served again. It starts when the owner stops on purpose, when
/// the owner of a store with a replica fails, or when the store begins to move or to start.
const EXPECTED_STORE_DOWNTIME: Duration = Duration::from_secs(30);
/// Time for which clients may still wait for a session store after it is served again, because this node's link to the
/// store's owner may come up later.
const LINK_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// The directory shares the sessions of the cluster state again after one change for this many sessions. Each change
/// duplicates at most a page of about a hundred sessions, so about a tenth of them exist twice at most.
const SESSIONS_PER_UNSHARED_CHANGE: usize = 1024;
/// Nodes that support this cluster version check the owners of sessions, and send relayed clients back.
const OWNER_CHECK_VERSION: u16 = 7;

/// Persistent sessions according to the metadata log, for threads that accept clients.
#[derive(Default)]
pub(crate) struct SessionDirectory {
    cluster: ArcSwap<Option<ClusterIdentity>>,
    /// Clone of the table in the cluster state, with which it shares most of its memory. Only the thread that applies
    /// the metadata log changes it.
    sessions: RwLock<SessionTable>,
    /// Number of pins of each client's entry: at most one for each connection or bridge that is being placed.
    pins: Mutex<BTreeMap<ClientHash, usize>>,
    /// Number of changes of `sessions` after which it is replaced with a new clone.
    changes_until_sharing: AtomicUsize,
    /// Bridges and webhooks that run on this node, with or without a persistent session.
    bridges: DashSet<ClientHash, RandomState>,
    /// Number of this node's session store, or 0 if the node is not in a cluster yet.
    own_store: AtomicU16,
    /// Node that currently serves each session store. Stores that no node serves are missing.
    owners: DashMap<StoreId, NodeId, RandomState>,
    /// Session stores that are expected to be served again soon. Each has the incarnation (period of ownership) for
    /// which the wait began, and the time at which clients stop waiting.
    expected: DashMap<StoreId, (Incarnation, Instant), RandomState>,
    /// For each session store, the latest incarnation (period of ownership) that ended with a planned shutdown of the
    /// owner, and the owner's epoch at that time.
    stopped: DashMap<StoreId, (Incarnation, Epoch), RandomState>,
    /// Session stores with a replica whose owner was marked as down, and the time until which their failover is
    /// expected.
    failing_over: DashMap<StoreId, Instant, RandomState>,
    /// Session stores that are only in memory, so that their sessions end with their node.
    in_memory: ArcSwap<BTreeSet<StoreId>>,
    members_changed: Notify,
    /// Members that don't support [`OWNER_CHECK_VERSION`].
    without_owner_check: ArcSwap<BTreeSet<NodeId>>,
    /// Node names by the number of their session store.
    node_names: ArcSwap<BTreeMap<u16, String>>,
}

impl SessionDirectory {
    /// Sets the identity of this node's cluster, which contains the key for hashing client IDs.
    pub fn set_cluster(&self, cluster: ClusterIdentity) {
        self.cluster.store(Arc::new(Some(cluster)));
    }

    /// Returns the hash that identifies a client in the metadata log, or `None` if this node is not
    /// in a cluster yet.
    pub fn client_hash(&self, client_id: &str) -> Option<ClientHash> {
        let cluster = (**self.cluster.load())?;
        let mut hash = Sha256::new_with_prefix(cluster.client_id_key);
        hash.update(client_id);
        let digest = hash.finalize();
        digest.first_chunk().copied().map(ClientHash)
    }

    /// Returns the ID of this node's session store, or `None` if the node is not in a cluster yet.
    pub fn own_store(&self) -> Option<StoreId> {
        StoreId::new(self.own_store.load(Ordering::Relaxed))
    }

    pub fn set_own_store(&self, store: StoreId) {
        self.own_store.store(store.get(), Ordering::Relaxed);
    }

    /// Returns whether this node's session store has the client's persistent session, or `None` if
    /// the client has none. Only considers metadata log entries that this node has applied.
    pub fn is_session_local(&self, client_id: &str) -> Option<bool> {
        let session = self.session(self.client_hash(client_id)?)?;
        Some(Some(session.store) == self.own_store())
    }

    pub fn session(&self, client: ClientHash) -> Option<PersistentSession> {
        self.sessions.read().get(client)
    }

    /// Keeps this node from ending a client's entry, until [`unpin`](Self::unpin) is called.
    pub fn pin(&self, client: ClientHash) {
        *self.pins.lock().entry(client).or_default() += 1;
    }

    /// Removes a pin. If it was the client's last one, calls `if_last` while new pins wait.
    pub fn unpin(&self, client: ClientHash, if_last: impl FnOnce()) {
        let mut pins = self.pins.lock();
        let count = pins.remove(&client).unwrap_or_default();
        debug_assert!(count > 0, "each pin is removed once");
        if count > 1 {
            pins.insert(client, count - 1);
        } else {
            if_last();
        }
    }

    /// Calls `action` while new pins wait. Returns `None` instead if the client's entry is pinned.
    pub fn unless_pinned<T>(&self, client: ClientHash, action: impl FnOnce() -> T) -> Option<T> {
        let pins = self.pins.lock();
        (!pins.contains_key(&client)).then(action)
    }

    /// Returns the clients whose entries are pinned.
    pub fn pinned(&self) -> BTreeSet<ClientHash> {
        self.pins.lock().keys().copied().collect()
    }

    pub fn insert(&self, client: ClientHash, session: PersistentSession) {
        self.sessions.write().insert(client, session);
        self.count_change();
    }

    pub fn remove(&self, client: ClientHash, session: PersistentSession) {
        let logged = self.sessions.read().get(client);
        if logged == Some(session) {
            self.sessions.write().remove(client);
            self.count_change();
        }
    }

    fn count_change(&self) {
        let left = self.changes_until_sharing.load(Ordering::Relaxed);
        self.changes_until_sharing
            .store(left.saturating_sub(1), Ordering::Relaxed);
    }

    /// Replaces all sessions with those of the cluster state, without copying them.
    pub fn share_sessions(&self, sessions: &SessionTable) {
        self.replace_sessions(sessions.clone());
        let changes = 1 + sessions.len() / SESSIONS_PER_UNSHARED_CHANGE;
        self.changes_until_sharing.store(changes, Ordering::Relaxed);
    }

    /// Frees the memory that changes have duplicated, if there were many. `sessions` are those of the cluster state,
    /// and the directory must have all their changes.
    ///
    /// Sharing after every log entry would be slow, because the next change of the state copies its list of pages.
    pub fn share_sessions_if_due(&self, sessions: &SessionTable) {
        if self.changes_until_sharing.load(Ordering::Relaxed) == 0 {
            self.share_sessions(sessions);
        }
    }

    fn replace_sessions(&self, sessions: SessionTable) {
        // Readers don't wait while the previous table is freed.
        let previous = std::mem::replace(&mut *self.sessions.write(), sessions);
        drop(previous);
    }

    /// Returns the number of sessions in a store.
    pub fn count_sessions(&self, store: StoreId) -> usize {
        self.sessions.read().count_in(store)
    }

    /// Removes a session store with all its sessions.
    pub fn remove_store(&self, store: StoreId) {
        // A clone is changed, so that readers don't wait while all sessions are visited.
        let mut sessions = self.sessions.read().clone();
        sessions.retain_stores(|other| *other != store);
        self.replace_sessions(sessions);
        self.changes_until_sharing.store(0, Ordering::Relaxed);
        self.owners.remove(&store);
        self.expected.remove(&store);
        self.stopped.remove(&store);
        self.failing_over.remove(&store);
    }

    pub fn record_local_bridge(&self, client: ClientHash) {
        self.bridges.insert(client);
    }

    pub fn remove_bridge(&self, client: ClientHash) {
        self.bridges.remove(&client);
    }

    pub fn has_bridge(&self, client: ClientHash) -> bool {
        self.bridges.contains(&client)
    }

    pub fn owner(&self, store: StoreId) -> Option<NodeId> {
        self.owners.get(&store).map(|owner| *owner)
    }

    /// Returns whether a session store is only in memory. Only reliable while no node serves the store.
    pub fn is_in_memory(&self, store: StoreId) -> bool {
        self.in_memory.load().contains(&store)
    }

    /// Returns whether a node checks that a session belongs to the user of a connecting client.
    pub fn checks_session_owners(&self, node: NodeId) -> bool {
        !self.without_owner_check.load().contains(&node)
    }

    /// Returns the node that serves a client's persistent session.
    pub fn owner_of_client(&self, client_id: &str) -> Option<NodeId> {
        self.owner(self.session(self.client_hash(client_id)?)?.store)
    }

    /// Returns whether the store with a client's persistent session will probably be served again within moments.
    pub fn is_session_available_soon(&self, client_id: &str) -> bool {
        let session = self.client_hash(client_id).and_then(|it| self.session(it));
        session.is_some_and(|session| self.is_store_available_soon(session.store))
    }

    /// Returns whether a session store will probably be served again within moments.
    pub fn is_store_available_soon(&self, store: StoreId) -> bool {
        let failover = self.failing_over.get(&store).map(|until| *until);
        let expected = self.expected.get(&store).map(|expected| expected.1);
        failover.max(expected) > Some(Instant::now())
    }

    /// Returns whether the given incarnation (period of ownership) of a session store ended with a planned shutdown of
    /// its owner.
    pub fn has_stopped(&self, store: StoreId, incarnation: Incarnation) -> bool {
        self.stopped
            .get(&store)
            .is_some_and(|it| it.0 == incarnation)
    }

    /// Returns whether a member has marked itself as down since it last came up, as it does in a planned shutdown.
    pub fn has_shut_down_gracefully(&self, member: &Member) -> bool {
        let stop = self.stopped.get(&member.store);
        stop.is_some_and(|it| it.1 == member.epoch)
    }

    /// Returns a future that completes when the status of a member or the owner of a store changes after this call.
    pub fn members_changed(&self) -> Notified<'_> {
        self.members_changed.notified()
    }

    /// Waits until `condition` holds, which is checked whenever the status of a member or the owner of a store changes.
    pub async fn wait_for_members(&self, condition: impl Fn() -> bool) {
        loop {
            let change = self.members_changed();
            if condition() {
                return;
            }
            change.await;
        }
    }

    /// Records that a node has stopped on purpose, so that its session store will be served again soon.
    pub fn note_planned_stop(&self, stop: PlannedStop) {
        let until = Instant::now() + EXPECTED_STORE_DOWNTIME;
        self.expected.insert(stop.store, (stop.incarnation, until));
        self.stopped
            .insert(stop.store, (stop.incarnation, stop.epoch));
    }

    /// Records that a session store is expected to be served again soon. Repeated calls for the same incarnation
    /// (period of ownership) of the store don't extend the time.
    fn expect_store_available_soon(&self, store: StoreId, incarnation: Incarnation) {
        let known = self.expected.get(&store).map(|expected| expected.0);
        if known != Some(incarnation) {
            let until = Instant::now() + EXPECTED_STORE_DOWNTIME;
            self.expected.insert(store, (incarnation, until));
        }
    }

    /// Updates the names of the cluster's members and the nodes that serve session stores.
    pub fn update_members(&self, state: &ClusterState) {
        let older = state
            .members()
            .filter(|member| member.node.versions.newest < OWNER_CHECK_VERSION);
        let older = older.map(|member| member.node.id);
        self.without_owner_check.store(Arc::new(older.collect()));
        // A store's first owner announces the number of its copies, unless the store is in memory.
        let in_memory = state
            .stores()
            .filter(|(_, store)| store.wanted_copies.is_none());
        let in_memory = in_memory.map(|(id, _)| id);
        self.in_memory.store(Arc::new(in_memory.collect()));
        for (store, record) in state.stores() {
            // After a store's owner is removed, the node with the replica becomes the owner, but does not serve the
            // store before a failover. So an owner only counts if the store is its own.
            match state.ready_owner(store) {
                Some(owner) => {
                    self.owners.insert(store, owner.node.id);
                    self.failing_over.remove(&store);
                    if let Some(mut expected) = self.expected.get_mut(&store) {
                        expected.1 = expected.1.min(Instant::now() + LINK_GRACE_PERIOD);
                    }
                }
                None => {
                    // The owner is about to serve the store if it got the store after it last came up, or if it is
                    // starting.
                    let is_arriving = state.member(record.owner).is_ok_and(|it| {
                        record.incarnation.0 > it.epoch.0 || it.status == MemberStatus::Starting
                    });
                    if is_arriving {
                        self.expect_store_available_soon(store, record.incarnation);
                    } else if self.owners.contains_key(&store) && !record.followers.is_empty() {
                        let until = Instant::now() + EXPECTED_STORE_DOWNTIME;
                        self.failing_over.insert(store, until);
                    }
                    self.owners.remove(&store);
                }
            }
        }
        let names = state.members().map(|member| {
            let name = member.node.name.clone();
            (member.store.get(), name)
        });
        self.node_names.store(Arc::new(names.collect()));
        self.members_changed.notify_waiters();
    }

    /// Returns the name of the node that a session store belongs to.
    pub fn node_name(&self, store: u16) -> Option<String> {
        self.node_names.load().get(&store).cloned()
    }
}

#[cfg(test)]
mod tests {
    use dunlin_meta::Generation;

    use super::*;

    fn client(number: u64) -> ClientHash {
        ClientHash(u128::from(number).to_be_bytes())
    }

    fn session(store: u16, generation: u64) -> PersistentSession {
        PersistentSession {
            store: StoreId::new(store).unwrap(),
            generation: Generation(generation),
        }
    }

    #[test]
    fn changes_of_the_directory_and_of_the_state_are_independent() {
        let mut table = SessionTable::default();
        table.insert(client(1), session(1, 1));
        table.insert(client(2), session(2, 2));
        let directory = SessionDirectory::default();
        directory.share_sessions(&table);
        table.remove(client(1));
        directory.remove(client(1), session(1, 7));
        assert_eq!(directory.session(client(1)), Some(session(1, 1)));

        let store = session(2, 2).store;
        directory.insert(client(3), session(2, 3));
        assert_eq!(directory.count_sessions(store), 2);
        directory.remove_store(store);
        assert_eq!(directory.count_sessions(store), 0);
        directory.remove(client(1), session(1, 1));
        assert_eq!(directory.session(client(1)), None);
        assert!(table.iter().eq([(client(2), session(2, 2))]));
    }

    #[test]
    fn an_entry_stays_pinned_until_its_last_pin_is_removed() {
        let directory = SessionDirectory::default();
        directory.pin(client(1));
        directory.pin(client(1));
        directory.unpin(client(1), || panic!("one pin is left"));
        assert_eq!(directory.unless_pinned(client(1), || 7), None);
        assert_eq!(directory.unless_pinned(client(2), || 7), Some(7));

        let mut was_last = false;
        directory.unpin(client(1), || was_last = true);
        assert!(was_last);
        assert!(directory.pinned().is_empty());
    }

    #[test]
    fn a_large_table_is_shared_again_only_after_several_changes() {
        let mut table = SessionTable::default();
        for number in 1..=2 * SESSIONS_PER_UNSHARED_CHANGE as u64 {
            table.insert(client(number), session(1, number));
        }
        let directory = SessionDirectory::default();
        directory.share_sessions(&table);
        // Only sharing brings this session into the directory.
        table.insert(client(0), session(2, 1));
        for number in 1..=3 {
            assert_eq!(directory.session(client(0)), None);
            table.remove(client(number));
            directory.remove(client(number), session(1, number));
            directory.share_sessions_if_due(&table);
        }
        assert_eq!(directory.session(client(0)), Some(session(2, 1)));
    }
}
