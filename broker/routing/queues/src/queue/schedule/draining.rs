//! Ends the deliveries before an optional move, or gives up if consumers would be idle for more than a moment.
//!
//! MQTT can't recall a message. So slow consumers first work off their prefetched messages, while idle ones get one message
//! at a time. When each is at its last message, the deliveries stop.

use std::task::Poll;
use std::time::Duration;

use dunlin_time::Monotonic;

use super::{Draining, Schedule};
use crate::queue::consumer::QueueConsumer;

/// Maximum time for which a queue waits for its consumers before it moves to another node.
pub const MAX_DRAIN_TIME: Duration = Duration::from_secs(120);

/// Maximum time for which an idle consumer gets none of the waiting messages.
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(3);

/// Reason why a queue doesn't move now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Postponement {
    #[error("a worker is busy with a long job")]
    LongJob,
    #[error(
        "a worker needs more than two minutes for the jobs that it has received: lower `max_inflight` to let the queue move"
    )]
    Prefetch,
}

impl Schedule {
    /// Begins or continues to drain. Succeeds when no consumer has a message, and none will get one. After an error, the
    /// deliveries continue as before. `has_backlog` says whether messages wait outside the schedule.
    pub fn continue_draining(
        &mut self,
        has_backlog: bool,
        now: Monotonic,
    ) -> Poll<Result<(), Postponement>> {
        let mut draining = self.draining.unwrap_or(Draining {
            began_at: now,
            stopped_at: None,
        });
        let mut consumers = self.consumers.values();
        if consumers.all(|consumer| consumer.is_nearly_done(now)) {
            draining.stopped_at.get_or_insert(now);
        }
        self.draining = Some(draining);
        if draining.stopped_at.is_some() && self.jobs.leased_count() == 0 {
            return Poll::Ready(Ok(()));
        }
        let Some(reason) = self.reason_to_give_up(draining, has_backlog, now) else {
            return Poll::Pending;
        };
        self.draining = None;
        Poll::Ready(Err(reason))
    }

    /// Returns whether a consumer must not get another message, because the queue is about to move.
    pub(super) fn is_draining(&self, consumer: &QueueConsumer, now: Monotonic) -> bool {
        self.draining.is_some_and(|draining| {
            let starts_at_once = consumer.is_idle() || consumer.keeps_up(now);
            draining.stopped_at.is_some() || !starts_at_once || consumer.has_other_work(now)
        })
    }

    fn reason_to_give_up(
        &self,
        draining: Draining,
        has_backlog: bool,
        now: Monotonic,
    ) -> Option<Postponement> {
        let mut longest_job = Duration::ZERO;
        for consumer in self.consumers.values() {
            let messages = consumer.running_leases().count();
            if messages > 1 && consumer.pace.time_for(messages) > Some(MAX_DRAIN_TIME) {
                return Some(Postponement::Prefetch);
            }
            let job = consumer.time_without_progress(now);
            if job * messages as u32 > MAX_DRAIN_TIME {
                return Some(Postponement::LongJob);
            }
            longest_job = longest_job.max(job);
        }
        let is_overdue = now - draining.began_at >= MAX_DRAIN_TIME;
        let Some(stopped_at) = draining.stopped_at else {
            return is_overdue.then_some(Postponement::Prefetch);
        };
        // A job that is already long is likely to outlast the pause, so the idle consumers don't wait for it at all.
        let is_slow = longest_job.max(now - stopped_at) >= MAX_PAUSE;
        let has_waiting = has_backlog || self.jobs.ready_count() > 0;
        let mut consumers = self.consumers.values();
        let has_idle = consumers.any(|consumer| consumer.is_idle() && consumer.is_responsive());
        (is_overdue || is_slow && has_waiting && has_idle).then_some(Postponement::LongJob)
    }
}
