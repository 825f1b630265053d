//! Leftovers of ended sessions, which are cleaned up later in steps, so that no worker spends time on them.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// Maximum number of messages or subscriptions of ended sessions that wait for cleanup.
const MAX_ITEMS: usize = 8_000_000;

/// Items that wait for cleanup, oldest first.
pub(crate) struct CleanupQueue<T> {
    // No other lock is taken while this one is held.
    batches: Mutex<Batches<T>>,
}

struct Batches<T> {
    list: VecDeque<Box<dyn Iterator<Item = T> + Send>>,
    /// Number of items in all batches.
    items: usize,
}

impl<T> CleanupQueue<T> {
    pub fn new() -> Self {
        CleanupQueue {
            batches: Mutex::new(Batches {
                list: VecDeque::new(),
                items: 0,
            }),
        }
    }

    /// Adds a batch of items for later cleanup, in constant time.
    ///
    /// # Errors
    /// Returns the items if too many are waiting.
    pub fn push<I>(&self, items: I) -> Result<(), I>
    where
        I: ExactSizeIterator<Item = T> + Send + 'static,
    {
        let mut batches = self.batches.lock();
        if batches.items + items.len() > MAX_ITEMS {
            return Err(items);
        }
        batches.items += items.len();
        batches.list.push_back(Box::new(items));
        Ok(())
    }

    /// Removes and returns up to `count` items.
    pub fn take(&self, count: usize) -> Vec<T> {
        let mut batches = self.batches.lock();
        let mut taken = Vec::new();
        while taken.len() < count
            && let Some(batch) = batches.list.front_mut()
        {
            match batch.next() {
                Some(item) => taken.push(item),
                None => drop(batches.list.pop_front()),
            }
        }
        batches.items -= taken.len();
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_taken_in_order_and_free_their_space() {
        let leftovers = CleanupQueue::new();
        assert!(leftovers.push(0..2).is_ok());
        assert!(leftovers.push(2..MAX_ITEMS).is_ok());
        assert!(leftovers.push(0..3).is_err());
        assert_eq!(leftovers.take(3), [0, 1, 2]);
        assert!(leftovers.push(0..3).is_ok());
    }
}
