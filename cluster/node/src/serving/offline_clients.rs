//! Release of the IDs of offline clients with a persistent session, so that their coordinators keep nothing for them.
//! Decision 018 explains when that is safe.

use std::sync::Arc;
use std::time::Duration;

use dunlin_router::Router;
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::node::Node;

/// Minimum time between a disconnect and the release of its client ID. The client's last messages and its disconnect
/// event have usually reached the other nodes by then.
const DELAY: Duration = Duration::from_secs(1);
/// Number of client IDs that are released before other tasks of the thread can run.
const IDS_PER_STEP: usize = 256;

/// Action for the ID of a client that has disconnected.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Release,
    Keep,
    CheckAgain,
}

/// Gives up this node's ownership of the IDs of clients that have disconnected from a persistent session. Never returns.
pub(super) async fn release_ids_of_offline_clients(node: Arc<Node>, router: Arc<Router>) {
    let claims = node.claims();
    loop {
        let client_ids = claims.offline.take().await;
        sleep(DELAY).await;
        for step in client_ids.chunks(IDS_PER_STEP) {
            for client_id in step {
                let mut action = Action::Keep;
                // The session is examined inside `release`, which first rules out a connection that is about to attach.
                claims.release(client_id, || {
                    action = choose_action(&node, &router, client_id);
                    action != Action::Release
                });
                if action == Action::CheckAgain {
                    claims.offline.add(client_id);
                }
            }
            yield_now().await;
        }
    }
}

fn choose_action(node: &Node, router: &Router, client_id: &str) -> Action {
    // The end of a session releases its client ID.
    let Some(session) = router.session(client_id) else {
        return Action::Keep;
    };
    if !session.is_stored() || session.is_connected() {
        return Action::Keep;
    }
    // If a clean start ends the session, connections on all nodes must wait for its will and its queued messages.
    let claims = node.claims();
    if session.has_will() || claims.queued.has_messages_of(session.id) {
        return Action::Keep;
    }
    let directory = node.directory();
    let client = directory.client_hash(client_id);
    let logged = client.and_then(|client| directory.session(client));
    let Some(logged) = logged.filter(|logged| Some(logged.store) == directory.own_store()) else {
        return Action::Keep;
    };
    // A node that doesn't know the session yet only learns of it by taking the client ID from this node.
    if claims.offline.is_known_to_all_nodes(logged.generation) {
        Action::Release
    } else {
        Action::CheckAgain
    }
}
