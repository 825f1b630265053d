//! Part of the subscription index: topic filters without wildcards, in a sharded hash table.

use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use parking_lot::RwLock;
use triomphe::ThinArc;

use super::targets::{Target, Targets};

/// Number of shards, which must be a power of two. Large enough to make lock contention rare, and to let a shard of an
/// index with a million filters grow in well under a millisecond.
const SHARDS: usize = 512;

pub(crate) struct ExactFilters<T: Target> {
    hashing: RandomState,
    /// Hash tables, selected by the hash of the filter. A lookup only locks a table after a cache miss, and only while
    /// it clones the targets or a reference to them.
    shards: Box<[RwLock<HashTable<Filter<T>>>]>,
}

/// Targets and name of a filter in one allocation. Up to half of the slots in a hash table are empty, so a slot only
/// has a pointer. A lookup has to follow it anyway to compare the name.
struct Filter<T: Target>(ThinArc<Targets<T>, u8>);

impl<T: Target> ExactFilters<T> {
    pub(crate) fn new() -> Self {
        Self {
            hashing: RandomState::default(),
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<Targets<T>> {
        let name = name.as_bytes();
        let hash = self.hashing.hash_one(name);
        let shard = self.shard(hash).read();
        shard
            .find(hash, |filter| filter.name() == name)
            .map(|filter| filter.targets().clone())
    }

    pub(crate) fn insert(&self, name: &str, target: T) -> Option<T> {
        let name = name.as_bytes();
        let hash = self.hashing.hash_one(name);
        let mut shard = self.shard(hash).write();
        if let Some(filter) = shard.find_mut(hash, |filter| filter.name() == name) {
            let (targets, replaced) = filter.targets().add_or_replace(target);
            filter.set_targets(targets);
            return replaced;
        }
        let filter = Filter::new(name, Targets::One(target));
        shard.insert_unique(hash, filter, |filter| self.hashing.hash_one(filter.name()));
        None
    }

    pub(crate) fn remove(&self, name: &str, key: &T::Key) -> Option<T> {
        let name = name.as_bytes();
        let hash = self.hashing.hash_one(name);
        let mut shard = self.shard(hash).write();
        let mut entry = shard
            .find_entry(hash, |filter| filter.name() == name)
            .ok()?;
        let (left, target) = entry.get().targets().without(key)?;
        match left {
            Some(targets) => entry.get_mut().set_targets(targets),
            None => {
                entry.remove();
                self.shrink(&mut shard);
            }
        }
        Some(target)
    }

    /// Shrinks the hash table of a shard if it is mostly empty. This is rare enough to keep the cost per removal low.
    fn shrink(&self, shard: &mut HashTable<Filter<T>>) {
        if shard.len() < shard.capacity() / 8 {
            shard.shrink_to(shard.len() * 2, |filter| {
                self.hashing.hash_one(filter.name())
            });
        }
    }

    fn shard(&self, hash: u64) -> &RwLock<HashTable<Filter<T>>> {
        // Selects the shard by the middle bits of the hash. The hash table in the shard uses the lowest and the highest
        // bits.
        &self.shards[(hash >> 32) as usize % SHARDS]
    }
}

impl<T: Target> Filter<T> {
    fn new(name: &[u8], targets: Targets<T>) -> Self {
        Self(ThinArc::from_header_and_slice(targets, name))
    }

    fn name(&self) -> &[u8] {
        &self.0.slice
    }

    fn targets(&self) -> &Targets<T> {
        &self.0.header.header
    }

    fn set_targets(&mut self, targets: Targets<T>) {
        if !targets.is_same_group(self.targets()) {
            *self = Self::new(self.name(), targets);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_one_word() {
        assert_eq!(size_of::<Filter<(u32, char)>>(), size_of::<usize>());
    }

    #[test]
    fn removals_free_memory() {
        let exact = ExactFilters::new();
        let names: Vec<_> = (0..SHARDS * 40).map(|n| format!("device/{n}")).collect();
        for name in &names {
            assert_eq!(exact.insert(name, (7, 'a')), None);
        }
        for name in &names {
            assert_eq!(exact.remove(name, &7), Some((7, 'a')));
            assert!(exact.get(name).is_none());
            let shard = exact.shard(exact.hashing.hash_one(name.as_bytes())).read();
            assert!(shard.len() >= shard.capacity() / 8);
        }
    }
}
