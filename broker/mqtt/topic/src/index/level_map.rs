//! Hash map from topic levels to their subtrees, with lock-free reads and one writer at a time. It is a digital search
//! tree (Coffman and Eve, "File Structures Using Hashing Functions", 1970).
//!
//! Each map entry is a tree node with a fixed number of child slots. The next digit of a key's hash selects the slot.
//! Inserting a new key therefore takes one allocation and one store, and doesn't touch sibling nodes. Updating even the
//! reference counts of the siblings would cost a cache miss each in maps with a million levels.
//!
//! A change to the map replaces the subtree in one slot. The old subtree stays intact for concurrent readers.

use arc_swap::{ArcSwapAny, Guard};
use triomphe::ThinArc;

/// Hash map whose keys are one or more topic levels, such as `a` or `a/b`. All keys in a map have the same number of
/// levels. The map is a tree: this value points to the root entry, and each entry has child maps for further entries.
pub(crate) struct LevelMap<V>(ArcSwapAny<Option<Entry<V>>>);

/// Reference-counted entry of a [`LevelMap`]. The byte slice of the `ThinArc` is the entry's label, such as `a/b/+`.
/// The label starts with the entry's key, such as `a`, and may continue with further topic levels.
///
/// Uses a single allocation with little padding, because there is one entry per topic filter.
pub(crate) type Entry<V> = ThinArc<EntryBody<V>, u8>;

pub(crate) struct EntryBody<V> {
    value: V,
    /// Child entries, selected by the next digit of the key's hash. More digits would make entries larger, and fewer
    /// would make the tree deeper.
    below: [LevelMap<V>; 1 << DIGIT_BITS],
}

const DIGIT_BITS: u32 = 2;

/// Change to an entry of a [`LevelMap`].
pub(crate) enum Change<V> {
    /// Leaves the entry unchanged.
    Keep,
    /// Replaces the entry with one created by [`new_entry`].
    Replace(Entry<V>),
    /// Removes the entry.
    Remove,
}

/// Creates an entry that takes over the place and the children of `replaced`, or an entry for an empty slot.
pub(crate) fn new_entry<V>(label: &[u8], value: V, replaced: Option<&Entry<V>>) -> Entry<V> {
    let below = match replaced {
        Some(replaced) => children(replaced).each_ref().map(LevelMap::clone),
        None => Default::default(),
    };
    ThinArc::from_header_and_slice(EntryBody { value, below }, label)
}

pub(crate) fn label<V>(entry: &Entry<V>) -> &[u8] {
    &entry.slice
}

pub(crate) fn value<V>(entry: &Entry<V>) -> &V {
    &entry.header.header.value
}

impl<V: Clone> LevelMap<V> {
    /// Returns the entry for `key`, if the map contains one. `hash` is the hash of the key.
    pub(crate) fn get(&self, hash: u64, key: &[u8]) -> Guard<Option<Entry<V>>> {
        let mut digits = hash;
        let mut found = self.0.load();
        while let Some(other) = found.as_ref().filter(|entry| !has_key(entry, key)) {
            found = children(other)[child_slot_for_hash(digits)].0.load();
            digits >>= DIGIT_BITS;
        }
        found
    }

    /// Applies `change` to the entry for `key`, and returns whether the entry was removed. `hash` is the hash of the
    /// key.
    pub(crate) fn change(
        &self,
        hash: u64,
        key: &[u8],
        change: impl FnOnce(Option<&Entry<V>>) -> Change<V>,
    ) -> bool {
        let found = self.0.load();
        let present = match &*found {
            // If the slot contains another key, the next digit of the hash selects the child slot in which to continue.
            Some(other) if !has_key(other, key) => {
                return children(other)[child_slot_for_hash(hash)].change(
                    hash >> DIGIT_BITS,
                    key,
                    change,
                );
            }
            present => present.as_ref(),
        };
        let changed = change(present);
        let removed = matches!(changed, Change::Remove);
        match changed {
            Change::Keep => {}
            Change::Replace(entry) => self.0.store(Some(entry)),
            Change::Remove => self.0.store(present.and_then(without_root)),
        }
        removed
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.load().is_none()
    }

    /// Returns the only entry of the map, or `None` if the map is empty or contains several.
    pub(crate) fn single_entry(&self) -> Option<Entry<V>> {
        let root = self.0.load_full()?;
        let alone = children(&root).iter().all(Self::is_empty);
        alone.then_some(root)
    }
}

/// Returns a copy of the tree at `root` without the root entry, or `None` if the root has no children. The root's first
/// child takes its place, that child's first child takes the child's place, and so on.
fn without_root<V: Clone>(root: &Entry<V>) -> Option<Entry<V>> {
    let from = children(root).iter().position(|place| !place.is_empty())?;
    let next = children(root)[from].0.load_full()?;
    let below = std::array::from_fn(|digit| {
        if digit == from {
            LevelMap(ArcSwapAny::new(without_root(&next)))
        } else {
            children(root)[digit].clone()
        }
    });
    let value = value(&next).clone();
    let body = EntryBody { value, below };
    Some(ThinArc::from_header_and_slice(body, label(&next)))
}

fn children<V>(entry: &Entry<V>) -> &[LevelMap<V>; 1 << DIGIT_BITS] {
    &entry.header.header.below
}

fn has_key<V>(entry: &Entry<V>, key: &[u8]) -> bool {
    let after = label(entry).strip_prefix(key);
    after.is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
}

fn child_slot_for_hash(hash: u64) -> usize {
    hash as usize % (1 << DIGIT_BITS)
}

/// Makes a shallow copy: only the pointer to the root entry is copied, and both maps share all entries.
impl<V> Clone for LevelMap<V> {
    fn clone(&self) -> Self {
        Self(ArcSwapAny::new(self.0.load_full()))
    }
}

impl<V> Default for LevelMap<V> {
    fn default() -> Self {
        Self(ArcSwapAny::new(None))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::hash::BuildHasher;

    use foldhash::quality::RandomState;
    use proptest::prelude::*;

    use super::*;

    const KEYS: [&str; 12] = [
        "",
        "a",
        "b",
        "ab",
        "temperature",
        "1",
        "2",
        "3",
        "4",
        "5",
        "6",
        "7",
    ];

    /// Applies the changes to a [`LevelMap`] and to a `HashMap`, and compares the two maps after each change.
    fn check(
        changes: Vec<(usize, Option<u32>)>,
        hash: impl Fn(&str) -> u64,
    ) -> Result<(), TestCaseError> {
        let map = LevelMap::default();
        let mut model = HashMap::new();
        for (key, new) in changes {
            let key = KEYS[key];
            let removed = map.change(hash(key), key.as_bytes(), |present| match (new, present) {
                (Some(new), present) => {
                    let label = format!("{key}/more");
                    Change::Replace(new_entry(label.as_bytes(), new, present))
                }
                (None, Some(_)) => Change::Remove,
                (None, None) => Change::Keep,
            });
            let before = match new {
                Some(new) => model.insert(key, new),
                None => model.remove(key),
            };
            prop_assert_eq!(removed, new.is_none() && before.is_some());
            for key in KEYS {
                let found = map.get(hash(key), key.as_bytes());
                prop_assert_eq!(found.as_ref().map(value), model.get(key));
            }
            prop_assert_eq!(map.is_empty(), model.is_empty());
            prop_assert_eq!(map.single_entry().is_some(), model.len() == 1);
        }
        Ok(())
    }

    fn changes() -> impl Strategy<Value = Vec<(usize, Option<u32>)>> {
        prop::collection::vec((0..KEYS.len(), any::<Option<u32>>()), 0..60)
    }

    proptest! {
        #[test]
        fn behaves_like_a_hash_map(changes in changes()) {
            let hashing = RandomState::default();
            check(changes, |key| hashing.hash_one(key))?;
        }

        #[test]
        fn colliding_keys_are_distinguished(changes in changes()) {
            check(changes, |_| 7)?;
        }
    }

    /// Checks that a reader who loaded the tree before a removal still sees all its entries.
    #[test]
    fn removal_leaves_the_old_tree_unchanged() {
        let map = LevelMap::default();
        let hash = |key: &str| (key.len() as u64).wrapping_mul(0x1234_5678_9abc_def1);
        let keys: Vec<_> = (1..40).map(|length| "k".repeat(length)).collect();
        for key in &keys {
            map.change(hash(key), key.as_bytes(), |_| {
                Change::Replace(new_entry(key.as_bytes(), (), None))
            });
        }
        let snapshot = map.clone();
        assert!(map.change(hash("k"), b"k", |_| Change::Remove));
        assert!(map.get(hash("k"), b"k").is_none());
        for key in &keys {
            assert!(snapshot.get(hash(key), key.as_bytes()).is_some());
        }
    }
}
