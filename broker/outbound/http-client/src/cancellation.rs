//! Cancellation of blocking operations from another thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dunlin_os::socket::{LocalStream, pair};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::error::Error;

/// Signal that ends the current and all future operations of the clients that have it. Clones share the signal.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Arc<Signal>);

#[derive(Debug, Default)]
struct Signal {
    is_cancelled: AtomicBool,
    tasks: Notify,
    /// Socket pair that waiting threads poll together with their socket. Closing the writer wakes them.
    /// Created for the first socket.
    pipe: Mutex<Option<(Arc<LocalStream>, LocalStream)>>,
}

impl Cancellation {
    /// Creates a signal that is not cancelled.
    pub fn new() -> Self {
        Self::default()
    }

    /// Cancels all operations, without waiting for them to end.
    pub fn cancel(&self) {
        self.0.is_cancelled.store(true, Ordering::SeqCst);
        self.0.tasks.notify_waiters();
        *self.0.pipe.lock() = None;
    }

    /// Returns whether [`cancel`](Self::cancel) has been called.
    pub fn is_cancelled(&self) -> bool {
        self.0.is_cancelled.load(Ordering::SeqCst)
    }

    /// Waits for the cancellation.
    pub(crate) async fn cancelled(&self) {
        // Created before the check, so that it misses no notification.
        let notified = self.0.tasks.notified();
        if !self.is_cancelled() {
            notified.await;
        }
    }

    /// Returns an error after cancellation.
    pub fn check(&self) -> Result<(), Error> {
        if self.is_cancelled() {
            return Err(Error::Cancelled);
        }
        Ok(())
    }

    /// Returns a pipe that becomes readable on cancellation.
    pub fn pipe(&self) -> Result<Arc<LocalStream>, Error> {
        let mut pipe = self.0.pipe.lock();
        // Checked under the lock, so that `cancel` closes every pipe that is created.
        self.check()?;
        if let Some((reader, _)) = &*pipe {
            return Ok(Arc::clone(reader));
        }
        let (reader, writer) = pair()?;
        Ok(Arc::clone(&pipe.insert((Arc::new(reader), writer)).0))
    }
}
