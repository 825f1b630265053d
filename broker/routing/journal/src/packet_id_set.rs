//! Set of packet IDs that is empty for most sessions.

use std::collections::{BTreeSet, btree_set};
use std::fmt;
use std::ops::Deref;

use dunlin_codec::PacketId;

/// Set of packet IDs that takes one word until the first ID is added.
#[derive(Clone, Default)]
#[allow(clippy::box_collection, reason = "the box keeps the unused set small")]
pub struct PacketIdSet(Option<Box<BTreeSet<PacketId>>>);

impl PacketIdSet {
    /// Adds an ID, and returns whether it is new.
    pub fn insert(&mut self, id: PacketId) -> bool {
        self.0.get_or_insert_default().insert(id)
    }

    /// Removes an ID, and returns whether the set contained it.
    pub fn remove(&mut self, id: &PacketId) -> bool {
        self.0.as_mut().is_some_and(|ids| ids.remove(id))
    }

    /// Removes all IDs, and frees the memory of the set.
    pub fn clear(&mut self) {
        self.0 = None;
    }
}

impl Deref for PacketIdSet {
    type Target = BTreeSet<PacketId>;

    fn deref(&self) -> &BTreeSet<PacketId> {
        static EMPTY: BTreeSet<PacketId> = BTreeSet::new();
        self.0.as_deref().unwrap_or(&EMPTY)
    }
}

impl<'a> IntoIterator for &'a PacketIdSet {
    type Item = &'a PacketId;
    type IntoIter = btree_set::Iter<'a, PacketId>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl fmt::Debug for PacketIdSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self).finish()
    }
}
