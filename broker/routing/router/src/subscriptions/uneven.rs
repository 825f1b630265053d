//! Shared subscriptions that may have idle members while messages wait for others.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum number of shared subscriptions that can wait for a check by the balancer. It bounds [`GroupsToRebalance`] if
/// no thread runs the balancer.
const MAX_GROUPS: usize = 1 << 20;

/// IDs of the shared subscriptions that the balancer must check, because some members may be idle while messages wait
/// for others.
#[derive(Default)]
pub(crate) struct GroupsToRebalance {
    // No other lock is taken while it is held.
    numbers: Mutex<BTreeSet<NonZeroU32>>,
    pub added: Notify,
}

impl GroupsToRebalance {
    pub fn add(&self, number: NonZeroU32) {
        let mut numbers = self.numbers.lock();
        if numbers.len() < MAX_GROUPS {
            numbers.insert(number);
        }
        drop(numbers);
        self.added.notify_one();
    }

    pub fn take_group_ids_to_rebalance(&self) -> BTreeSet<NonZeroU32> {
        std::mem::take(&mut self.numbers.lock())
    }
}
