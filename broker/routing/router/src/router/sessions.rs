//! Lookup and restore of sessions, and the state that ended connections leave.

use std::sync::Arc;

use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_session::SessionId;
use dunlin_time::Now;

use super::Router;
use crate::restore::RestoredSession;
use crate::sessions::backlog_transfer::BacklogTransfer;
use crate::sessions::disconnects::DisconnectRecord;
use crate::sessions::session::{NODE_CLIENT_ID_PREFIX, Session};
use crate::will_access::WillAccess;

impl Router {
    /// Returns the session of a client, if it has one on this node.
    pub fn session(&self, client_id: &str) -> Option<Arc<Session>> {
        self.sessions.directory.get(client_id)
    }

    /// Returns up to `limit` loaded sessions in arbitrary order. Those that aren't loaded yet are offline clients without
    /// wills, queued messages or shared subscriptions. Call [`Router::load_all_sessions`] first to include them.
    pub fn list_sessions(&self, limit: usize) -> Vec<Arc<Session>> {
        self.sessions.directory.list(limit)
    }

    /// Returns the sessions with a connection, in arbitrary order. Offline sessions add almost nothing to the cost.
    pub fn connected_sessions(&self) -> Vec<Arc<Session>> {
        let mut sessions = self.sessions.directory.list_owned();
        sessions.retain(|session| session.is_connected());
        sessions
    }

    /// Returns the loaded sessions in one shard of the session directory, in arbitrary order, or `None` after the last
    /// shard. Tasks that visit all sessions should use [`Router::for_each_loaded_session`].
    pub fn sessions_in_shard(&self, shard: usize) -> Option<Vec<Arc<Session>>> {
        self.sessions.directory.sessions_in_shard(shard)
    }

    /// Calls `visit` for each [loaded](Router::list_sessions) session, in arbitrary order. Yields to other tasks in
    /// between: 50,000 sessions take 10 ms.
    pub async fn for_each_loaded_session(&self, mut visit: impl FnMut(Arc<Session>)) {
        const SESSIONS_PER_STEP: usize = 500;
        let shards = (0..).map_while(|shard| self.sessions_in_shard(shard));
        let shards =
            shards.inspect(|sessions| sessions.iter().for_each(|session| session.prefetch()));
        for (visited, session) in (1..).zip(shards.flatten()) {
            visit(session);
            if visited % SESSIONS_PER_STEP == 0 {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns the number of sessions, connected or offline, loaded or not. Includes the queues for other nodes.
    pub fn total_sessions(&self) -> usize {
        self.sessions.directory.len()
    }

    /// Returns the queue of messages for sessions on another node, if it exists. `store_id` is the ID of that node's
    /// session store.
    pub fn node_queue(&self, store_id: u16) -> Option<Arc<Session>> {
        self.session(&format!("{NODE_CLIENT_ID_PREFIX}{store_id}"))
    }

    /// Returns whether this node has queued messages for sessions on another node. `store_id` is the ID of that node's
    /// session store.
    pub fn has_messages_for(&self, store_id: u16) -> bool {
        self.pending_messages(&format!("{NODE_CLIENT_ID_PREFIX}{store_id}")) > 0
    }

    /// Returns whether the queue for another node's session store has neither messages nor a connection, which could
    /// have some in flight.
    pub fn is_node_queue_offline_and_empty(&self, store_id: u16) -> bool {
        let client_id = format!("{NODE_CLIENT_ID_PREFIX}{store_id}");
        self.sessions.is_offline_and_empty(&client_id)
    }

    /// Returns the number of queued messages of a client's session. For an offline client, this includes messages that
    /// were sent but not acknowledged.
    pub fn pending_messages(&self, client_id: &str) -> usize {
        self.sessions.pending_messages(client_id)
    }

    /// Reserves all session numbers up to `last`, so that new sessions don't reuse the ID of a stored one.
    pub fn reserve_session_ids_up_to(&self, last: SessionId) {
        self.sessions.reserve_session_ids_up_to(last);
    }

    /// Restores a session. If it has expired, [`Router::run_due_timers`] ends it later.
    pub fn restore(&self, restored: RestoredSession, now: Now, counters: &WorkerCounters) {
        self.insert_session(restored, None, now, counters);
    }

    /// Adds a stored session. `transfer` is set if the session is moving to this node.
    pub(crate) fn insert_session(
        &self,
        restored: RestoredSession,
        transfer: Option<BacklogTransfer>,
        now: Now,
        counters: &WorkerCounters,
    ) {
        let count = restored.subscriptions.len();
        counters.add(Counter::SubscriptionsLoaded, count as u64);
        let worker = self.first_worker_of(restored.id);
        let is_counted = false;
        let sessions = &self.sessions;
        let subscriptions = &self.subscriptions;
        restored.insert_into(sessions, subscriptions, worker, transfer, now, is_counted);
    }

    /// Returns the worker of a stored session until its client connects, so that such sessions spread over the workers.
    pub(super) fn first_worker_of(&self, session: SessionId) -> u16 {
        (session.number() % u64::from(self.settings.workers.max(1))) as u16
    }

    /// Completes the restore. Raises the memory limit of sessions if the restored ones exceed it.
    pub fn finish_restore(&self) {
        self.sessions.memory.raise_limit_to_used();
    }

    /// Records how a connection ended, for [`Router::disconnects`].
    pub fn record_disconnect(&self, record: DisconnectRecord) {
        self.disconnects.add(record);
    }

    /// Returns how the last connections of a client ended, newest first, at most `limit` of them.
    pub fn disconnects(&self, client_id: &str, limit: usize) -> Vec<DisconnectRecord> {
        self.disconnects.for_client(client_id, limit)
    }

    /// Sets the check for delayed and stored wills, and for the wills of failed nodes.
    pub fn set_will_access(&self, access: Arc<dyn WillAccess>) {
        *self.will_access.lock() = Some(access);
    }

    /// Returns whether published wills are still in the store, because other nodes have not confirmed them. The next
    /// owner of the store would publish them again.
    pub fn has_unconfirmed_wills(&self) -> bool {
        !self.unconfirmed_wills.is_empty()
    }
}
