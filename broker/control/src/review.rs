//! Applies changed users and access rules to existing sessions, in steps that don't delay the main thread.
//!
//! A pass visits every session once. If users or rules change during a pass, the rest of that pass applies the new ones. One
//! more pass then covers the sessions that were visited earlier, however many changes have arrived meanwhile.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use dunlin_auth::Login;
use dunlin_connection::is_reserved_client_id;
use dunlin_router::{Router, Session};
use tokio::sync::watch;
use tokio::task::spawn_local;

use crate::session_terms::SessionTerms;
use crate::sessions;

/// Maximum number of sessions to which changed users and access rules are applied in a single call, which then takes
/// about a millisecond. With more sessions, a background task applies them in steps.
const MAX_IMMEDIATE_SESSIONS: usize = 1_000;

/// Reviews all sessions after each change of users or access rules that can affect them.
pub struct SessionReview(Rc<SessionReviewState>);

struct SessionReviewState {
    router: Arc<Router>,
    /// Changed users and access rules, which the background task is applying to one session after the other. `None`
    /// while that task doesn't run.
    terms: RefCell<Option<SessionTerms>>,
    progress: watch::Sender<Progress>,
    /// Whether a session has had a user name with [`Login::Unknown`]. A new user of that name ends such a session.
    has_unknown_logins: Cell<bool>,
}

/// Counts the changes of users and access rules: how many were requested, and how many are applied to all sessions.
#[derive(Clone, Copy, Default)]
struct Progress {
    requested: u64,
    completed: u64,
}

/// Handle to wait until all changes that were requested before its creation have been applied to all sessions.
pub struct ReviewCompletion {
    progress: watch::Receiver<Progress>,
    change: u64,
}

impl SessionReview {
    pub fn new(router: Arc<Router>) -> Self {
        SessionReview(Rc::new(SessionReviewState {
            router,
            terms: RefCell::default(),
            progress: watch::Sender::default(),
            has_unknown_logins: Cell::new(false),
        }))
    }

    /// Applies the users and access rules in `terms` to all sessions. With few sessions, this is complete when the call
    /// returns.
    pub fn apply_to_all_sessions(&self, terms: SessionTerms) {
        let shared = &self.0;
        let mut pending = shared.terms.borrow_mut();
        match &mut *pending {
            Some(pending) => pending.replace_with_newer(terms),
            None if terms.is_empty() => return,
            None if shared.router.total_sessions() <= MAX_IMMEDIATE_SESSIONS => {
                let mut sessions = shared.router.list_sessions(usize::MAX);
                // Sorted, so that simulations are reproducible.
                sessions.sort_unstable_by_key(|session| session.id);
                for session in sessions {
                    terms.enforce_on_session(&shared.router, &session);
                    shared.note_login(&session);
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

    /// Applies `terms` that [only add users](dunlin_catalog::Kinds::only_adds_users) to the previous ones. Visits the
    /// sessions only if a new user can displace one.
    pub fn apply_added_users(&self, terms: SessionTerms) {
        let mut policies = terms.policies.iter();
        let has_plugin = policies.any(|(_, policy)| policy.may_lose_logins_to_new_users());
        if has_plugin || self.0.has_unknown_logins.get() {
            self.apply_to_all_sessions(terms);
        } else if let Some(pending) = &mut *self.0.terms.borrow_mut() {
            // With its older users, a running pass would take the new ones for deleted.
            pending.replace_with_newer(terms);
        }
    }

    /// Takes note of a session that comes from another node, and that no pass has visited.
    pub fn note_arrival(&self, session: &Session) {
        self.0.note_login(session);
    }

    /// Returns a handle to wait until all changes requested so far have been applied to all sessions.
    pub fn completion(&self) -> ReviewCompletion {
        ReviewCompletion {
            progress: self.0.progress.subscribe(),
            change: self.0.progress.borrow().requested,
        }
    }
}

impl ReviewCompletion {
    /// Returns whether the changes have reached all sessions.
    pub fn is_complete(&self) -> bool {
        self.progress.borrow().completed >= self.change
    }

    /// Waits until the changes have reached all sessions.
    pub async fn wait(mut self) {
        // Waiting fails only at shutdown.
        let _ = self
            .progress
            .wait_for(|it| it.completed >= self.change)
            .await;
    }
}

impl SessionReviewState {
    fn note_login(&self, session: &Session) {
        let client = session.client_info();
        let is_unknown = client.user.is_some() && Login::decode(client.login) == Login::Unknown;
        if is_unknown && !is_reserved_client_id(&session.client_id) {
            self.has_unknown_logins.set(true);
        }
    }

    /// Applies the changed users and access rules to every session. Starts over if they change again meanwhile.
    async fn apply_access_changes_in_background(self: Rc<Self>) {
        loop {
            let change = self.progress.borrow().requested;
            sessions::for_each(&self.router, |session| {
                if let Some(terms) = &*self.terms.borrow() {
                    terms.enforce_on_session(&self.router, &session);
                    self.note_login(&session);
                }
            })
            .await;
            self.progress.send_modify(|it| it.completed = change);
            if self.progress.borrow().requested == change {
                self.terms.take();
                return;
            }
        }
    }
}
