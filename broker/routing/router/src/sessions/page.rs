//! Page of a sorted list whose entries are spread over several shards.

use std::collections::BinaryHeap;

/// Page of a sorted list that is collected from several shards. Keeps the smallest entries that were added so far.
pub(crate) struct Page<T> {
    entries: BinaryHeap<T>,
    capacity: usize,
}

impl<T: Ord + Clone> Page<T> {
    pub fn new(capacity: usize) -> Self {
        Page {
            entries: BinaryHeap::new(),
            capacity,
        }
    }

    /// Adds the ascending entries of a shard. Stops at the first entry that is too great for the page.
    pub fn add<'e>(&mut self, ascending: impl Iterator<Item = &'e T>)
    where
        T: 'e,
    {
        for entry in ascending {
            if self.entries.len() < self.capacity {
                self.entries.push(entry.clone());
                continue;
            }
            match self.entries.peek_mut() {
                Some(mut greatest) if *entry < *greatest => *greatest = entry.clone(),
                _ => return,
            }
        }
    }

    /// Returns the entries in ascending order.
    pub fn into_sorted(self) -> Vec<T> {
        self.entries.into_sorted_vec()
    }
}
