//! A value for whose changes tasks can wait.

use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

/// Clones share their value. Unlike a `watch`, it wakes its waiters in a fixed order, which keeps simulations reproducible.
#[derive(Default)]
pub(crate) struct Observed<T>(Arc<Shared<T>>);

#[derive(Default)]
struct Shared<T> {
    value: RwLock<T>,
    changed: Notify,
}

impl<T> Observed<T> {
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    pub fn modify(&self, change: impl FnOnce(&mut T)) {
        change(&mut self.0.value.write());
        self.0.changed.notify_waiters();
    }

    /// Waits until the value meets a condition. Cancel safe.
    pub async fn wait_for(&self, condition: impl Fn(&T) -> bool) {
        loop {
            // Created before the check, so that it doesn't miss a change after it.
            let changed = self.0.changed.notified();
            if condition(&self.read()) {
                return;
            }
            changed.await;
        }
    }
}

impl<T> Clone for Observed<T> {
    fn clone(&self) -> Self {
        Observed(self.0.clone())
    }
}
