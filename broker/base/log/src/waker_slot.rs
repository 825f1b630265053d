//! A place for the waker of one task that waits for a change.

use std::task::Waker;

use parking_lot::Mutex;

/// Waker of the only task that waits for a change. The task registers before it reads the state.
#[derive(Default)]
pub(crate) struct WakerSlot(Mutex<Option<Waker>>);

impl WakerSlot {
    pub fn register(&self, waker: &Waker) {
        *self.0.lock() = Some(waker.clone());
    }

    /// Wakes and forgets the registered task. Call it after the change.
    pub fn wake(&self) {
        let waker = self.0.lock().take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
