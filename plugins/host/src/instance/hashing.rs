//! Limit for password hashes that plugins compute at the same time.

use std::time::Instant;

use parking_lot::{Condvar, Mutex};

/// Limits the number of slow password hashes that plugins compute at the same time, because each
/// can need 256 MiB.
#[derive(Debug)]
pub(crate) struct HashingSemaphore {
    available: Mutex<usize>,
    released: Condvar,
}

pub(crate) struct HashingPermit<'a>(&'a HashingSemaphore);

impl HashingSemaphore {
    pub(crate) fn new(permits: usize) -> Self {
        HashingSemaphore {
            available: Mutex::new(permits),
            released: Condvar::new(),
        }
    }

    /// Waits for permission to compute a password hash. Returns `None` if the deadline passes
    /// first.
    pub(crate) fn acquire(&self, deadline: Instant) -> Option<HashingPermit<'_>> {
        let mut available = self.available.lock();
        self.released
            .wait_while_until(&mut available, |count| *count == 0, deadline);
        *available = available.checked_sub(1)?;
        Some(HashingPermit(self))
    }
}

impl Drop for HashingPermit<'_> {
    fn drop(&mut self) {
        *self.0.available.lock() += 1;
        self.0.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::{thread, time::Duration};

    use super::*;

    #[test]
    fn permits_are_limited_and_released() {
        let gate = HashingSemaphore::new(1);
        let soon = || Instant::now() + Duration::from_millis(5);
        let permit = gate.acquire(soon()).expect("available");
        assert!(gate.acquire(soon()).is_none());
        let late = Instant::now() + Duration::from_secs(30);
        thread::scope(|scope| {
            let waiting = scope.spawn(|| gate.acquire(late).is_some());
            drop(permit);
            assert!(waiting.join().expect("no panic"));
        });
        assert!(gate.acquire(soon()).is_some());
    }
}
