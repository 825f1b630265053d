//! Disconnects many clients as fast as the workers close connections, without making other clients wait behind them.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{ANY_CONNECTION, Router, Session};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use crate::sessions;

/// Number of connections that may wait to be closed. A worker needs about 10 ms for them.
const MAX_CLOSING: usize = 256;
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Longest wait for the workers. Connections that don't react must not prolong the access of other clients.
const MAX_WAIT: Duration = Duration::from_millis(20);
/// Time after which a task yields to other tasks.
const STEP: Duration = Duration::from_millis(2);

/// Pace of a task that disconnects clients.
pub struct Pace {
    /// Sessions whose connections may not have seen their request to close yet.
    closing: Vec<Arc<Session>>,
    step_start: Instant,
}

impl Pace {
    pub fn start() -> Self {
        Pace {
            closing: Vec::new(),
            step_start: Instant::now(),
        }
    }

    /// Takes note of a session whose client may just have been disconnected.
    pub fn note(&mut self, session: &Arc<Session>) {
        if is_closing(session) {
            self.closing.push(session.clone());
        }
    }

    /// Waits if the workers are behind, and yields if the task has run for a while.
    pub async fn pause_if_needed(&mut self) {
        if self.closing.len() >= MAX_CLOSING {
            self.wait_for_workers().await;
        }
        if self.step_start.elapsed() >= STEP {
            yield_now().await;
            self.step_start = Instant::now();
        }
    }

    async fn wait_for_workers(&mut self) {
        let deadline = Instant::now() + MAX_WAIT;
        while Instant::now() < deadline {
            self.closing.retain(|session| is_closing(session));
            // The remaining half keeps the workers busy until more follow.
            if self.closing.len() <= MAX_CLOSING / 2 {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
        self.closing.clear();
    }
}

/// Calls `visit`, which may disconnect the client, once for each loaded session of a client or bridge that is selected.
/// Connected clients come first, so that offline sessions don't prolong their access. `is_selected` must be cheap.
pub async fn for_each_connected_first(
    router: &Router,
    is_selected: impl Fn(&Session) -> bool,
    mut visit: impl FnMut(&Arc<Session>),
) {
    let mut pace = Pace::start();
    // Lives until the end, so that no other session gets one of the addresses in `visited`.
    let connected = router.connected_sessions();
    let mut visited = HashSet::new();
    for session in &connected {
        if session.is_client() && is_selected(session) {
            visited.insert(Arc::as_ptr(session).addr());
            visit(session);
            pace.note(session);
        }
        pace.pause_if_needed().await;
    }

    let mut others = Vec::new();
    sessions::for_each_loaded(router, |session| {
        if is_selected(&session) && !visited.contains(&Arc::as_ptr(&session).addr()) {
            others.push(session);
        }
    })
    .await;
    for session in others {
        visit(&session);
        pace.note(&session);
        pace.pause_if_needed().await;
    }
}

fn is_closing(session: &Session) -> bool {
    session.is_connection_asked_to_close(ANY_CONNECTION)
}
