//! Disconnect events for clients whose node has failed together with its backup nodes, as in a power failure.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{Dispatch, OnlineScan, Presence, Router};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};

use crate::clients::requests::{ClaimOutcome, ConflictPolicy};
use crate::node::Node;

/// Pause after each page of presence states that is scanned. It makes the CPU load independent of the number of
/// clients.
const PAGE_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for claiming a client ID. After a timeout, the client is checked again in the next scan.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);

/// Publishes disconnect events for clients that are reported as online although no node owns their ID. Never returns.
pub(super) async fn end_orphans(
    node: Arc<Node>,
    router: Arc<Router>,
    dispatch: Rc<RefCell<Dispatch>>,
) {
    let mut late_events = None;
    loop {
        let mut scan = OnlineScan::default();
        while let Some(mut clients) = scan.next_page(&router) {
            clients.retain(|it| must_check_online_state_of(&node, it));
            sleep(PAGE_INTERVAL).await;
            // This has its own task, because it can wait for the disks of other nodes.
            if node.not_ready_reason().is_none()
                && late_events.as_ref().is_none_or(JoinHandle::is_finished)
                && Presence(&router).has_late_disconnects()
            {
                let router = router.clone();
                let dispatch = dispatch.clone();
                late_events = Some(spawn_local(async move {
                    Presence(&router).publish_late_disconnects(&dispatch).await
                }));
            }
            for client_id in clients
                .iter()
                .filter(|it| must_check_online_state_of(&node, it))
            {
                // Try to become the owner of the client ID. This fails if the client is connected, or if another node
                // is already publishing the client's disconnect event.
                let claim = timeout(
                    CLAIM_TIMEOUT,
                    node.claims().claim(client_id, ConflictPolicy::GiveUp),
                );
                if let Ok(Ok(ClaimOutcome::Granted(_guard))) = claim.await
                    && !node.moves().is_moving(client_id)
                {
                    dispatch
                        .borrow_mut()
                        .report_offline_if_connection_node_failed(client_id, false);
                }
                node.release_if_unused(client_id);
            }
        }
    }
}

/// Returns whether this node must check if a client is wrongly reported as online. This is the task of the node with
/// the client's persistent session or, without such a session, of the client ID's coordinator if it knows no owner.
fn must_check_online_state_of(node: &Node, client_id: &str) -> bool {
    node.not_ready_reason().is_none()
        && !node.moves().is_moving(client_id)
        && match node.directory().owner_of_client(client_id) {
            Some(owner) => owner == node.id(),
            None => node.claims().coordinates_unowned_id(client_id),
        }
}
