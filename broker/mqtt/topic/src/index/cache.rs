//! Cache of subscription lookups. Each worker thread has its own.

use std::hash::BuildHasher;
use std::mem::size_of;

use foldhash::fast::RandomState;

use super::generation::{Generation, Stamped};
use super::matches::Matches;
use super::pages::ListLimit;
use super::shards::ShardIndexes;
use super::targets::{Target, Targets};
use crate::TopicName;

/// Size limits of a [`MatchCache`], which contains the results of subscription lookups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheLimits {
    /// Maximum number of cached topics, rounded up to a power of two. About 80 bytes per topic are allocated in
    /// advance. Increase the limit if a worker repeatedly publishes to more topics than this.
    pub entries: usize,
    /// Maximum size of all cached topics and targets in bytes. Results larger than an eighth of this are not cached.
    pub bytes: usize,
}

impl Default for CacheLimits {
    fn default() -> Self {
        Self {
            entries: 4096,
            bytes: 4 << 20,
        }
    }
}

/// Cache of one worker for lookups in a single [`SubscriptionIndex`](super::SubscriptionIndex).
///
/// A cached result is only used while no subscription that could affect it has changed. An outdated result keeps its
/// targets in memory until it is replaced, evicted or removed by
/// [`SubscriptionIndex::sweep`](super::SubscriptionIndex::sweep).
pub struct MatchCache<T: Target> {
    hashing: RandomState,
    /// Cached results. The hash of a topic selects a set of [`SLOTS_PER_SET`] slots, and the topic may use any slot in
    /// it.
    slots: Box<[Option<CacheEntry<T>>]>,
    /// Sum of [`CacheEntry::bytes`] over all cached results.
    bytes: usize,
    max_bytes: usize,
    /// Latest lookup result that is too large to cache. Kept until the next sweep, because the caller borrows it.
    uncached: Option<CacheEntry<T>>,
    /// Index in `slots` at which the next eviction or sweep continues.
    next_slot: usize,
    /// Targets found by the current lookup. The buffer is reused to avoid allocations.
    pub(super) found: Vec<Targets<T>>,
    pub(super) list_limit: Option<ListLimit<T::Key>>,
}

pub(super) struct CacheEntry<T: Target> {
    pub(super) hash: u64,
    pub(super) topic: Box<str>,
    pub(super) shard_indexes: ShardIndexes,
    pub(super) matches: Stamped<Matches<T>>,
}

const SLOTS_PER_SET: usize = 4;

impl<T: Target> MatchCache<T> {
    /// Creates an empty cache.
    pub fn new(limits: CacheLimits) -> Self {
        let slots = limits.entries.next_power_of_two().max(SLOTS_PER_SET);
        Self {
            hashing: RandomState::default(),
            slots: (0..slots).map(|_| None).collect(),
            bytes: 0,
            max_bytes: limits.bytes,
            uncached: None,
            next_slot: 0,
            found: Vec::new(),
            list_limit: None,
        }
    }

    /// Creates an empty cache whose lookups limit the size of their results. If more than `list_limit.targets`
    /// subscribers match a topic, the result lists only those with a key of at least `list_limit.listed_from`, and
    /// counts the others.
    pub fn with_list_limit(limits: CacheLimits, list_limit: ListLimit<T::Key>) -> Self {
        Self {
            list_limit: Some(list_limit),
            ..Self::new(limits)
        }
    }

    pub(super) fn hash(&self, topic: TopicName<'_>) -> u64 {
        self.hashing.hash_one(topic.as_str())
    }

    /// Returns the slot with the cached result for `topic`, if there is one and it is up to date.
    #[inline(always)]
    pub(super) fn find(
        &self,
        hash: u64,
        topic: TopicName<'_>,
        is_current: impl Fn(&CacheEntry<T>) -> bool,
    ) -> Option<usize> {
        self.slots_for_hash(hash).find(|&slot| {
            self.slots[slot].as_ref().is_some_and(|entry| {
                entry.hash == hash && *entry.topic == *topic.as_str() && is_current(entry)
            })
        })
    }

    /// Returns the cached result in a slot that [`find`](Self::find) has returned.
    pub(super) fn matches(&self, slot: usize) -> &Matches<T> {
        let entry = self.slots[slot].as_ref();
        entry.expect("it was found").matches.value()
    }

    /// Caches the result of a lookup, unless it is too large. Replaces the previous result for the same topic, or that
    /// of another topic if there is no free slot.
    pub(super) fn insert(&mut self, entry: CacheEntry<T>) -> &Matches<T> {
        let bytes = entry.bytes();
        let set = self.slots_for_hash(entry.hash);
        let holds_topic = |slot: &Option<CacheEntry<T>>| {
            slot.as_ref()
                .is_some_and(|earlier| earlier.hash == entry.hash && earlier.topic == entry.topic)
        };
        let slots = &self.slots[set.clone()];
        let way = slots
            .iter()
            .position(holds_topic)
            .or_else(|| slots.iter().position(Option::is_none))
            // If the set is full, the highest hash bits choose the slot to replace.
            .unwrap_or((entry.hash >> 60) as usize % SLOTS_PER_SET);
        self.clear_slot(set.start + way);
        if bytes > self.max_bytes / 8 {
            return self.uncached.insert(entry).matches.value();
        }
        let slot = set.start + way;
        self.bytes += bytes;
        self.evict();
        self.slots[slot].insert(entry).matches.value()
    }

    /// Evicts cached results until the size limit is met. `self.bytes` already includes the result that is being
    /// inserted.
    fn evict(&mut self) {
        while self.bytes > self.max_bytes {
            let slot = self.advance_slot();
            self.clear_slot(slot);
        }
    }

    /// Removes outdated results from the next `slots` slots of the cache.
    pub(super) fn drop_outdated<'a>(
        &mut self,
        slots: usize,
        generations: impl Fn(ShardIndexes) -> [&'a Generation; 3],
    ) {
        self.uncached = None;
        for _ in 0..slots.min(self.slots.len()) {
            let slot = self.advance_slot();
            let outdated = self.slots[slot]
                .as_ref()
                .is_some_and(|entry| !entry.matches.is_current(generations(entry.shard_indexes)));
            if outdated {
                self.clear_slot(slot);
            }
        }
    }

    fn clear_slot(&mut self, slot: usize) {
        if let Some(entry) = self.slots[slot].take() {
            debug_assert!(
                self.bytes >= entry.bytes(),
                "the cache counts fewer bytes than its results take"
            );
            self.bytes -= entry.bytes();
        }
    }

    fn advance_slot(&mut self) -> usize {
        let slot = self.next_slot;
        self.next_slot = (slot + 1) % self.slots.len();
        slot
    }

    fn slots_for_hash(&self, hash: u64) -> std::ops::Range<usize> {
        let start = hash as usize % (self.slots.len() / SLOTS_PER_SET) * SLOTS_PER_SET;
        start..start + SLOTS_PER_SET
    }
}

impl<T: Target> CacheEntry<T> {
    /// Returns the memory in bytes that a cached result takes outside its slot. Targets shared with other results count
    /// in full.
    fn bytes(&self) -> usize {
        self.topic.len() + self.matches.value().len() * size_of::<T>()
    }
}
