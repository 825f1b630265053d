//! Tells the copies of moving sessions from their originals, without relying on what the broker charges for them.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use dunlin_router::Session;

/// Copies of the sessions that are moving to a process.
#[derive(Default)]
pub struct ArrivingCopies(RefCell<Vec<Weak<Session>>>);

impl ArrivingCopies {
    pub fn contains(&self, session: &Arc<Session>) -> bool {
        let copies = self.0.borrow();
        copies
            .iter()
            .any(|copy| copy.as_ptr() == Arc::as_ptr(session))
    }

    /// Forgets the copies that were discarded or have become originals. Must be called whenever tasks have run, because
    /// such an original is marked as moving again when it departs.
    pub fn forget_finished(&self) {
        let mut copies = self.0.borrow_mut();
        copies.retain(|copy| copy.upgrade().is_some_and(|session| session.is_moving()));
    }

    pub fn add(&self, session: &Arc<Session>) {
        self.0.borrow_mut().push(Arc::downgrade(session));
    }
}
