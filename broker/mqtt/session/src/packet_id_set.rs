//! Set of packet IDs that is fast for IDs that are close together.

use dunlin_codec::PacketId;

/// Number of packet IDs that one word covers.
const WORD_BITS: u16 = u64::BITS as u16;
/// Number of words whose memory an empty set keeps.
const MAX_SPARE_WORDS: usize = 4;

/// Bit set without its empty words. A peer that counts its packet IDs up needs one or two words, and no peer more than
/// 1,024.
#[derive(Debug, Default)]
pub(crate) struct PacketIdSet {
    /// Words that aren't 0, each after its number. Sorted by the numbers.
    words: Vec<(u16, u64)>,
    len: usize,
}

impl PacketIdSet {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[inline]
    pub fn contains(&self, id: PacketId) -> bool {
        self.find(id)
            .is_ok_and(|at| self.words[at].1 & bit(id) != 0)
    }

    /// Adds an ID. Returns whether it is new.
    #[inline]
    pub fn insert(&mut self, id: PacketId) -> bool {
        match self.find(id) {
            Ok(at) if self.words[at].1 & bit(id) != 0 => return false,
            Ok(at) => self.words[at].1 |= bit(id),
            Err(at) => self.words.insert(at, (id.get() / WORD_BITS, bit(id))),
        }
        self.len += 1;
        true
    }

    /// Removes an ID. Returns whether the set had it.
    #[inline]
    pub fn remove(&mut self, id: PacketId) -> bool {
        let Ok(at) = self.find(id) else {
            return false;
        };
        let (_, word) = &mut self.words[at];
        if *word & bit(id) == 0 {
            return false;
        }
        *word &= !bit(id);
        self.len -= 1;
        if *word == 0 {
            self.words.remove(at);
            if self.words.is_empty() {
                self.words.shrink_to(MAX_SPARE_WORDS);
            }
        }
        true
    }

    /// Returns the IDs in ascending order.
    pub fn into_ids(self) -> impl Iterator<Item = PacketId> {
        self.words.into_iter().flat_map(|(number, word)| {
            let offsets = (0..WORD_BITS).filter(move |offset| word & (1u64 << *offset) != 0);
            offsets.filter_map(move |offset| PacketId::new(number * WORD_BITS + offset))
        })
    }

    /// Returns the position of the word for an ID, or else the position at which that word belongs.
    #[inline]
    fn find(&self, id: PacketId) -> Result<usize, usize> {
        self.words
            .binary_search_by_key(&(id.get() / WORD_BITS), |(number, _)| *number)
    }
}

impl FromIterator<PacketId> for PacketIdSet {
    fn from_iter<I: IntoIterator<Item = PacketId>>(ids: I) -> Self {
        let mut set = PacketIdSet::default();
        for id in ids {
            set.insert(id);
        }
        set
    }
}

fn bit(id: PacketId) -> u64 {
    1 << (id.get() % WORD_BITS)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_set_behaves_like_a_tree(
            steps in prop::collection::vec((any::<bool>(), prop_oneof![1..4u16, 60..200u16, 65_530..=u16::MAX]), 0..300),
        ) {
            let mut set = PacketIdSet::default();
            let mut tree = BTreeSet::new();
            for (is_added, id) in steps {
                let id = PacketId::new(id).unwrap();
                prop_assert_eq!(set.contains(id), tree.contains(&id));
                if is_added {
                    prop_assert_eq!(set.insert(id), tree.insert(id));
                } else {
                    prop_assert_eq!(set.remove(id), tree.remove(&id));
                }
                prop_assert_eq!(set.len(), tree.len());
            }
            prop_assert!(set.into_ids().eq(tree));
        }
    }
}
