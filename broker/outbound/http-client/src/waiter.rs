//! Waiting for requests on threads without a runtime.

use std::sync::OnceLock;

use tokio::runtime::{Builder, Runtime};
use tokio::task::yield_now;

use crate::cancellation::Cancellation;
use crate::error::Error;

/// Runtime without a thread of its own. The threads that wait in [`run`](Self::run) drive it, so it costs nothing
/// between requests. The connections of a [`Client`](crate::Client) belong to the waiter that has opened them.
#[derive(Debug)]
pub struct Waiter {
    /// Created for the first wait, because it needs file descriptors.
    runtime: OnceLock<Runtime>,
    cancellation: Cancellation,
}

impl Waiter {
    /// Creates a waiter whose waits end on `cancellation`.
    pub fn new(cancellation: Cancellation) -> Self {
        Self {
            runtime: OnceLock::new(),
            cancellation,
        }
    }

    /// Blocks the thread until `work` has ended. Several threads may wait at once.
    ///
    /// # Errors
    /// `work` has failed, or was cancelled.
    ///
    /// # Panics
    /// If it is called from asynchronous code.
    pub fn run<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let runtime = match self.runtime.get() {
            Some(runtime) => runtime,
            None => {
                let runtime = Builder::new_current_thread().enable_all().build()?;
                self.runtime.get_or_init(|| runtime)
            }
        };
        runtime.block_on(async {
            // Lets the runtime learn which idle connections were closed while nobody drove it.
            yield_now().await;
            let result = tokio::select! {
                biased;
                () = self.cancellation.cancelled() => Err(Error::Cancelled),
                result = work => result,
            };
            // Lets the connection close or return to the pool now, not at the next request.
            yield_now().await;
            result
        })
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        // Unlike dropping the runtime, this is allowed in asynchronous code.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
