//! Pacing of a large fan-out, so that it doesn't wake connections faster than their workers can serve them.

use super::mailbox::Queues;

/// Number of slices (batches of recipients) of a large fan-out that may wait for a worker. The worker's other clients
/// wait until it has served the connections that these slices have woken.
const MAX_UNHANDLED_BATCHES_PER_WORKER: u8 = 3;

/// Progress of the workers that got deliveries from a large fan-out.
#[derive(Debug, Default)]
pub(crate) struct FanOutPacing(Vec<WorkerLag>);

#[derive(Debug)]
struct WorkerLag {
    worker: u16,
    /// The worker's [`Queues::poll_count`] when it got the first of the pending batches of deliveries. A different
    /// count later shows that the worker has handled them.
    polls: u64,
    slices: u8,
}

impl FanOutPacing {
    /// Counts one more batch (slice) of a large fan-out's deliveries that `worker` has not handled yet, for
    /// [`Self::must_wait_for_worker`]. Call it before the worker is woken.
    pub fn count_batch_sent_to_worker(&mut self, queues: &Queues, worker: u16) {
        match self.0.iter_mut().find(|lag| lag.worker == worker) {
            Some(lag) => lag.slices = lag.slices.saturating_add(1),
            None => self.0.push(WorkerLag {
                worker,
                polls: queues.poll_count(worker),
                slices: 1,
            }),
        }
    }

    /// Returns whether a large fan-out must pause before its next batch of recipients, because a worker has not yet
    /// handled [`MAX_UNHANDLED_BATCHES_PER_WORKER`] earlier batches.
    pub fn must_wait_for_worker(&mut self, queues: &Queues) -> bool {
        self.0
            .retain(|lag| queues.poll_count(lag.worker) == lag.polls);
        self.0
            .iter()
            .any(|lag| lag.slices >= MAX_UNHANDLED_BATCHES_PER_WORKER)
    }
}
