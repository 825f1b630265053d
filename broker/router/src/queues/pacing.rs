//! Pacing of a large fan-out, so that it doesn't wake connections faster than their workers can serve them.

use super::mailbox::Queues;

/// Number of slices (batches of recipients) of a large fan-out that may wait for a worker. The worker's other clients
/// wait until it has served the connections that these slices have woken.
const MAX_SLICES_AHEAD: u8 = 3;

/// Progress of the workers that got deliveries from a large fan-out.
#[derive(Debug, Default)]
pub(crate) struct FanOutPacing(Vec<WorkerLag>);

#[derive(Debug)]
struct WorkerLag {
    worker: u16,
    /// Result of [`Queues::poll_count`] before the first slice that `slices` counts.
    polls: u64,
    slices: u8,
}

impl FanOutPacing {
    /// Counts a slice with deliveries for `worker`. Call it before the worker is woken.
    pub fn add_slice(&mut self, queues: &Queues, worker: u16) {
        match self.0.iter_mut().find(|lag| lag.worker == worker) {
            Some(lag) => lag.slices = lag.slices.saturating_add(1),
            None => self.0.push(WorkerLag {
                worker,
                polls: queues.poll_count(worker),
                slices: 1,
            }),
        }
    }

    /// Returns whether the next slice must wait until a worker has caught up.
    pub fn must_wait(&mut self, queues: &Queues) -> bool {
        self.0
            .retain(|lag| queues.poll_count(lag.worker) == lag.polls);
        self.0.iter().any(|lag| lag.slices >= MAX_SLICES_AHEAD)
    }
}
