//! Ends the deliveries before a move, with the shortest possible pause for the consumers.

use dunlin_time::Monotonic;

use super::{Draining, Schedule};
use crate::queue::consumer::QueueConsumer;

impl Schedule {
    /// Begins or continues to drain. Returns whether no consumer has a message, and none will get one.
    pub fn continue_draining(&mut self, now: Monotonic) -> bool {
        let is_nearly_done = |consumer: &QueueConsumer| {
            consumer.running_leases().count() <= 1 || consumer.finishes_soon(now)
        };
        if self.consumers.values().all(is_nearly_done) {
            self.draining = Some(Draining::Stopped);
        }
        let phase = *self.draining.get_or_insert(Draining::WithoutPrefetch);
        phase == Draining::Stopped && self.jobs.leased_count() == 0
    }

    pub fn cancel_draining(&mut self) {
        self.draining = None;
    }

    /// Returns whether a consumer must not get another message, because the queue is about to move.
    pub(super) fn is_draining(&self, consumer: &QueueConsumer, now: Monotonic) -> bool {
        match self.draining {
            None => false,
            Some(Draining::WithoutPrefetch) => !consumer.is_idle() && !consumer.keeps_up(now),
            Some(Draining::Stopped) => true,
        }
    }
}
