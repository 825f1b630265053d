//! Shares the time of a worker between the clients for which it calls plugins.
//!
//! Clients within `limits.plugin_time` take turns, in short slices with a poll of the sockets between them. A client above
//! the limit, such as a busy gateway, only gets a slice after a poll that has brought no work for the other clients. The
//! limit therefore never leaves the worker idle, and such a client is only delayed by the time that the other clients need.

use std::cell::Cell;
use std::task::Waker;
use std::time::Duration;

use crate::worker::budget::WorkBudget;

/// Plugin time that a client within `limits.plugin_time` may use in one poll without queueing behind other clients.
const PLUGIN_TIME_PER_POLL_BEFORE_QUEUEING: Duration = Duration::from_micros(250);

/// The worker counts as having no spare time if clients within `limits.plugin_time` had work in this many consecutive
/// iterations of its event loop.
const MIN_BUSY_POLLS: u32 = 32;

#[derive(Default)]
pub(crate) struct PluginScheduler {
    /// Work budget of the clients that are within `limits.plugin_time`.
    regular: WorkBudget,
    /// Work budget of the clients that exceed `limits.plugin_time`. They only get time that other clients don't need.
    spare: WorkBudget,
    /// Whether a client within `limits.plugin_time` was polled since the last attempt to refill `spare`, the work
    /// budget of the clients above that limit.
    is_busy: Cell<bool>,
    /// Number of consecutive event loop iterations in which `spare`, the work budget of the clients above
    /// `limits.plugin_time`, wasn't refilled because other clients had work.
    busy_polls: Cell<u32>,
}

impl PluginScheduler {
    /// Records that a client within `limits.plugin_time` was polled. Such clients have priority: the work budget of
    /// clients above the limit is only refilled after an event loop iteration without this call.
    #[inline]
    pub fn note_turn(&self) {
        self.is_busy.set(true);
    }

    /// Returns whether a connection that has `used` plugin time in its turn may continue. Otherwise, it is woken later.
    pub fn admit(&self, waker: &Waker, used: Duration, is_over_limit: bool) -> bool {
        if is_over_limit {
            return self.spare.admit(waker);
        }
        let is_free =
            used < PLUGIN_TIME_PER_POLL_BEFORE_QUEUEING && !self.regular.is_waiting(waker);
        is_free || self.regular.admit(waker)
    }

    pub fn spend(&self, time: Duration, is_over_limit: bool) {
        let budget = if is_over_limit {
            &self.spare
        } else {
            &self.regular
        };
        budget.spend(time.as_micros() as usize);
    }

    /// Returns whether a task has just been granted a slice of plugin time, which it loses unless it runs now.
    pub fn is_granted(&self, waker: &Waker) -> bool {
        self.regular.is_granted(waker) || self.spare.is_granted(waker)
    }

    /// Returns whether clients above `limits.plugin_time`, which only get the worker's spare time, currently wait
    /// noticeably: either clients within the limit keep the worker busy, or several clients compete for the spare time.
    pub fn is_contended(&self) -> bool {
        self.busy_polls.get() >= MIN_BUSY_POLLS || self.spare.waiting_tasks() > 1
    }

    /// Grants time slices to the waiting clients that are within `limits.plugin_time`. Never returns.
    pub async fn schedule_clients_within_plugin_time_limit(&self) {
        self.regular.run().await;
    }

    /// Grants time slices to the waiting clients that exceed `limits.plugin_time`. Never returns.
    pub async fn schedule_clients_over_plugin_time_limit(&self) {
        let is_busy = || {
            let is_busy = self.is_busy.take() || self.regular.waiting_tasks() > 0;
            let polls = self.busy_polls.take();
            if is_busy {
                self.busy_polls.set(polls.saturating_add(1));
            }
            is_busy
        };
        self.spare.run_refill_loop_pausing_while_busy(is_busy).await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::rc::Rc;
    use std::task::Poll;

    use tokio::task::{LocalSet, spawn_local, yield_now};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_client_above_its_limit_waits_exactly_while_others_have_work() {
        let run = async {
            let scheduler = Rc::new(PluginScheduler::default());
            let shared = scheduler.clone();
            spawn_local(async move { shared.schedule_clients_over_plugin_time_limit().await });
            scheduler.spend(Duration::from_millis(1), true);
            let shared = scheduler.clone();
            let gateway = spawn_local(poll_fn(move |context| {
                if shared.admit(context.waker(), Duration::ZERO, true) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            }));
            while !scheduler.is_contended() {
                scheduler.note_turn();
                yield_now().await;
                assert!(!gateway.is_finished());
            }
            gateway.await.unwrap();
            assert!(!scheduler.is_contended());
        };
        timeout(Duration::from_secs(30), LocalSet::new().run_until(run))
            .await
            .unwrap();
    }
}
