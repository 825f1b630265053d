//! Flush, a step of a move. When a flush ends, all messages that were published on any node before the flush began have
//! reached their session stores.

use std::time::Duration;

use dunlin_meta::NodeId;
use dunlin_router::Router;
use tokio::time::timeout;

use super::stream::{MoveError, MoveStream, STEP_TIMEOUT};
use crate::frames::moves::MoveFrame;
use crate::node::Node;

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
        node.wait_until_delivered(router).await;
    };
    timeout(STEP_TIMEOUT, flush).await?;
    // The flush fails if this node's disk is full. The node then refuses messages from other nodes' queues, and they
    // would be resent later, out of order.
    let is_available =
        node.not_ready_reason().is_none() && !node.is_draining() && !router.is_storage_low();
    is_available.then_some(()).ok_or(MoveError::Unavailable)
}

/// Commits all changes that this node has recorded so far, and waits for that for at most `limit`.
pub(super) async fn commit_recorded(router: &Router, limit: Duration) -> Result<(), MoveError> {
    let recorded = router.last_recorded_log_position();
    Ok(timeout(limit, router.commit_now(recorded)).await?)
}
