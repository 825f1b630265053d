//! Delivery of the messages that are on their way from this node to other nodes: waits for it, and reports about it.

use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::{Epoch, StoreId};
use dunlin_router::Router;
use tokio::time::{sleep, timeout};

use super::Node;
use crate::clients::queued::count_waiting;
use crate::messages::earlier_queues::EARLIER_QUEUES_TIMEOUT;
use crate::messages::link::Link;

/// Interval between checks whether another node has acknowledged the messages in its queue.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

impl Node {
    /// Waits until the messages that were published on this node so far have reached all their session stores. The
    /// caller must set a timeout, because another node may be down.
    pub(crate) async fn wait_until_delivered(&self, router: &Router) {
        router.wait_for_running_publishes().await;
        let confirmations = Arc::default();
        for link in self.links().load().values() {
            link.wait_for_all_threads(&confirmations);
        }
        confirmations.wait().await;
        // Only now wait for this node's queues for other nodes to be delivered. During the wait above, unconfirmed
        // messages may have been moved into these queues.
        self.wait_for_queues(router, |_| true).await;
    }

    /// Reports in each epoch when the messages that were queued before it are delivered, because the
    /// [new publishers of other nodes](crate::messages::earlier_queues) wait for that. Returns when the node stops.
    pub(crate) async fn report_earlier_queues(self: Arc<Self>, router: Arc<Router>) {
        let directory = self.directory();
        while self.wait_until_ready().await.is_ok() {
            let epoch = self.links().own_epoch();
            let is_expected = |store| {
                directory.owner(store).is_some() || directory.is_store_available_soon(store)
            };
            // After the timeout, nobody waits any more. Nodes that start later need the report anyway.
            let delivered = self.wait_for_queues(&router, is_expected);
            let _ = timeout(EARLIER_QUEUES_TIMEOUT, delivered).await;
            self.report_queues_delivered_before(epoch);
            let has_ended = || self.links().own_epoch() != epoch;
            directory.wait_for_members(has_ended).await;
        }
    }

    /// Tells the other nodes that they needn't wait for this node's queues after its stop, if those are empty.
    pub fn report_empty_queues(&self) {
        // A hurried stop skips the shutdown of the router, so clients can still publish.
        let router = self.router.upgrade().filter(|it| it.is_shutting_down());
        let (Some(router), Some(own)) = (router, self.store_id()) else {
            return;
        };
        let epoch = self.links().own_epoch();
        let are_earlier_delivered = self.links().earlier_queues.delivered_before(own) == epoch;
        // `queued` learns of deliveries with a delay, and not at all once the stop has closed a queue's connection.
        let undelivered = self.claims().queued.undelivered();
        let is_empty = |(store, _): &(u16, u64)| router.is_node_queue_offline_and_empty(*store);
        if are_earlier_delivered && undelivered.iter().all(is_empty) {
            self.report_queues_delivered_before(Epoch(epoch.0 + 1));
        }
    }

    fn report_queues_delivered_before(&self, epoch: Epoch) {
        let Some(own) = self.store_id() else { return };
        self.links().earlier_queues.record_report(own, epoch);
        for node in self.links().load().keys() {
            self.routing.report_delivered_queues(own, *node);
        }
    }

    /// Waits until the stores that are selected by `is_awaited` have acknowledged what is in the queues for them now.
    async fn wait_for_queues(&self, router: &Router, is_awaited: impl Fn(StoreId) -> bool) {
        let queued = &self.claims().queued;
        let position = |store: StoreId| queued.last_queued_message_position(store.get());
        let end = |link: &Arc<Link>| (link.store, position(link.store));
        let ends: Vec<_> = self.links().load().values().map(end).collect();
        for (store, end) in ends {
            while is_awaited(store) {
                let later = position(store) - end;
                let waiting = count_waiting(router, store.get()).await;
                if waiting.is_some_and(|waiting| waiting as u64 <= later) {
                    break;
                }
                sleep(CHECK_INTERVAL).await;
            }
        }
    }
}
