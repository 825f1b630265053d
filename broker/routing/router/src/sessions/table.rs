//! Table of all sessions on this node, including the queues of messages for other nodes.
//!
//! A queue for another node contains QoS 2 messages for its sessions, and QoS 1 messages while the node is unreachable
//! or slow. Such a queue is a session, too. Its client is the other node, which connects to receive the messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dunlin_journal::{Change, RecentTexts};
use dunlin_session::{Delivery, SessionId, SessionState};
use dunlin_time::Clock;
use parking_lot::Mutex;

use super::detached::DetachedSession;
use super::directory::{Directory, DirectoryEntry, SessionOwner};
use super::leftovers::CleanupQueue;
use super::memory_limit::SessionMemory;
use super::session::{NODE_CLIENT_ID_PREFIX, QueueOwner, Session};
use crate::ports::Urgency;
use crate::settings::Settings;
use crate::store_log::StoreLog;
use crate::tenants::Tenants;
use crate::ticks::Ticks;

pub(crate) struct SessionTable {
    pub directory: Directory,
    pub tenants: Arc<Tenants>,
    pub memory: Arc<SessionMemory>,
    /// Messages from the long queues of ended sessions, whose memory isn't freed yet.
    pub discarded: CleanupQueue<Delivery>,
    /// Names of the listeners of restored sessions.
    // No other lock is taken while it is held.
    pub restored_listeners: Mutex<RecentTexts>,
    pub(super) store: StoreLog,
    pub(super) maximum_sessions: usize,
    clock: Clock,
    /// Next number for a session, connection or observer.
    next_unique_id: AtomicU64,
}

impl SessionTable {
    pub fn new(
        settings: &Settings,
        clock: Clock,
        store: StoreLog,
        memory: Arc<SessionMemory>,
        ticks: Arc<Ticks>,
    ) -> Self {
        SessionTable {
            directory: Directory::new(clock.now().monotonic, memory.clone(), ticks),
            memory,
            discarded: CleanupQueue::new(),
            restored_listeners: Mutex::default(),
            tenants: Arc::default(),
            store,
            maximum_sessions: settings.maximum_sessions,
            clock,
            next_unique_id: AtomicU64::new(1),
        }
    }

    /// Returns a new number that is unique among the sessions, connections and observers of this process.
    pub fn next_unique_id(&self) -> u64 {
        self.next_unique_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Reserves all session numbers up to `last`, so that new sessions don't reuse the ID of a stored one.
    pub fn reserve_session_ids_up_to(&self, last: SessionId) {
        let next = last.number().saturating_add(1);
        self.next_unique_id.fetch_max(next, Ordering::Relaxed);
    }

    pub fn next_session_id(&self) -> SessionId {
        SessionId::new(0, self.next_unique_id())
    }

    /// Returns the number of queued messages of a client's session. For an offline client, this includes messages that
    /// were sent but not acknowledged.
    pub fn pending_messages(&self, client_id: &str) -> usize {
        let mut shard = self.directory.lock(client_id);
        shard.entry().map_or(0, |entry| {
            let is_client = entry.session.owner() == QueueOwner::Client;
            let unacknowledged = match &entry.owner {
                SessionOwner::Detached(detached) if is_client => detached.unacknowledged_len(),
                // A node or bridge isn't done with its queue until it has also got each PUBREL.
                SessionOwner::Detached(detached) => detached.inflight_len(),
                SessionOwner::Connection => 0,
            };
            unacknowledged + entry.session.queue_len()
        })
    }

    /// Returns whether a client's session is missing, or is offline without queued or unacknowledged messages.
    pub fn is_offline_and_empty(&self, client_id: &str) -> bool {
        let mut shard = self.directory.lock(client_id);
        shard.entry().is_none_or(|entry| {
            matches!(&entry.owner, SessionOwner::Detached(detached) if detached.inflight_len() == 0)
                && entry.session.queue_len() == 0
                && entry.session.queued_and_reserved() == 0
        })
    }

    /// Returns the queue of messages for sessions on another node, and creates it if necessary. `store_id` is the ID of
    /// that node's session store.
    pub fn get_or_create_node_queue(&self, store_id: u16) -> Arc<Session> {
        self.get_or_create_queue(&format!("{NODE_CLIENT_ID_PREFIX}{store_id}"))
    }

    /// Returns the internal session that serves as the message queue for another node, a declared queue or a stream. If
    /// there is none with this reserved client ID, creates it as an offline session that never expires.
    pub fn get_or_create_queue(&self, client_id: &str) -> Arc<Session> {
        let mut shard = self.directory.lock(client_id);
        if let Some(entry) = shard.entry() {
            return entry.session.clone();
        }
        let id = self.next_session_id();
        let session = Session::new(id, client_id.into(), 0, self.store.is_durable());
        let session = Arc::new(session);
        let now = self.clock.now();
        session.set_persistent(true);
        let expiry = u32::MAX;
        let state = SessionState::default();
        let created = Change::SessionCreated {
            session: id,
            client_id: session.client_id.clone(),
            expiry,
            will: None,
        };
        let disconnected = Change::SessionDisconnected {
            session: id,
            at: now.wall,
            expiry,
            will: false,
        };
        if self.store.is_durable() {
            self.store.record(&[created, disconnected], Urgency::Later);
        }
        shard.insert(DirectoryEntry {
            session: session.clone(),
            owner: SessionOwner::Detached(
                DetachedSession::new(state, expiry, None, now.wall, now).into(),
            ),
            connection_number: 0,
        });
        session
    }
}
