//! End of sessions on this node, mostly because their clients have moved to other nodes.

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{Dispatch, Router, drain_node_queue};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::attaching::Eviction;
use crate::clients::stored_sessions::store_of_queue;
use crate::messages::earlier_queues::EARLIER_QUEUES_TIMEOUT;
use crate::node::Node;

/// Timeout for other nodes to confirm the will of a session that is being ended, and for the disk
/// to record the end of the session.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between attempts to end a session, if this node itself has decided to end it. If another node asked for
/// that, this node doesn't retry, because the other node repeats its request.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Time for which a client that has reconnected to another node waits until its earlier messages have left this node's
/// queues. If they haven't by then, the other node relays the client's connection to this node.
const QUEUED_MESSAGES_TIMEOUT: Duration = Duration::from_millis(300);

/// Interval between checks whether the queued messages of a client are delivered.
const QUEUED_MESSAGES_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Ends the sessions in the queue of [`Node::take_evictions`] while the node is running, mostly
/// because their clients have moved to other nodes. Only the first call has an effect. A node that
/// was down becomes ready for clients only after its outdated sessions have ended, or after a
/// timeout.
pub async fn run_evictions(node: Arc<Node>, router: Arc<Router>, dispatch: Rc<RefCell<Dispatch>>) {
    let Some(mut evictions) = node.take_evictions() else {
        return;
    };
    while let Some(eviction) = evictions.recv().await {
        let (node, router, dispatch) = (node.clone(), router.clone(), dispatch.clone());
        spawn_local(async move { evict(eviction, &node, &router, &dispatch).await });
    }
}

/// Waits briefly until the messages of a client's ended sessions have left this node's queues. Returns whether they have.
pub(super) async fn wait_for_queued_messages(node: &Node, client_id: &str) -> bool {
    let start = Instant::now();
    while node.claims().queued.contains(client_id) {
        // No client is relayed to a node that stops, so only waiting keeps its messages in order.
        let limit = if node.is_draining() {
            EARLIER_QUEUES_TIMEOUT
        } else {
            QUEUED_MESSAGES_TIMEOUT
        };
        if start.elapsed() >= limit {
            return false;
        }
        sleep(QUEUED_MESSAGES_POLL_INTERVAL).await;
    }
    true
}

async fn evict(
    eviction: Eviction,
    node: &Node,
    router: &Arc<Router>,
    dispatch: &Rc<RefCell<Dispatch>>,
) {
    node.moves().wait_for(&eviction.client_id).await;
    if !node.claims().attaching.is_requested(&eviction) {
        return;
    }
    redistribute_shared_messages(&eviction.client_id, node, router, dispatch).await;
    while let Err(error) = end_session(&eviction, node, router, dispatch).await {
        let client_id = &eviction.client_id;
        tracing::debug!(
            client_id = &**client_id,
            error,
            "cannot end session whose client moved to another node, retrying"
        );
        if eviction.request.is_some() {
            return;
        }
        sleep(RETRY_INTERVAL).await;
        node.moves().wait_for(client_id).await;
        if node.is_session_local(client_id) == Some(true) {
            // The client has created a new session on this node in the meantime.
            return;
        }
    }
    node.claims()
        .confirm_eviction(&eviction, !node.is_draining());
}

/// Passes the messages for shared subscriptions to other members, if a session is the queue for a removed store.
async fn redistribute_shared_messages(
    client_id: &str,
    node: &Node,
    router: &Router,
    dispatch: &RefCell<Dispatch>,
) {
    let Some(store) = store_of_queue(client_id) else {
        return;
    };
    let Some(queue) = router.node_queue(store.get()) else {
        return;
    };
    // If the store was not removed from this cluster, the queue is left over from an earlier cluster. Delete it at
    // once, because a new store may get the same store ID.
    let view = node.view().await;
    if !view.is_some_and(|view| view.state.is_store_removed(store)) {
        return;
    }
    // Wait for a lease. Without one, this node may not know the current members of the shared subscriptions.
    while !router.may_serve(router.now().monotonic) {
        sleep(RETRY_INTERVAL).await;
    }
    // If there are no shared subscriptions, the queue is not read, because its backlog may be long.
    if router.has_groups() || node.has_remote_groups() {
        drain_node_queue(&queue, dispatch).await;
    }
}

/// Ends a session permanently. A persistent session is only ended if the eviction is forced, or if the metadata log
/// assigns the session to another node. Otherwise it is kept, and the client's new connection resumes it as usual.
async fn end_session(
    eviction: &Eviction,
    node: &Node,
    router: &Arc<Router>,
    dispatch: &Rc<RefCell<Dispatch>>,
) -> Result<(), String> {
    let client_id = &eviction.client_id;
    let is_persistent = router.session(client_id).is_some_and(|it| it.is_stored());
    if is_persistent && !eviction.is_forced && node.is_session_local(client_id) != Some(false) {
        return Ok(());
    }
    // Delays the release of the client ID until other nodes have received the session's will and messages.
    let _guard = node.claims().attaching.begin_eviction(client_id.clone());
    let evicted = router.evict(client_id, dispatch).await;
    // After the response, the requesting node ends the client's entry, so no newer connection may rely on it.
    let mut is_entry_needed = false;
    if eviction.is_forced
        && eviction.request.is_some()
        && let Some(client) = node.directory().client_hash(client_id)
    {
        // The end of a stored session has already proposed this.
        if !is_persistent {
            node.placer().end_unused_entry(client_id, client);
        }
        is_entry_needed = node.placer().is_entry_needed(client_id, client);
    }
    if let Some(acks) = evicted.map_err(|error| error.to_string())? {
        // A node that does not confirm the will in time must not block the client's new connection.
        let _ = timeout(CONFIRMATION_TIMEOUT, acks.wait()).await;
    }
    if let Some(removed) = node.wills().pending_will_removal_acks(client_id) {
        // No timeout: a backup node could otherwise publish the will after the client has connected again.
        removed.wait().await;
    }
    if is_entry_needed {
        return Err("the client has connected to this node again".into());
    }
    if eviction.request.is_some() {
        // After a timeout, the response tells the other node that messages of the client are still queued here.
        wait_for_queued_messages(node, client_id).await;
    }
    if is_persistent || eviction.is_forced {
        // The end of the session must be on disk. Otherwise, the session could reappear after a
        // crash.
        let ended = timeout(
            CONFIRMATION_TIMEOUT,
            router.wait_for_commit(router.last_recorded_log_position()),
        );
        ended
            .await
            .map_err(|_| "the disk did not record the end of the session in time")?;
    }
    Ok(())
}
