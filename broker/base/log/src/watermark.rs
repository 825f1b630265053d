//! A growing number that tasks can wait for.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

/// A number that only grows, such as the position up to which a log is committed, with the wakers of waiting tasks.
pub struct Watermark {
    reached: AtomicU64,
    // Maps a number to the wakers to call when it is reached. Locked to add or remove wakers, but not while they are
    // called.
    wakers: Mutex<BTreeMap<u64, Vec<Waker>>>,
}

impl Watermark {
    pub fn new(reached: u64) -> Self {
        Watermark {
            reached: AtomicU64::new(reached),
            wakers: Mutex::default(),
        }
    }

    pub fn reached(&self) -> u64 {
        self.reached.load(Ordering::Acquire)
    }

    /// Wakes `waker` once when the number reaches `position`. If the number has already reached `position`, returns
    /// `false` and never calls `waker`.
    pub fn wake_at(&self, position: u64, waker: &Waker) -> bool {
        let mut wakers = self.wakers.lock();
        // The number is checked while `wakers` is locked, because `advance` updates the number before it takes the
        // wakers.
        if self.reached() >= position {
            return false;
        }
        wakers.entry(position).or_default().push(waker.clone());
        true
    }

    /// Raises the number to `position` and wakes the tasks that waited for it or for a lower one.
    pub fn advance(&self, position: u64) {
        self.reached.fetch_max(position, Ordering::AcqRel);
        let due = {
            let mut wakers = self.wakers.lock();
            let later = wakers.split_off(&(position + 1));
            std::mem::replace(&mut *wakers, later)
        };
        for waker in due.into_values().flatten() {
            waker.wake();
        }
    }
}
