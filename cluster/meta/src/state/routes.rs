//! Topic filters that the sessions of one session store subscribe to.

use crate::hash::hash_with;
use crate::state::filter_table::{FilterTable, Key};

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
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Routes {
    table: FilterTable,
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
        self.table.get(Key::new(filter))
    }

    /// Returns each filter with the highest subscribed QoS.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u8)> {
        self.table.iter().map(|(key, qos)| (key.filter, qos))
    }

    /// Returns the number of filters.
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Returns whether there are no filters.
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Returns each filter with the highest subscribed QoS, in ascending order of the keys.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (Key<'_>, u8)> {
        self.table.iter()
    }

    /// Returns the number of filters that are in at least one of the two tables.
    pub(crate) fn union_len(&self, other: &Routes) -> usize {
        if self.len() > other.len() {
            return other.union_len(self);
        }
        let only_here = self
            .table
            .iter()
            .filter(|(key, _)| other.table.get(*key).is_none());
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
        let before = match qos {
            Some(qos) => self.table.insert(key, qos),
            None => self.table.remove(key),
        };
        self.update_hash(key, before, qos);
        before != qos
    }

    /// Sets the QoS of a filter like [`Routes::set`], but much faster if filters are added in the order of the table.
    pub(crate) fn append(&mut self, filter: &str, qos: u8) {
        let key = Key::new(filter);
        let before = self.table.append(key, qos);
        self.update_hash(key, before, Some(qos));
    }

    fn update_hash(&mut self, key: Key<'_>, before: Option<u8>, after: Option<u8>) {
        let [added, removed] =
            [after, before].map(|qos| qos.map_or(0, |qos| hash_with(key.hash, &[qos])));
        self.hash = self.hash.wrapping_add(added).wrapping_sub(removed);
        debug_assert!(
            !self.table.is_empty() || self.hash == 0,
            "the hash has filters that the table lacks"
        );
    }

    /// Returns each filter with the highest subscribed QoS, in the order of [`Routes::iter`].
    pub(crate) fn into_filters(self) -> impl Iterator<Item = (Box<str>, u8)> {
        self.table.into_rows()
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
