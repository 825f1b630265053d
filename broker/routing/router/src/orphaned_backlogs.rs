//! Backlogs of ended sessions, whose messages from shared subscriptions go to other members.
//!
//! The store keeps such a session as an expired one until its backlog is empty. After a crash, the session is therefore
//! restored and ended again, unless its client has a new persistent session on this node.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use dunlin_session::SessionId;
use dunlin_time::Monotonic;
use parking_lot::Mutex;

use crate::subscriptions::groups::Group;

/// Orphaned backlog: an ended session whose stored messages must still go to other members of its shared subscriptions.
pub struct OrphanedBacklog {
    pub session: SessionId,
    pub ended_at: Monotonic,
    /// Shared subscriptions that the session has left.
    pub(crate) groups: Vec<Arc<Group>>,
    /// Whether the session ended here because it continues on another node. That node has all messages of the backlog,
    /// except those of the shared subscriptions in `groups`, so only these must be passed on.
    pub is_copy: bool,
    pub(crate) _guard: OrphanedBacklogRegistration,
}

/// Records that a client has an orphaned backlog on this node, or may be about to get one, until it is dropped.
pub(crate) struct OrphanedBacklogRegistration {
    guards: Arc<GuardCounts>,
    client_id: Arc<str>,
}

/// Number of [`OrphanedBacklogRegistration`]s by client ID. No other lock is taken while it is held.
type GuardCounts = Mutex<BTreeMap<Arc<str>, usize>>;

/// Backlogs of ended sessions whose messages must still go to other members of shared subscriptions. The store
/// processes them in round-robin order.
#[derive(Default)]
pub(crate) struct OrphanedBacklogs {
    // Bounded by the stored sessions with backlogs. No other lock is taken while it is held.
    waiting: Mutex<VecDeque<OrphanedBacklog>>,
    /// Clients that have an orphaned backlog, or may be about to get one. Unlike `waiting`, this includes the backlog
    /// on which the store is working.
    guards: Arc<GuardCounts>,
}

impl OrphanedBacklogs {
    pub fn add(&self, backlog: OrphanedBacklog) {
        self.waiting.lock().push_back(backlog);
    }

    pub fn take_next(&self) -> Option<OrphanedBacklog> {
        self.waiting.lock().pop_front()
    }

    /// Returns the sessions of the waiting backlogs that are [copies](OrphanedBacklog::is_copy).
    pub fn copies(&self) -> Vec<SessionId> {
        let waiting = self.waiting.lock();
        let copies = waiting.iter().filter(|backlog| backlog.is_copy);
        copies.map(|backlog| backlog.session).collect()
    }

    pub fn register_client(&self, client_id: &Arc<str>) -> OrphanedBacklogRegistration {
        *self.guards.lock().entry(client_id.clone()).or_default() += 1;
        OrphanedBacklogRegistration {
            guards: self.guards.clone(),
            client_id: client_id.clone(),
        }
    }

    /// Returns whether no [`OrphanedBacklogRegistration`] exists.
    pub fn is_empty(&self) -> bool {
        self.guards.lock().is_empty()
    }

    /// Returns whether an [`OrphanedBacklogRegistration`] exists for this client.
    pub fn contains(&self, client_id: &str) -> bool {
        self.guards.lock().contains_key(client_id)
    }
}

impl Drop for OrphanedBacklogRegistration {
    fn drop(&mut self) {
        let mut guards = self.guards.lock();
        if let Some(count) = guards.get_mut(&self.client_id) {
            *count -= 1;
            if *count == 0 {
                guards.remove(&self.client_id);
            }
        }
    }
}
