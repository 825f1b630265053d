//! Loading of stored sessions while the broker already serves clients. Decision 098 explains the design.
//!
//! Locking a client ID in the directory loads its session, and planning a message loads the sessions that may match. A
//! worker may wait for the load of one other session, which reads no disk. The main thread loads the rest in steps, and
//! frees the index. Tasks that need all sessions, such as lists and the deletion of a tenant, run the same steps first.
//! Those that only concern connections, wills or queued messages skip postponed sessions.
//!
//! A failover instance doesn't load the rest. Once an hour, it loads the sessions that expire within two hours. A
//! reload loads all. Postponed sessions count towards limits, quotas and metrics. An expired one can't be resumed, but
//! is counted until it is loaded.
//!
//! A session gets all changes of users and rules while it is loaded, before a client or message can reach it. The node
//! that answers an operator's change first loads all its sessions. Other nodes and instances check the stored
//! identities five seconds later, and load only the sessions of deleted users, which ends them.

use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::{ClientIdentity, SessionRecord};
use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_session::SessionId;
use dunlin_time::WallTime;

use super::Router;
use crate::restore::{RestoredSession, restored_client_info};
use crate::restore_plan::RestorePlan;
use crate::sessions::client_info::ClientInfo;
use crate::sessions::session::Session;
use crate::sessions::unloaded::{LoadHook, Loader};

/// Number of sessions that a task loads before it lets other tasks run.
const SESSIONS_PER_STEP: usize = 128;
/// Approximate memory that loading adds for a session, and for each of its subscriptions.
const BYTES_PER_SESSION: u64 = 400;
const BYTES_PER_SUBSCRIPTION: u64 = 160;

impl Router {
    /// Takes on the sessions that `plan` postpones. They count towards all limits at once. Each is loaded from the store
    /// when its client ID is used, when a message may match one of its filters, or by [`Router::load_all_sessions`].
    pub fn postpone_sessions(self: &Arc<Self>, plan: RestorePlan, counters: &WorkerCounters) {
        let usage = plan.usage;
        if usage.sessions == 0 {
            return;
        }
        let directory = &self.sessions.directory;
        directory.count_unloaded(usage.sessions);
        self.sessions.memory.add(usage.bytes);
        counters.add(Counter::SubscriptionsLoaded, usage.subscriptions as u64);
        for (name, sessions) in &usage.tenants {
            let account = self.tenants().account(name);
            account.sessions.add(*sessions);
        }
        let router = Arc::downgrade(self);
        let loader: Loader = Box::new(move |id| router.upgrade()?.load_postponed(id));
        let memory_bytes = usage.sessions as u64 * BYTES_PER_SESSION
            + usage.subscriptions as u64 * BYTES_PER_SUBSCRIPTION;
        directory.unloaded.set(
            plan.ids,
            &plan.is_postponed,
            plan.index,
            memory_bytes,
            loader,
        );
    }

    /// Returns whether all stored sessions are known to be loaded.
    pub fn are_all_sessions_loaded(&self) -> bool {
        self.sessions.directory.unloaded.is_empty()
    }

    /// Returns an estimate of the memory that loading all postponed sessions adds, or 0 once they are loaded.
    pub fn unloaded_memory_bytes(&self) -> u64 {
        self.sessions.directory.unloaded.memory_bytes()
    }

    /// Loads the stored sessions that expire before `deadline`. Yields to other tasks in between.
    pub async fn load_sessions_expiring_before(&self, deadline: WallTime) {
        for ids in self
            .sessions
            .directory
            .unloaded
            .ids()
            .chunks(SESSIONS_PER_STEP)
        {
            let mut expiring = Vec::new();
            self.store.visit_sessions(ids, &mut |_, record| {
                let expiry = Duration::from_secs(record.expiry.into());
                if record
                    .disconnected_at()
                    .is_none_or(|at| at + expiry < deadline)
                {
                    expiring.push(record.client_id.clone());
                }
            });
            for client_id in expiring {
                self.sessions.directory.unloaded.load_client(&client_id);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Loads the stored sessions for whose client ID and client `is_wanted` returns `true`. Skips sessions without a
    /// stored identity. Yields to other tasks in between.
    pub async fn load_sessions_of_clients(&self, is_wanted: impl Fn(&str, ClientInfo) -> bool) {
        let unloaded = &self.sessions.directory.unloaded;
        for ids in unloaded.ids().chunks(SESSIONS_PER_STEP) {
            // The identities are copied, so that `is_wanted` doesn't run while the store is locked.
            let mut clients = Vec::with_capacity(ids.len());
            self.store.visit_sessions(ids, &mut |_, record| {
                clients.push((record.client_id.clone(), record.identity.clone()));
            });
            for (client_id, identity) in clients {
                let Some(identity) = identity.as_deref().and_then(ClientIdentity::decode) else {
                    continue;
                };
                let client = restored_client_info(&identity, identity.listener.as_str().into());
                if is_wanted(&client_id, client) {
                    unloaded.load_client(&client_id);
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Loads the remaining stored sessions. Yields to other tasks in between.
    pub async fn load_all_sessions(&self) {
        while self.load_some_sessions() {
            tokio::task::yield_now().await;
        }
    }

    /// Does one step of [`Router::load_all_sessions`]. Returns whether another step is needed.
    pub fn load_some_sessions(&self) -> bool {
        self.load_sessions(SESSIONS_PER_STEP)
    }

    /// Loads up to `count` stored sessions. Returns whether more may be left.
    pub fn load_sessions(&self, count: usize) -> bool {
        self.sessions.directory.unloaded.load_next(count)
    }

    /// Loads the stored sessions that have this topic filter.
    pub fn load_subscribers_of(&self, filter: &str) {
        let unloaded = &self.sessions.directory.unloaded;
        unloaded.load_subscribers_of_filter(filter);
    }

    /// Sets the function that gets each session that is loaded from now on, before any client or message does. It runs
    /// on any thread, and must use no other session. All sessions that it won't get are loaded when this returns.
    pub fn set_load_hook(&self, hook: LoadHook) {
        self.sessions.directory.unloaded.set_hook(hook);
    }

    /// Calls `visit` for each stored session that isn't loaded, oldest first. `visit` runs while the store is locked, so
    /// it must be quick, and must not use the router. To miss no session that is being loaded, call this before
    /// [`Router::list_sessions`]; both may then include it.
    pub fn for_each_unloaded_session(&self, mut visit: impl FnMut(SessionId, &SessionRecord)) {
        let ids = self.sessions.directory.unloaded.ids();
        self.store.visit_sessions(&ids, &mut visit);
    }

    /// Returns the client IDs of the stored sessions that aren't loaded, oldest first.
    pub fn unloaded_client_ids(&self) -> Vec<Arc<str>> {
        let mut client_ids = Vec::new();
        self.for_each_unloaded_session(|_, record| client_ids.push(record.client_id.clone()));
        client_ids
    }

    /// Returns the session of a client like [`Router::session`], but doesn't load it.
    pub fn session_if_loaded(&self, client_id: &str) -> Option<Arc<Session>> {
        self.sessions.directory.get_if_loaded(client_id)
    }

    fn load_postponed(&self, id: SessionId) -> Option<Arc<Session>> {
        let record = self.store.session(id);
        debug_assert!(record.is_some(), "only a loaded session can end");
        let record = record?;
        let now = self.now();
        let state = record.state(Vec::new());
        let restored = RestoredSession::from_record(id, &record, Vec::new(), state, now.wall);
        if let Some(cluster) = self.cluster() {
            for (subscription, state) in &restored.subscriptions {
                cluster.subscription_loaded(subscription, state.flags.qos());
            }
        }
        // The loaded session charges its tenant itself.
        if let Some(account) = self.tenants().owner_of(&record.client_id) {
            account.sessions.subtract(1);
        }
        let worker = self.first_worker_of(id);
        let is_counted = true;
        let sessions = &self.sessions;
        let subscriptions = &self.subscriptions;
        Some(restored.insert_into(sessions, subscriptions, worker, None, now, is_counted))
    }
}
