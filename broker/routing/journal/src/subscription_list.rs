//! Subscriptions of a stored session.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::{fmt, mem, slice};

use crate::SubscriptionState;

type Entry = (Arc<str>, SubscriptionState);

/// List of topic filters with their options. Most sessions have one, which needs no allocation.
#[derive(Clone)]
pub struct SubscriptionList(Entries);

#[derive(Clone)]
enum Entries {
    One(Entry),
    Other(Box<[Entry]>),
}

impl SubscriptionList {
    /// Adds a subscription at the end.
    pub fn push(&mut self, entry: Entry) {
        self.insert(self.len(), entry);
    }

    /// Adds a subscription at the index `at`.
    pub fn insert(&mut self, at: usize, entry: Entry) {
        if self.is_empty() {
            self.0 = Entries::One(entry);
            return;
        }
        self.change(|list| {
            // This rarely moves the list, because the allocator rounds sizes up.
            list.reserve_exact(1);
            list.insert(at, entry);
        });
    }

    /// Removes the subscription at the index `at`.
    pub fn remove(&mut self, at: usize) {
        self.change(|list| drop(list.remove(at)));
    }

    /// Removes the subscriptions for which `is_kept` returns `false`.
    pub fn retain(&mut self, is_kept: impl FnMut(&Entry) -> bool) {
        self.change(|list| list.retain(is_kept));
    }

    fn change(&mut self, change: impl FnOnce(&mut Vec<Entry>)) {
        let mut list = match mem::take(self).0 {
            Entries::One(entry) => vec![entry],
            Entries::Other(entries) => entries.into_vec(),
        };
        change(&mut list);
        self.0 = match list.len() {
            1 => Entries::One(list.remove(0)),
            _ => Entries::Other(list.into_boxed_slice()),
        };
    }
}

impl Default for SubscriptionList {
    fn default() -> Self {
        SubscriptionList(Entries::Other(Box::default()))
    }
}

impl Deref for SubscriptionList {
    type Target = [Entry];

    fn deref(&self) -> &[Entry] {
        match &self.0 {
            Entries::One(entry) => slice::from_ref(entry),
            Entries::Other(entries) => entries,
        }
    }
}

impl DerefMut for SubscriptionList {
    fn deref_mut(&mut self) -> &mut [Entry] {
        match &mut self.0 {
            Entries::One(entry) => slice::from_mut(entry),
            Entries::Other(entries) => entries,
        }
    }
}

impl<'a> IntoIterator for &'a SubscriptionList {
    type Item = &'a Entry;
    type IntoIter = slice::Iter<'a, Entry>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl fmt::Debug for SubscriptionList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SubscriptionFlags;

    #[test]
    fn the_list_matches_a_vector_and_keeps_one_entry_inline() {
        let state = SubscriptionState {
            flags: SubscriptionFlags::from_byte(1),
            identifier: None,
        };
        let mut list = SubscriptionList::default();
        let mut model = Vec::<Entry>::new();
        for (at, filter) in [(0, "b"), (0, "a"), (2, "d"), (2, "c")] {
            list.insert(at, (filter.into(), state));
            model.insert(at, (filter.into(), state));
            assert_eq!(*list, *model);
        }
        for at in [1, 2, 0, 0] {
            list.remove(at);
            model.remove(at);
            assert_eq!(*list, *model);
            assert_eq!(matches!(list.0, Entries::One(_)), model.len() == 1);
        }
    }
}
