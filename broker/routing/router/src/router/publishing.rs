//! Waits for messages that are not in all their queues yet.

use std::time::Duration;

use super::Router;

impl Router {
    /// Waits until every message that a worker has begun to publish is in its queues, or was passed to the cluster.
    pub async fn wait_for_running_publishes(&self) {
        let workers = 0..self.settings.workers;
        let before: Vec<_> = workers
            .clone()
            .map(|worker| self.queues.poll_count(worker))
            .collect();
        for worker in workers.clone() {
            self.queues.wake(worker);
        }
        tokio::task::yield_now().await;
        // A worker never polls its mailboxes in the middle of publishing a message. Once its poll count has changed,
        // any message that it was publishing at the start of this call is therefore queued. `is_behind` returns whether
        // some worker's count is still unchanged.
        let is_behind = || {
            workers
                .clone()
                .zip(&before)
                .any(|(worker, polls)| self.queues.poll_count(worker) == *polls)
        };
        while is_behind() || self.large_fan_outs.len() > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Waits until there is a message with very many recipients. Each worker calls this, and then
    /// [`Dispatch::run_large_fan_out_step`] until it is done.
    pub async fn wait_for_large_fan_out(&self) {
        self.large_fan_outs.wait_for_message().await;
    }

    /// Returns whether messages with very many recipients are not yet in all their queues.
    pub fn has_large_fan_outs(&self) -> bool {
        self.large_fan_outs.len() > 0
    }
}
