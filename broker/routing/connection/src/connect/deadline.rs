//! Deadline for `limits.connect_timeout`. The timeout is paused while the client waits for the broker.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

use tokio::time::{Instant, sleep_until};

/// Time by which a client must have completed its login.
pub(crate) struct Deadline {
    at: Cell<Instant>,
    is_paused: Cell<bool>,
}

impl Deadline {
    pub fn new(at: Instant) -> Self {
        Deadline {
            at: Cell::new(at),
            is_paused: Cell::new(false),
        }
    }

    pub fn get(&self) -> Instant {
        self.at.get()
    }

    /// Runs `work`, which began at `since`, and postpones the deadline by its duration.
    pub async fn run_with_deadline_suspended<T>(
        &self,
        since: Instant,
        work: impl Future<Output = T>,
    ) -> T {
        self.is_paused.set(true);
        let result = work.await;
        self.at.set(self.at.get() + since.elapsed());
        self.is_paused.set(false);
        result
    }

    /// Runs `work`. Returns `None` if the deadline passes first.
    pub async fn limit<T>(&self, mut work: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        let mut timer = pin!(sleep_until(self.get()));
        poll_fn(|context| {
            if let Poll::Ready(result) = work.as_mut().poll(context) {
                return Poll::Ready(Some(result));
            }
            if self.is_paused.get() {
                return Poll::Pending;
            }
            if timer.deadline() != self.get() {
                timer.as_mut().reset(self.get());
            }
            timer.as_mut().poll(context).map(|()| None)
        })
        .await
    }
}
