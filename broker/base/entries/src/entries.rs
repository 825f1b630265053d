//! The map.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use crate::cursor::Cursor;
use crate::node::{Content, Node, merge};

/// Number of rows that [`Entries::extend`] sorts and applies at once.
const BATCH_ROWS: usize = 4_096;

/// New values by key. An empty value deletes an entry.
pub type Changes = BTreeMap<String, String>;

/// Ordered map from texts to texts that are not empty. Cloning takes constant time, and a change copies a few kB.
#[derive(Clone, Default)]
pub struct Entries {
    root: Option<Arc<Node>>,
}

impl Entries {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.len)
    }

    /// Returns whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// Returns the size of all keys and values.
    pub fn bytes(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.bytes)
    }

    /// Returns the value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.root.as_ref()?.get(key)
    }

    /// Returns the position in the order of all keys that `key` has, or would get.
    pub fn position(&self, key: &str) -> usize {
        self.root.as_ref().map_or(0, |root| root.count_below(key))
    }

    /// Returns the positions of the keys that start with `prefix`, which must end with `/`.
    pub fn positions_within(&self, prefix: &str) -> Range<usize> {
        debug_assert!(prefix.ends_with('/'));
        // `0` is the character after `/`.
        let end = format!("{}0", &prefix[..prefix.len() - 1]);
        self.position(prefix)..self.position(&end)
    }

    /// Returns the entries at these positions.
    pub fn range(&self, positions: Range<usize>) -> impl Iterator<Item = (&str, &str)> + Clone {
        Cursor::new(self.root.as_deref(), positions.start).take(positions.len())
    }

    /// Returns all entries in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        self.range(0..self.len())
    }

    /// Returns the entries whose keys start with `prefix`, which must end with `/`. The keys lack the prefix.
    pub fn within<'a>(
        &'a self,
        prefix: &str,
    ) -> impl Iterator<Item = (&'a str, &'a str)> + Clone + use<'a> {
        let length = prefix.len();
        let rows = self.range(self.positions_within(prefix));
        rows.map(move |(key, value)| (&key[length..], value))
    }

    /// Returns the entries that turn `older` into this map, in the order of their keys. Deleted entries have an empty
    /// value. If both maps stem from the same one, the time depends only on their differences.
    pub fn changes_since<'a>(
        &'a self,
        older: &'a Entries,
    ) -> impl Iterator<Item = (&'a str, &'a str)> + Clone {
        let mut new = Cursor::new(self.root.as_deref(), 0);
        let mut old = Cursor::new(older.root.as_deref(), 0);
        std::iter::from_fn(move || new.next_change(&mut old))
    }

    /// Sets an entry, or deletes it if `value` is empty.
    pub fn set(&mut self, key: &str, value: &str) {
        self.apply_sorted(&[(key, value)]);
    }

    fn apply_sorted(&mut self, changes: &[(&str, &str)]) {
        debug_assert!(changes.is_sorted_by(|one, next| one.0 < next.0));
        let mut nodes = match &self.root {
            Some(root) => root.with_changes(changes),
            None => Node::leaves(&merge(std::iter::empty(), changes)),
        };
        while nodes.len() > 1 {
            nodes = Node::branches(&nodes);
        }
        self.root = nodes.pop();
        while let Some(Content::Branch(children)) = self.root.as_ref().map(|root| &root.content)
            && let [only] = &**children
        {
            self.root = Some(only.clone());
        }
    }
}

/// Sets entries, and deletes those with an empty value. The last value of a key wins. Fastest if the keys are sorted.
impl<K: AsRef<str>, V: AsRef<str>> Extend<(K, V)> for Entries {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, changes: I) {
        let mut changes = changes.into_iter().peekable();
        while changes.peek().is_some() {
            let batch = Vec::from_iter(changes.by_ref().take(BATCH_ROWS));
            // The sort is stable, so reversing the rows puts the last value of each key first.
            let rows = batch.iter().rev();
            let mut rows = Vec::from_iter(rows.map(|(key, value)| (key.as_ref(), value.as_ref())));
            rows.sort_by_key(|(key, _)| *key);
            rows.dedup_by_key(|(key, _)| *key);
            self.apply_sorted(&rows);
        }
    }
}

impl<K: AsRef<str>, V: AsRef<str>> FromIterator<(K, V)> for Entries {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(rows: I) -> Self {
        let mut entries = Entries::default();
        entries.extend(rows);
        entries
    }
}

impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.changes_since(other).next().is_none()
    }
}

impl Eq for Entries {}

/// Shows no values, because they can be secrets.
impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = self.iter().map(|(key, _)| key);
        f.debug_set().entries(keys).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn owned<'a>(rows: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<(String, String)> {
        rows.map(|(key, value)| (key.into(), value.into()))
            .collect()
    }

    fn batch() -> impl Strategy<Value = Vec<(String, String)>> {
        let key = (0..3u8, 0..60u8).prop_map(|(group, number)| format!("{group}/{number}"));
        let value =
            prop::sample::select(&["", "", "a", "€€", "longer than a leaf of the tests is"][..]);
        vec((key, value.prop_map(String::from)), 0..40)
    }

    proptest! {
        #[test]
        fn behaves_like_a_map_and_leaves_clones_unchanged(batches in vec(batch(), 1..12)) {
            let mut versions = vec![(Entries::default(), Changes::new())];
            for batch in batches {
                let (mut entries, mut twin) = versions[versions.len() - 1].clone();
                entries.extend(batch.clone());
                twin.extend(batch);
                twin.retain(|_, value| !value.is_empty());
                versions.push((entries, twin));
            }
            let (newest, newest_twin) = &versions[versions.len() - 1];
            for (entries, twin) in &versions {
                prop_assert_eq!(owned(entries.iter()), Vec::from_iter(twin.clone()));
                prop_assert_eq!(entries.bytes(), twin.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>());
                for key in newest_twin.keys() {
                    prop_assert_eq!(entries.get(key), twin.get(key).map(String::as_str));
                }
                let within = twin.iter().filter_map(|(key, value)| Some((key.strip_prefix("1/")?, &**value)));
                prop_assert_eq!(owned(entries.within("1/")), owned(within));

                let mut expected = Changes::from_iter(twin.keys().map(|key| (key.clone(), String::new())));
                expected.extend(newest_twin.clone());
                expected.retain(|key, value| twin.get(key) != Some(value));
                prop_assert_eq!(owned(newest.changes_since(entries)), Vec::from_iter(expected));
            }
        }
    }

    fn nodes(node: &Arc<Node>, found: &mut HashSet<*const Node>) {
        found.insert(Arc::as_ptr(node));
        if let Content::Branch(children) = &node.content {
            children.iter().for_each(|child| nodes(child, found));
        }
    }

    #[test]
    fn a_change_copies_only_the_path_to_its_leaf() {
        let old = Entries::from_iter((0..10_000).map(|number| (format!("{number:05}"), "x")));
        let mut new = old.clone();
        new.set("05000a", "y");
        let mut found = HashSet::new();
        nodes(old.root.as_ref().unwrap(), &mut found);
        let before = found.len();
        nodes(new.root.as_ref().unwrap(), &mut found);
        assert!(before > 1_000 && found.len() - before < 30);
        assert!(new.changes_since(&old).eq([("05000a", "y")]));
    }
}
