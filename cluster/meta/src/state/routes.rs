//! Topic filters that the sessions of one session store subscribe to.

use std::fmt;

use crate::hash::hash_with;
use crate::join::{difference, overlay};
use crate::state::filter_table::{FilterTable, Key};
use crate::state::frozen::FrozenFilters;

/// Highest QoS (0 to 2) that the subscribers of one session store requested for a filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interest {
    /// Highest QoS requested by clean sessions, which end with their connection. `None` if none subscribes.
    pub clean: Option<u8>,
    /// Highest QoS requested by persistent sessions. `None` if none subscribes.
    pub persistent: Option<u8>,
}

/// Topic filters that the sessions of one session store subscribe to, each with the highest subscribed QoS. Sorted by
/// hash.
///
/// The filter of a partition is listed under its [`RouteName`](crate::RouteName).
///
/// Clones share their data, so cloning is much faster than building the same map again.
#[derive(Clone, Default)]
pub struct Routes {
    /// Filters in an image that other processes share. Empty unless [`ClusterState::rebase`](crate::ClusterState::rebase)
    /// was used.
    base: FrozenFilters,
    /// Filters that differ from `base`.
    changes: FilterTable,
    len: usize,
    /// Sum of the hashes of all filters with their QoS.
    hash: u64,
}

impl Routes {
    /// Returns the highest QoS subscribed for exactly this filter.
    pub fn get(&self, filter: &str) -> Option<u8> {
        // Many tables are empty, and hashing the filter would be most of the work.
        if self.is_empty() {
            return None;
        }
        self.get_by_key(Key::new(filter))
    }

    /// Returns each filter with the highest subscribed QoS.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u8)> {
        self.rows().map(|(key, qos)| (key.filter, qos))
    }

    /// Returns the number of filters.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there are no filters.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns each filter with the highest subscribed QoS, in ascending order of the keys.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (Key<'_>, u8)> {
        overlay(self.base.iter(), self.changes.iter())
    }

    /// Returns the number of filters that are in at least one of the two tables.
    pub(crate) fn union_len(&self, other: &Routes) -> usize {
        if self.len() > other.len() {
            return other.union_len(self);
        }
        let rows = self.rows();
        let only_here = rows.filter(|(key, _)| other.get_by_key(*key).is_none());
        other.len() + only_here.count()
    }

    /// Returns a hash of all filters with their QoS. It is the same on every machine and does not
    /// depend on the order of insertion.
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// Sets the QoS of a filter, or removes the filter if `qos` is `None`. Returns whether this changed anything.
    pub(crate) fn set(&mut self, filter: &str, qos: Option<u8>) -> bool {
        let key = Key::new(filter);
        let in_base = self.base.get(key);
        let change = if qos == in_base {
            self.changes.remove(key)
        } else {
            self.changes.insert(key, qos)
        };
        let before = change.unwrap_or(in_base);
        self.record_change(key, before, qos);
        before != qos
    }

    /// Sets the QoS of a filter like [`Routes::set`], but much faster if filters are added in the order of the table.
    pub(crate) fn append(&mut self, filter: &str, qos: u8) {
        let key = Key::new(filter);
        let change = self.changes.append(key, Some(qos));
        let before = change.unwrap_or_else(|| self.base.get(key));
        self.record_change(key, before, Some(qos));
    }

    /// Returns each filter with the highest subscribed QoS, in the order of [`Routes::iter`].
    pub(crate) fn into_filters(self) -> impl Iterator<Item = (Box<str>, u8)> {
        let rows = overlay(self.base.into_rows(), self.changes.into_rows());
        rows.map(|((_, filter), qos)| (filter, qos))
    }

    /// Returns equal routes that only store their differences from `base`. Visits all filters.
    pub(crate) fn rebased(&self, base: FrozenFilters) -> Routes {
        let mut changes = FilterTable::default();
        for (key, qos) in difference(base.iter(), self.rows()) {
            changes.append(key, qos);
        }
        Routes {
            base,
            changes,
            ..*self
        }
    }

    /// Continues with the memory of `rebased`, which is equal to `earlier`, an earlier clone of these routes. Visits only
    /// the pages that have changed since.
    pub(crate) fn adopt(&mut self, earlier: &Routes, rebased: &Routes) {
        if self.is_empty() {
            *self = Routes::default();
        } else if self.base.is_same(&earlier.base) {
            let before = earlier.changes.rows_not_shared_with(&self.changes);
            let now = self.changes.rows_not_shared_with(&earlier.changes);
            let mut next = rebased.clone();
            for (key, _) in difference(before, now) {
                next.set(key.filter, self.get_by_key(key));
            }
            debug_assert_eq!((next.len, next.hash), (self.len, self.hash));
            *self = next;
        }
    }

    /// Returns the number of rows that aren't in the base.
    pub(crate) fn private_rows(&self) -> usize {
        self.changes.len()
    }

    fn get_by_key(&self, key: Key<'_>) -> Option<u8> {
        self.changes.get(key).unwrap_or_else(|| self.base.get(key))
    }

    fn record_change(&mut self, key: Key<'_>, before: Option<u8>, after: Option<u8>) {
        self.len += usize::from(after.is_some());
        self.len -= usize::from(before.is_some());
        let [added, removed] =
            [after, before].map(|qos| qos.map_or(0, |qos| hash_with(key.hash, &[qos])));
        self.hash = self.hash.wrapping_add(added).wrapping_sub(removed);
        debug_assert!(
            !self.is_empty() || self.hash == 0,
            "the hash has filters that the table lacks"
        );
    }
}

/// Routes are equal if their filters are, wherever they are stored.
impl PartialEq for Routes {
    fn eq(&self, other: &Self) -> bool {
        (self.len, self.hash) == (other.len, other.hash) && self.rows().eq(other.rows())
    }
}

impl fmt::Debug for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_in_both_tables_counts_once() {
        let [one, other] = ["a b", "b c d"].map(|filters| {
            let mut routes = Routes::default();
            for filter in filters.split(' ') {
                routes.set(filter, Some(1));
            }
            routes
        });
        assert_eq!(one.union_len(&other), 4);
        assert_eq!(other.union_len(&one), 4);
        assert_eq!(one.union_len(&Routes::default()), 2);
    }

    #[test]
    fn the_hash_depends_on_the_content_and_not_on_its_order() {
        let (mut one, mut other) = (Routes::default(), Routes::default());
        for (filter, qos) in [
            ("a", Some(0)),
            ("b", Some(1)),
            ("a", Some(2)),
            ("c", Some(0)),
        ] {
            assert!(one.set(filter, qos));
        }
        assert!(one.set("c", None) && !one.set("c", None) && !one.set("b", Some(1)));
        other.set("b", Some(1));
        assert_ne!(one.hash(), other.hash());
        other.set("a", Some(2));
        assert_eq!((one.hash(), &one), (other.hash(), &other));
        other.set("a", Some(1));
        assert_ne!(one.hash(), other.hash());
    }
}
