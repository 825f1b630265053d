//! Wait for the delivery of the messages that are on their way from this node to other nodes.

use std::sync::Arc;
use std::time::Duration;

use dunlin_router::Router;
use tokio::time::sleep;

use super::Node;
use crate::clients::queued::count_waiting;

/// Interval between checks whether another node has acknowledged the messages in its queue.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

impl Node {
    /// Waits until the messages that were published on this node so far have reached all their session stores. The
    /// caller must set a timeout, because another node may be down.
    pub(crate) async fn wait_until_delivered(&self, router: &Router) {
        router.wait_for_running_publishes().await;
        let links: Vec<_> = self.links().load().values().cloned().collect();
        let confirmations = Arc::default();
        links
            .iter()
            .for_each(|link| link.wait_for_all_threads(&confirmations));
        confirmations.wait().await;
        // Only now wait for this node's queues for other nodes to be delivered. During the wait above, unconfirmed
        // messages may have been moved into these queues.
        let queued = &self.claims().queued;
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
    }
}
