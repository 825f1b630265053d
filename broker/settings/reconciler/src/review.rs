//! Applies changed users and access rules to existing sessions, in steps that don't delay the main thread.
//!
//! A pass visits each session that a change may affect, connected clients first. If users or rules change during a pass, the
//! rest of that pass applies the new ones. One more pass then covers all changes that have arrived meanwhile.
//!
//! Passes leave out the stored sessions that aren't loaded yet. Each of these gets all changes so far when it is loaded.
//! A separate search loads those of deleted users, which would otherwise keep counting towards limits and quotas.

#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dunlin_auth::Login;
use dunlin_catalog::{Kind, Kinds};
use dunlin_connection::is_reserved_client_id;
use dunlin_router::{Router, Session};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::pacing::for_each_connected_first;
use crate::session_terms::SessionTerms;

/// Maximum number of sessions to which changed users and access rules are applied in a single call, which then takes
/// about a millisecond. With more sessions, a background task applies them in steps.
const MAX_IMMEDIATE_SESSIONS: usize = 1_000;
/// Time from a change to the search for unloaded sessions of deleted users. One search then covers a series of changes,
/// and a regular node has usually loaded all its sessions.
const SEARCH_DELAY: Duration = Duration::from_secs(5);

/// Reviews all sessions after each change of users or access rules that can affect them.
pub struct SessionReview(Rc<SessionReviewState>);

struct SessionReviewState {
    router: Arc<Router>,
    /// Changed users and access rules, which the background task is applying to one session after the other. `None`
    /// while that task doesn't run.
    terms: RefCell<Option<SessionTerms>>,
    /// Changes that have arrived during the current pass, for the next one.
    next_terms: RefCell<Option<SessionTerms>>,
    /// Users and access rules for sessions that are loaded later. The router drops them after the last session.
    load_terms: RefCell<Weak<SessionTerms>>,
    /// Number of changes that no finished search for unloaded sessions has covered. Its task runs while this isn't 0.
    unsearched_changes: Cell<u64>,
    progress: watch::Sender<Progress>,
    /// Whether a session has had a user name with [`Login::Unknown`]. A new user of that name ends such a session.
    has_unknown_logins: Arc<AtomicBool>,
}

/// Counts the changes of users and access rules: how many were requested, and how many are applied to all sessions.
#[derive(Clone, Copy, Default)]
struct Progress {
    requested: u64,
    completed: u64,
}

/// Handle to wait until all changes that were requested before its creation have been applied to all sessions.
pub struct ReviewCompletion {
    router: Arc<Router>,
    progress: watch::Receiver<Progress>,
    change: u64,
}

impl SessionReview {
    pub fn new(router: Arc<Router>) -> Self {
        SessionReview(Rc::new(SessionReviewState {
            router,
            terms: RefCell::default(),
            next_terms: RefCell::default(),
            load_terms: RefCell::default(),
            unsearched_changes: Cell::new(0),
            progress: watch::Sender::default(),
            has_unknown_logins: Arc::default(),
        }))
    }

    /// Applies the users and access rules in `terms` to all sessions. With few sessions, this is complete when the call
    /// returns.
    pub fn apply_to_all_sessions(&self, terms: SessionTerms) {
        let shared = &self.0;
        shared.update_has_logins(&terms);
        shared.apply_to_unloaded_sessions(&terms);
        if !terms.policies.is_empty() && !shared.router.are_all_sessions_loaded() {
            let earlier = shared.unsearched_changes.get();
            shared.unsearched_changes.set(earlier + 1);
            if earlier == 0 {
                spawn_local(shared.clone().load_sessions_of_deleted_users());
            }
        }
        let mut pending = shared.terms.borrow_mut();
        match &mut *pending {
            Some(pending) => {
                pending.replace_with_newer(terms.clone());
                match &mut *shared.next_terms.borrow_mut() {
                    Some(next) => next.replace_with_newer(terms),
                    next @ None => *next = Some(terms),
                }
            }
            None if terms.is_empty() => return,
            None if shared.router.total_sessions() <= MAX_IMMEDIATE_SESSIONS => {
                let mut sessions = shared.router.list_sessions(usize::MAX);
                // Sorted, so that simulations are reproducible.
                sessions.sort_unstable_by_key(|session| session.id);
                for session in sessions {
                    terms.enforce_on_session(&shared.router, &session);
                    note_login(&shared.has_unknown_logins, &session);
                }
                return;
            }
            None => {
                *pending = Some(terms);
                spawn_local(shared.clone().apply_access_changes_in_background());
            }
        }
        shared.progress.send_modify(|it| it.requested += 1);
    }

    /// Applies the `terms` that result from a change of the catalog to the sessions that it may affect.
    pub fn apply_change(&self, mut terms: SessionTerms, changed: &Kinds) {
        let mut policies = terms.policies.iter();
        let has_plugin = policies.any(|(_, policy)| policy.may_lose_logins_to_new_users());
        let may_displace = changed.creates_users()
            && (has_plugin || self.0.has_unknown_logins.load(Ordering::Relaxed));
        if changed.lists_ended_logins() && !may_displace {
            terms.has_new_rules = changed.contains(Kind::Rule);
            self.apply_to_users(terms, changed.ended_logins());
        } else {
            self.apply_to_all_sessions(terms);
        }
    }

    /// Applies `terms` that only end the logins of `users`. Visits no session if there are neither users nor new rules.
    fn apply_to_users(&self, mut terms: SessionTerms, users: &Arc<HashSet<String>>) {
        terms.only_users = Some(Arc::clone(users));
        if !users.is_empty() || terms.has_new_rules {
            self.apply_to_all_sessions(terms);
            return;
        }
        self.0.update_has_logins(&terms);
        self.0.apply_to_unloaded_sessions(&terms);
        // With its older users, a pass would take the new ones for deleted.
        for pass in [&self.0.terms, &self.0.next_terms] {
            if let Some(pending) = &mut *pass.borrow_mut() {
                pending.replace_with_newer(terms.clone());
            }
        }
    }

    /// Takes note of a session that comes from another node, and that no pass has visited.
    pub fn note_arrival(&self, session: &Session) {
        note_login(&self.0.has_unknown_logins, session);
    }

    /// Returns a handle to wait until all changes requested so far have been applied to all sessions.
    pub fn completion(&self) -> ReviewCompletion {
        ReviewCompletion {
            router: self.0.router.clone(),
            progress: self.0.progress.subscribe(),
            change: self.0.progress.borrow().requested,
        }
    }
}

impl ReviewCompletion {
    /// Returns whether the changes have reached all sessions.
    pub fn is_complete(&self) -> bool {
        self.router.are_all_sessions_loaded() && self.is_complete_for_loaded_sessions()
    }

    /// Returns whether no client and no message can reach a session that lacks the changes.
    pub fn is_complete_for_loaded_sessions(&self) -> bool {
        self.progress.borrow().completed >= self.change
    }

    /// Waits until the changes have reached all sessions.
    pub async fn wait(self) {
        // Otherwise, a later change could undo this one before it has ended a session that isn't loaded yet.
        self.router.load_all_sessions().await;
        self.wait_for_loaded_sessions().await;
    }

    /// Waits until no client and no message can reach a session that lacks the changes.
    pub async fn wait_for_loaded_sessions(mut self) {
        // Waiting fails only at shutdown.
        let _ = self
            .progress
            .wait_for(|it| it.completed >= self.change)
            .await;
    }
}

impl SessionReviewState {
    /// Tells the router whether any listener has logins, if `terms` contain the listeners.
    fn update_has_logins(&self, terms: &SessionTerms) {
        if let Some(listeners) = &terms.listeners {
            let has_logins = listeners.iter().any(|it| it.access.load().supports_login());
            self.router.set_has_logins(has_logins);
        }
    }

    /// Makes the router apply `newer` and all earlier changes to each session that it loads from now on.
    fn apply_to_unloaded_sessions(&self, newer: &SessionTerms) {
        if self.router.are_all_sessions_loaded() {
            return;
        }
        let earlier = self.load_terms.borrow().upgrade();
        let mut terms = earlier.as_deref().cloned().unwrap_or_default();
        terms.replace_with_newer(newer.clone());
        let terms = Arc::new(terms);
        *self.load_terms.borrow_mut() = Arc::downgrade(&terms);
        let router = Arc::downgrade(&self.router);
        let has_unknown_logins = self.has_unknown_logins.clone();
        let enforce = move |session: &Arc<Session>| {
            if let Some(router) = router.upgrade() {
                terms.enforce_on_session(&router, session);
                note_login(&has_unknown_logins, session);
            }
        };
        self.router.set_load_hook(Box::new(enforce));
    }

    /// Loads the stored sessions of deleted users, which ends them. Repeats this if users change meanwhile.
    async fn load_sessions_of_deleted_users(self: Rc<Self>) {
        while self.unsearched_changes.get() > 0 {
            sleep(SEARCH_DELAY).await;
            let covered = self.unsearched_changes.get();
            let terms = self.load_terms.borrow().upgrade();
            if let Some(terms) = terms {
                self.router
                    .load_sessions_of_clients(|client_id, client| {
                        terms.is_user_deleted(client_id, client)
                    })
                    .await;
            }
            let remaining = self.unsearched_changes.get() - covered;
            self.unsearched_changes.set(remaining);
        }
    }

    /// Applies the changed users and access rules to the sessions. Starts over if they change again meanwhile.
    async fn apply_access_changes_in_background(self: Rc<Self>) {
        // The first pass covers the changes from before its start.
        self.next_terms.take();
        while self.terms.borrow().is_some() {
            let change = self.progress.borrow().requested;
            let is_affected = |session: &Session| {
                let terms = self.terms.borrow();
                terms.as_ref().is_some_and(|it| it.may_affect(session))
            };
            for_each_connected_first(&self.router, is_affected, |session| {
                if let Some(terms) = &*self.terms.borrow() {
                    terms.enforce_on_session(&self.router, session);
                    note_login(&self.has_unknown_logins, session);
                }
            })
            .await;
            self.progress.send_modify(|it| it.completed = change);
            self.terms.replace(self.next_terms.take());
        }
    }
}

fn note_login(has_unknown_logins: &AtomicBool, session: &Session) {
    let is_unknown = session.read_client(|client| {
        client.user.is_some() && Login::decode(client.login) == Login::Unknown
    });
    if is_unknown && !is_reserved_client_id(&session.client_id) {
        has_unknown_logins.store(true, Ordering::Relaxed);
    }
}
