//! Disconnects clients gradually, so that they don't all reconnect to other nodes at the same time.

use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_connection::is_reserved_client_id;
use dunlin_router::{Router, Session};
use tokio::time::sleep;

const STEP_INTERVAL: Duration = Duration::from_millis(100);

/// Disconnects the clients of these sessions evenly over `time`. Stops early when `should_continue` returns `false`.
pub async fn disconnect_gradually(
    sessions: &[Arc<Session>],
    reason: &'static str,
    time: Duration,
    should_continue: impl Fn() -> bool,
) {
    let steps = (time.as_millis() / STEP_INTERVAL.as_millis()).max(1) as usize;
    for chunk in sessions.chunks(sessions.len().div_ceil(steps).max(1)) {
        if !should_continue() {
            return;
        }
        for session in chunk {
            session.disconnect(ReasonCode::UseAnotherServer, reason);
        }
        sleep(STEP_INTERVAL).await;
    }
}

/// Returns the sessions whose clients can move to another node. Excludes clients that are connected to another node,
/// bridges, and connections between nodes.
pub fn drainable_sessions(router: &Router) -> Vec<Arc<Session>> {
    let mut sessions = router.connected_sessions();
    sessions.retain(|session| {
        !session.client_info().is_relayed && !is_reserved_client_id(&session.client_id)
    });
    sessions
}
