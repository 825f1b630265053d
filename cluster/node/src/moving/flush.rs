//! Flush, a step of a move. When a flush ends, all messages that were published on any node before the flush began have
//! reached their session stores.

use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::NodeId;
use dunlin_router::Router;
use tokio::time::{sleep, timeout};

use super::stream::{MoveError, MoveStream, STEP_TIMEOUT};
use crate::frames::moves::MoveFrame;
use crate::node::Node;
use crate::serving::queued_clients::count_waiting;

/// Interval between checks whether another node has acknowledged the messages in its queue.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Streams to all other nodes that serve a session store.
pub(super) struct Flusher(Vec<MoveStream>);

impl Flusher {
    pub async fn open(node: &Node, owners: &[NodeId]) -> Result<Self, MoveError> {
        let mut streams = Vec::new();
        for owner in owners.iter().filter(|it| **it != node.id()) {
            streams.push(MoveStream::open(node, *owner).await?);
        }
        Ok(Flusher(streams))
    }

    /// Waits until all messages published so far on any node have reached their session stores. Each node first applies
    /// the log entries that this node has applied.
    pub async fn flush(&mut self, node: &Node, router: &Router) -> Result<(), MoveError> {
        let index = node.moves().applied_log_index().reached();
        for stream in &mut self.0 {
            stream.send(MoveFrame::Flush { index }).await?;
        }
        wait_until_published_messages_delivered(node, router, index).await?;
        for stream in &mut self.0 {
            stream.expect(MoveFrame::Done {}, STEP_TIMEOUT).await?;
        }
        Ok(())
    }
}

/// Applies the log up to `index`, and then waits until the messages that were published on this node so far have
/// reached all their session stores.
pub(super) async fn wait_until_published_messages_delivered(
    node: &Node,
    router: &Router,
    index: u64,
) -> Result<(), MoveError> {
    let flush = async {
        node.moves().wait_until_applied(index).await;
        router.wait_for_running_publishes().await;
        let links: Vec<_> = node.links().load().values().cloned().collect();
        let confirmations = Arc::default();
        links
            .iter()
            .for_each(|link| link.wait_for_all_threads(&confirmations));
        confirmations.wait().await;
        // Only now wait for this node's queues for other nodes to be delivered. During the wait above, unconfirmed
        // messages may have been moved into these queues.
        let queued = &node.claims().queued;
        let ends = links.iter().map(|link| link.store.get());
        let ends: Vec<_> = ends
            .map(|store| (store, queued.last_queued_message_position(store)))
            .collect();
        for (store, end) in ends {
            loop {
                let later = queued.last_queued_message_position(store) - end;
                if count_waiting(router, store)
                    .await
                    .is_some_and(|waiting| waiting as u64 <= later)
                {
                    break;
                }
                sleep(CHECK_INTERVAL).await;
            }
        }
    };
    timeout(STEP_TIMEOUT, flush).await?;
    // The flush fails if this node's disk is full. The node then refuses messages from other nodes' queues, and they
    // would be resent later, out of order.
    let is_available =
        node.not_ready_reason().is_none() && !node.is_draining() && !router.is_storage_low();
    is_available.then_some(()).ok_or(MoveError::Unavailable)
}
