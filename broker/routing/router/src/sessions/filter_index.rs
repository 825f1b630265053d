//! Hash index for the topic filters of a session that has many. In a sorted list, each change would move half of the
//! filters.

use std::hash::BuildHasher;

use dunlin_topic::SubscriptionBuf;
use foldhash::fast::RandomState;
use hashbrown::HashTable;

/// Positions in an unsorted list of topic filters. The list must only be changed through its index.
#[derive(Default)]
pub(super) struct FilterIndex {
    hasher: RandomState,
    positions: HashTable<usize>,
    /// Total length of the topic filters.
    pub text_bytes: usize,
    /// Number of shared subscriptions.
    pub shared: usize,
}

impl FilterIndex {
    pub fn new(filters: &[SubscriptionBuf]) -> Self {
        let mut index = FilterIndex::default();
        for position in 0..filters.len() {
            index.add(filters, position);
        }
        index
    }

    pub fn contains(&self, filters: &[SubscriptionBuf], filter: &SubscriptionBuf) -> bool {
        let hash = self.hasher.hash_one(filter);
        let found = self.positions.find(hash, |at| filters[*at] == *filter);
        found.is_some()
    }

    /// Appends a topic filter that the list doesn't contain.
    pub fn push(&mut self, filters: &mut Vec<SubscriptionBuf>, filter: SubscriptionBuf) {
        filters.push(filter);
        self.add(filters, filters.len() - 1);
    }

    /// Removes a topic filter, and moves the last one to its position. Returns whether the list contained it.
    pub fn remove(&mut self, filters: &mut Vec<SubscriptionBuf>, filter: &SubscriptionBuf) -> bool {
        let hash = self.hasher.hash_one(filter);
        let Ok(entry) = self
            .positions
            .find_entry(hash, |at| filters[*at] == *filter)
        else {
            return false;
        };
        let (position, _) = entry.remove();
        filters.swap_remove(position);
        if let Some(moved) = filters.get(position) {
            let hash = self.hasher.hash_one(moved);
            let entry = self.positions.find_mut(hash, |at| *at == filters.len());
            debug_assert!(entry.is_some(), "each topic filter is in the index");
            if let Some(entry) = entry {
                *entry = position;
            }
        }
        self.text_bytes -= filter.as_str().len();
        self.shared -= usize::from(filter.as_subscription().share.is_some());
        true
    }

    fn add(&mut self, filters: &[SubscriptionBuf], position: usize) {
        let hash = |at: &usize| self.hasher.hash_one(&filters[*at]);
        self.positions
            .insert_unique(hash(&position), position, hash);
        self.text_bytes += filters[position].as_str().len();
        self.shared += usize::from(filters[position].as_subscription().share.is_some());
    }
}
