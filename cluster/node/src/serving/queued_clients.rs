//! Release of client IDs once the queued messages of their clients have reached other nodes, see `clients/queued.rs`.

use std::sync::Arc;
use std::time::Duration;

use dunlin_router::Router;
use tokio::time::{sleep, timeout};

use crate::clients::queued::count_waiting;
use crate::node::Node;

/// Interval between checks how many queued messages other nodes have acknowledged.
const TICK: Duration = Duration::from_millis(50);

/// Gives up this node's ownership of a client ID once other nodes have acknowledged all queued messages that the client
/// has published. The client can then be served by any node. Never returns.
pub(super) async fn release_client_ids_after_queue_delivery(node: Arc<Node>, router: Arc<Router>) {
    let queued = &node.claims().queued;
    loop {
        queued.wait_for_undelivered().await;
        sleep(TICK).await;
        for (store, added) in queued.undelivered() {
            // Messages queued during the count increase `waiting` but not `added`. The number of delivered messages is
            // then underestimated, which is safe: client IDs are only released later.
            let Ok(Some(waiting)) = timeout(TICK, count_waiting(&router, store)).await else {
                continue;
            };
            for client_id in queued.mark_delivered_and_take_finished_clients(
                store,
                added.saturating_sub(waiting as u64),
            ) {
                node.release_if_unused(&client_id);
            }
        }
    }
}
