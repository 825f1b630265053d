//! Disconnect events for clients whose node has failed together with its backup nodes, as in a power failure.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{Dispatch, OnlineScan, Presence};
use tokio::task::{JoinHandle, spawn_local, yield_now};
use tokio::time::{sleep, timeout};

use crate::clients::requests::{ClaimOutcome, ConflictPolicy};
use crate::node::Node;

/// Pause after each page of presence states that is scanned. It makes the CPU load independent of the number of
/// clients.
const PAGE_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for claiming a client ID. After a timeout, the client is checked again in the next scan.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks of the client IDs that this node may own without a connection.
const UNUSED_IDS_INTERVAL: Duration = Duration::from_secs(1);
/// Number of client IDs that are checked before other tasks of the thread can run.
const IDS_PER_STEP: usize = 256;

/// Publishes disconnect events for clients that are reported as online although no node owns their ID. Never returns.
pub(super) async fn end_orphans(node: Arc<Node>, dispatch: Rc<RefCell<Dispatch>>) {
    let router = dispatch.borrow().router().clone();
    let mut late_events = None;
    // Whether the last scan and the pages since then have found nothing to check, while the process was idle.
    let mut is_quiet = false;
    loop {
        let mut scan = OnlineScan::default();
        let mut is_scan_quiet = true;
        while let Some(mut clients) = scan.next_page(&router) {
            clients.retain(|it| must_check_online_state_of(&node, it));
            if !clients.is_empty()
                || node.ticks().is_busy()
                || Presence(&router).has_late_disconnects()
            {
                is_quiet = false;
                is_scan_quiet = false;
            }
            if is_quiet {
                node.ticks().next_poll(PAGE_INTERVAL).await;
            } else {
                sleep(PAGE_INTERVAL).await;
            }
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
                end_if_orphaned(&node, &dispatch, client_id).await;
            }
        }
        is_quiet = is_scan_quiet;
    }
}

/// Publishes disconnect events for clients that are reported as online while this node owns their ID without a
/// connection, for example because a client gave up during its claim. [`end_orphans`] skips these clients, because their
/// coordinator knows an owner. Never returns.
pub(super) async fn end_orphans_with_unused_ids(node: Arc<Node>, dispatch: Rc<RefCell<Dispatch>>) {
    let router = dispatch.borrow().router().clone();
    loop {
        node.claims().possibly_unused.wait_until_marked().await;
        sleep(UNUSED_IDS_INTERVAL).await;
        // The first timeout postpones the remaining checks, so that new client IDs don't pile up meanwhile.
        let mut is_responsive = true;
        let client_ids = node.claims().possibly_unused.take();
        for (index, client_id) in client_ids.into_iter().enumerate() {
            if index > 0 && index.is_multiple_of(IDS_PER_STEP) {
                yield_now().await;
            }
            // The node with a persistent session checks its client, whichever node owns the ID.
            if !Presence(&router).is_online_without_local_connection(&client_id)
                || node.directory().owner_of_client(&client_id).is_some()
            {
                continue;
            }
            if is_responsive && node.not_ready_reason().is_none() {
                is_responsive = end_if_orphaned(&node, &dispatch, &client_id).await;
            } else {
                node.claims().possibly_unused.mark(&client_id);
            }
        }
    }
}

/// Reports a client as offline if this node can become the owner of its ID, and has no connection of the client. Returns
/// whether the coordinator of the ID has responded in time.
async fn end_if_orphaned(node: &Node, dispatch: &RefCell<Dispatch>, client_id: &Arc<str>) -> bool {
    // The claim fails if the client is connected to another node, or if another node is already publishing the
    // client's disconnect event.
    let claim = node.claims().claim(client_id, ConflictPolicy::GiveUp);
    let outcome = timeout(CLAIM_TIMEOUT, claim).await;
    let has_responded = outcome.is_ok();
    if matches!(outcome, Ok(Ok(ClaimOutcome::Granted(_)))) && !node.moves().is_moving(client_id) {
        dispatch
            .borrow_mut()
            .report_offline_if_connection_node_failed(client_id, false);
    }
    // The guard in the outcome would prevent the release.
    drop(outcome);
    node.release_if_unused(client_id);
    has_responded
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
