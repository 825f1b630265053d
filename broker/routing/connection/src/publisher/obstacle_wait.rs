//! Wait for the store, the full queue of a subscriber, or another node.

use std::task::Waker;

use dunlin_metrics::Counter;
use dunlin_router::ports::Commit;
use dunlin_router::{FullQueue, Obstacle, QueueFillLevel, Router};
use dunlin_time::Monotonic;

/// State of a message that can't be published yet because the store is busy or a subscriber's queue is full: what it
/// waits for, and when to try again.
pub(crate) struct StoreOrQueueWait {
    pub obstacle: Obstacle,
    /// Commit for which the connection's waker is registered, or the default value if there is none.
    requested: Commit,
    /// Time at which the wait for a queue may end without a wake-up.
    pub until: Option<Monotonic>,
}

impl StoreOrQueueWait {
    pub fn new(obstacle: Obstacle) -> Self {
        StoreOrQueueWait {
            obstacle,
            requested: Commit::default(),
            until: None,
        }
    }

    pub fn is_waiting_for_store(&self) -> bool {
        matches!(self.obstacle, Obstacle::Store)
    }

    /// Returns the metric that counts waits of this kind.
    pub fn wait_count_metric(&self) -> Counter {
        if self.is_waiting_for_store() {
            Counter::StoreWaits
        } else {
            Counter::QueueWaits
        }
    }

    /// Unregisters the connection's waker from the queue that the message waits for.
    pub fn cancel(&self, waker: &Waker) {
        if let Obstacle::Queue(FullQueue::Local(session)) = &self.obstacle {
            session.cancel_wait(waker);
        }
    }

    /// Returns whether the message must still wait for the store or a subscriber's queue. If so, `waker` is woken when
    /// that may have changed. `level` is how full a queue must be to delay the message; with `None`, queues don't delay
    /// it.
    pub fn must_keep_waiting(
        &mut self,
        router: &Router,
        level: Option<QueueFillLevel>,
        waker: &Waker,
    ) -> bool {
        if let Obstacle::Queue(queue) = &self.obstacle {
            self.until = level.and_then(|level| queue.wait_until(router, level, Some(waker)));
            return self.until.is_some();
        }
        self.until = None;
        if let Obstacle::EarlierMessages(acks) = &self.obstacle {
            return level.is_some() && acks.wake_on_complete(waker);
        }
        while router.is_store_busy() {
            let next = router.next_commit();
            if self.requested == next || router.wake_on_commit(next, waker) {
                self.requested = next;
                return true;
            }
        }
        false
    }
}
