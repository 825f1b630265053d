//! Requests to other nodes to refuse messages that would go to full queues on this node.
//!
//! Only the node of a publisher can refuse its message. A full queue therefore accepts the messages that are on their
//! way, and this node announces the matching topic filters to the other nodes. Like a request to pause publishers, the
//! announcement expires unless it is renewed.

use std::sync::Arc;

use dunlin_router::Router;
use tokio::time::{sleep, timeout};

use crate::frames::messages::encode_refusal;
use crate::messages::pauses::PAUSE_RENEWAL_INTERVAL;
use crate::node::Node;

/// Maximum number of filters in one frame.
const MAX_FILTERS_PER_FRAME: usize = 16;

/// Announces the topic filters of full queues that refuse messages, for as long as there are such queues. Never
/// returns.
pub(super) async fn announce_refusals(node: Arc<Node>, router: Arc<Router>) {
    loop {
        let filters = router.refused_filters();
        if filters.is_empty() {
            router.wait_for_new_topic_filter_to_refuse().await;
            continue;
        }
        let groups = filters.chunk_by(|one, other| one.partition == other.partition);
        for part in groups.flat_map(|group| group.chunks(MAX_FILTERS_PER_FRAME)) {
            let filters = Vec::from_iter(part.iter().map(|refused| refused.filter.clone()));
            node.broadcast(&encode_refusal(&filters, part[0].partition.as_ref()));
        }
        // The delay lets many new filters share one announcement.
        sleep(PAUSE_RENEWAL_INTERVAL / 10).await;
        let _ = timeout(
            PAUSE_RENEWAL_INTERVAL,
            router.wait_for_new_topic_filter_to_refuse(),
        )
        .await;
    }
}
