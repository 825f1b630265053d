//! Applies changed users and access rules to existing sessions, in steps that don't delay the main thread.
//!
//! A pass visits every session once. If users or rules change during a pass, the rest of that pass applies the new ones. One
//! more pass then covers the sessions that were visited earlier, however many changes have arrived meanwhile.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_router::Router;
use tokio::sync::watch;
use tokio::task::spawn_local;

use crate::session_terms::SessionTerms;
use crate::sessions;

/// Maximum number of sessions to which changed users and access rules are applied in a single call, which then takes
/// about a millisecond. With more sessions, a background task applies them in steps.
const MAX_IMMEDIATE_SESSIONS: usize = 1_000;

/// Reviews all sessions after each change of users or access rules.
pub struct SessionReview(Rc<SessionReviewState>);

struct SessionReviewState {
    router: Arc<Router>,
    /// Changed users and access rules, which the background task is applying to one session after the other. `None`
    /// while that task doesn't run.
    terms: RefCell<Option<SessionTerms>>,
    progress: watch::Sender<Progress>,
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
    /// Applies the changed users and access rules to every session. Starts over if they change again meanwhile.
    async fn apply_access_changes_in_background(self: Rc<Self>) {
        loop {
            let change = self.progress.borrow().requested;
            sessions::for_each(&self.router, |session| {
                if let Some(terms) = &*self.terms.borrow() {
                    terms.enforce_on_session(&self.router, &session);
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
