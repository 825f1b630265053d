//! Acknowledgements from other nodes.

use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, Waker};

use parking_lot::Mutex;

/// Counter of acknowledgements that other nodes still owe for messages sent to them.
#[derive(Debug, Default)]
pub struct PendingAcks {
    missing: AtomicUsize,
    // Locked when a connection starts to wait and when the last acknowledgement arrives.
    waker: Mutex<Option<Waker>>,
}

impl PendingAcks {
    /// Adds one expected acknowledgement.
    pub fn expect_one_more_ack(&self) {
        self.missing.fetch_add(1, Ordering::Relaxed);
    }

    /// Subtracts `count` acknowledgements that have arrived or can no longer arrive.
    pub fn confirm(&self, count: usize) {
        if self.missing.fetch_sub(count, Ordering::AcqRel) == count {
            // The lock is released before the waker runs, because the woken task may lock it again.
            let waker = self.waker.lock().take();
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Wakes `waker` once no acknowledgement is missing any more. Returns `false`, and doesn't wake it, if none is
    /// missing now.
    pub fn wake_on_complete(&self, waker: &Waker) -> bool {
        let mut registered = self.waker.lock();
        // The counter is checked while the waker is locked, because `confirm` updates the counter before it takes the
        // waker.
        if self.is_complete() {
            return false;
        }
        *registered = Some(waker.clone());
        true
    }

    /// Returns whether no acknowledgement is missing any more.
    pub fn is_complete(&self) -> bool {
        self.missing.load(Ordering::Acquire) == 0
    }

    /// Waits until no acknowledgement is missing any more.
    pub async fn wait(&self) {
        poll_fn(|context| {
            if self.wake_on_complete(context.waker()) {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
    }
}
