//! Part of the subscription index: topic filters without wildcards, in a sharded hash table.

use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use parking_lot::RwLock;

use super::targets::{Inserted, Removed, Target, Targets};

/// Number of shards, which must be a power of two. Large enough to make lock contention rare, and to let a shard of an
/// index with a million filters grow in well under a millisecond.
const SHARDS: usize = 512;

pub(crate) struct ExactFilters<T: Target> {
    hashing: RandomState,
    /// Hash tables, selected by the hash of the filter. A lookup only locks a table after a cache miss, and only while
    /// it clones the targets or a reference to them.
    shards: Box<[RwLock<HashTable<Filter<T>>>]>,
}

struct Filter<T: Target> {
    name: Box<str>,
    targets: Targets<T>,
}

impl<T: Target> ExactFilters<T> {
    pub(crate) fn new() -> Self {
        Self {
            hashing: RandomState::default(),
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<Targets<T>> {
        let hash = self.hashing.hash_one(name);
        let shard = self.shard(hash).read();
        shard
            .find(hash, |filter| *filter.name == *name)
            .map(|filter| filter.targets.clone())
    }

    pub(crate) fn insert(&self, name: &str, target: T) -> Inserted<T> {
        let hash = self.hashing.hash_one(name);
        let mut shard = self.shard(hash).write();
        if let Some(filter) = shard.find_mut(hash, |filter| *filter.name == *name) {
            let (targets, replaced) = filter.targets.add_or_replace(target);
            filter.targets = targets;
            return Inserted {
                is_first: false,
                replaced,
            };
        }
        let filter = Filter {
            name: name.into(),
            targets: Targets::One(target),
        };
        shard.insert_unique(hash, filter, |filter| self.hashing.hash_one(&*filter.name));
        Inserted {
            is_first: true,
            replaced: None,
        }
    }

    pub(crate) fn remove(&self, name: &str, key: &T::Key) -> Option<Removed<T>> {
        let hash = self.hashing.hash_one(name);
        let mut shard = self.shard(hash).write();
        let mut entry = shard
            .find_entry(hash, |filter| *filter.name == *name)
            .ok()?;
        let (left, target) = entry.get().targets.without(key)?;
        let last = left.is_none();
        match left {
            Some(targets) => entry.get_mut().targets = targets,
            None => {
                entry.remove();
                self.shrink(&mut shard);
            }
        }
        Some(Removed {
            target,
            is_last: last,
        })
    }

    /// Shrinks the hash table of a shard if it is mostly empty. This is rare enough to keep the cost per removal low.
    fn shrink(&self, shard: &mut HashTable<Filter<T>>) {
        if shard.len() < shard.capacity() / 8 {
            shard.shrink_to(shard.len() * 2, |filter| {
                self.hashing.hash_one(&*filter.name)
            });
        }
    }

    fn shard(&self, hash: u64) -> &RwLock<HashTable<Filter<T>>> {
        // Selects the shard by the middle bits of the hash. The hash table in the shard uses the lowest and the highest
        // bits.
        &self.shards[(hash >> 32) as usize % SHARDS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removals_free_memory() {
        let exact = ExactFilters::new();
        let names: Vec<_> = (0..SHARDS * 40).map(|n| format!("device/{n}")).collect();
        for name in &names {
            assert!(exact.insert(name, (7, 'a')).is_first);
        }
        for name in &names {
            assert!(
                exact
                    .remove(name, &7)
                    .is_some_and(|removed| removed.is_last)
            );
            let shard = exact.shard(exact.hashing.hash_one(name.as_str())).read();
            assert!(shard.len() >= shard.capacity() / 8);
        }
    }
}
