//! Shared subscriptions that may have idle members while messages wait for others.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum number of listed shared subscriptions. It bounds the list if no thread runs the balancer.
const MAX_GROUPS: usize = 1 << 20;

/// Numbers of the shared subscriptions that need a check.
#[derive(Default)]
pub(crate) struct UnevenGroups {
    // No other lock is taken while it is held.
    numbers: Mutex<BTreeSet<NonZeroU32>>,
    pub added: Notify,
}

impl UnevenGroups {
    pub fn add(&self, number: NonZeroU32) {
        let mut numbers = self.numbers.lock();
        if numbers.len() < MAX_GROUPS {
            numbers.insert(number);
        }
        drop(numbers);
        self.added.notify_one();
    }

    pub fn take(&self) -> BTreeSet<NonZeroU32> {
        std::mem::take(&mut self.numbers.lock())
    }
}
