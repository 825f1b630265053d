//! The planned shutdown of a simulated process, with the steps of the server's `serve/shutdown.rs`.

use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_connection::ListenerAdmissions;
use dunlin_node::Node;
use dunlin_router::Router;
use tokio::time::{sleep, timeout};

/// The server's default for `drain_timeout`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between disconnecting two clients.
const STEP_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const REASON: &str = "the server is shutting down";

/// Disconnects clients with clean sessions one by one and then all others, so that the node can stop. The sessions are
/// not handed over, because the simulator starts no failover instances.
pub async fn drain(node: &Node, router: &Router, admissions: &ListenerAdmissions) {
    node.start_draining();
    let drained = async {
        let reason = if node.has_live_peers() {
            let mut sessions = router.list_sessions(usize::MAX);
            sessions.retain(|session| session.is_connected() && !session.is_persistent());
            // Sorted, so that simulations are reproducible.
            sessions.sort_unstable_by_key(|session| session.id);
            for session in sessions {
                session.disconnect(ReasonCode::UseAnotherServer, REASON);
                sleep(STEP_INTERVAL).await;
            }
            node.finish_wills().await;
            ReasonCode::UseAnotherServer
        } else {
            ReasonCode::ServerShuttingDown
        };
        router.shut_down(reason, REASON);
        while admissions.connections() > 0 {
            sleep(POLL_INTERVAL).await;
        }
    };
    // The server also stops if connections are still open after the timeout.
    let _ = timeout(DRAIN_TIMEOUT, drained).await;
    node.finish_wills().await;
}
