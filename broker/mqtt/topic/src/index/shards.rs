//! Part of the subscription index: topic filters with wildcards, in shards selected by their leading literal levels.

use std::hash::BuildHasher;

use foldhash::quality::RandomState;
use parking_lot::Mutex;

use super::generation::Generation;
use super::targets::{Target, Targets};
use super::trie::Trie;
use crate::{TopicFilter, TopicName};

/// Number of shards for filters with one literal level before the first wildcard. Must be a power of two.
const ONE_LEVEL_SHARDS: usize = 256;
/// Number of shards for filters that start with two literal levels. Must be a power of two.
const TWO_LEVEL_SHARDS: usize = 1024;

/// Tries for all filters with wildcards, and counters (generations) that invalidate cached lookups when any filter
/// changes.
///
/// Each filter belongs to one shard, and each topic to three. Frequent changes to filters under `device/17/` therefore
/// invalidate cached results for only one in a thousand other topics, and writers rarely block each other.
pub(crate) struct Shards<T: Target> {
    hashing: RandomState,
    /// Filters that start with a wildcard, such as `#` and `+/a`. Their first level can match any topic that doesn't
    /// start with `$`.
    leading_wildcard: Shard<T>,
    /// Filters with one level before the first wildcard, such as `a/#` and `a/+/b`, in shards selected by this level.
    by_one_level: Box<[Shard<T>]>,
    /// Filters with at least two levels before the first wildcard, such as `a/b/#`, in shards selected by these two
    /// levels.
    by_two_levels: Box<[Shard<T>]>,
}

struct Shard<T: Target> {
    trie: Trie<T>,
    /// Locked while a filter changes, because each change is based on the current contents of the trie.
    write_lock: Mutex<()>,
    generation: Generation,
}

/// Indexes of the shards to search for a topic: one selected by the hash of the topic's first level, and one by the
/// hash of its first two levels. The single shard for filters that start with a wildcard needs no index.
#[derive(Clone, Copy)]
pub(crate) struct ShardIndexes {
    one_level: u16,
    two_levels: u16,
}

impl<T: Target> Shards<T> {
    pub(crate) fn new() -> Self {
        Self {
            hashing: RandomState::default(),
            leading_wildcard: Shard::new(),
            by_one_level: (0..ONE_LEVEL_SHARDS).map(|_| Shard::new()).collect(),
            by_two_levels: (0..TWO_LEVEL_SHARDS).map(|_| Shard::new()).collect(),
        }
    }

    pub(crate) fn shard_indexes(&self, topic: TopicName<'_>) -> ShardIndexes {
        let (one_level, two_levels) = leading_levels(topic.as_str());
        ShardIndexes {
            one_level: self.shard_index_for_first_level(one_level),
            two_levels: self.shard_index_for_first_two_levels(two_levels),
        }
    }

    /// Returns the change counters of all shards whose filters can match a topic. `indexes` contains the shards of the
    /// topic.
    pub(crate) fn generations(&self, indexes: ShardIndexes) -> [&Generation; 3] {
        [
            &self.leading_wildcard.generation,
            &self.by_one_level[usize::from(indexes.one_level)].generation,
            &self.by_two_levels[usize::from(indexes.two_levels)].generation,
        ]
    }

    /// Invalidates cached lookups by increasing the change counter of the filter's shard. Call it after a change to a
    /// filter without wildcards, which is stored outside the shards.
    pub(crate) fn invalidate_cached_lookups(&self, filter: TopicFilter<'_>) {
        self.shard(filter).0.generation.advance();
    }

    /// Appends the targets of all filters with wildcards that match `topic`. `indexes` contains the shards of the
    /// topic.
    pub(crate) fn matching(
        &self,
        topic: TopicName<'_>,
        indexes: ShardIndexes,
        into: &mut Vec<Targets<T>>,
    ) {
        let found = &mut |targets: &Targets<T>| into.push(targets.clone());
        let (one_level, two_levels) = leading_levels(topic.as_str());
        let levels = topic.as_str().as_bytes();
        // A leading wildcard doesn't match topics that start with `$` [MQTT-4.7.2-1].
        if !topic.is_system() {
            let trie = &self.leading_wildcard.trie;
            trie.matching_wildcard(&self.hashing, Some(levels), found);
        }
        for (shard, key) in [
            (
                &self.by_one_level[usize::from(indexes.one_level)],
                one_level,
            ),
            (
                &self.by_two_levels[usize::from(indexes.two_levels)],
                two_levels,
            ),
        ] {
            let trie = &shard.trie;
            trie.matching_literal(&self.hashing, key.as_bytes(), levels, found);
        }
    }

    pub(crate) fn insert(&self, filter: TopicFilter<'_>, target: T) -> Option<T> {
        let mut replaced = None;
        self.update_filter_targets(filter, |present| {
            let Some(present) = present else {
                return Some(Targets::One(target));
            };
            let (targets, previous) = present.add_or_replace(target);
            replaced = previous;
            Some(targets)
        });
        replaced
    }

    pub(crate) fn remove(&self, filter: TopicFilter<'_>, key: &T::Key) -> Option<T> {
        let mut removed = None;
        self.update_filter_targets(filter, |present| match present?.without(key) {
            Some((left, target)) => {
                removed = Some(target);
                left
            }
            None => present.cloned(),
        });
        removed
    }

    /// Returns the targets (subscribers) of exactly this filter.
    pub(crate) fn get(&self, filter: TopicFilter<'_>) -> Option<Targets<T>> {
        let (shard, key) = self.shard(filter);
        let (key, filter) = (key.as_bytes(), filter.as_str().as_bytes());
        shard.trie.get(&self.hashing, key, filter)
    }

    fn update_filter_targets(
        &self,
        filter: TopicFilter<'_>,
        change: impl FnOnce(Option<&Targets<T>>) -> Option<Targets<T>>,
    ) {
        let (shard, key) = self.shard(filter);
        let _guard = shard.write_lock.lock();
        let (key, filter) = (key.as_bytes(), filter.as_str().as_bytes());
        shard
            .trie
            .update_filter_targets(&self.hashing, key, filter, change);
        shard.generation.advance();
    }

    /// Returns the shard that stores a filter, and the leading levels of the filter that select the shard.
    fn shard<'f>(&self, filter: TopicFilter<'f>) -> (&Shard<T>, &'f str) {
        let (one_level, two_levels) = leading_levels(filter.as_str());
        if matches!(one_level, "+" | "#") {
            (&self.leading_wildcard, one_level)
        } else if matches!(two_levels.get(one_level.len() + 1..), Some("+" | "#")) {
            (
                &self.by_one_level[usize::from(self.shard_index_for_first_level(one_level))],
                one_level,
            )
        } else {
            (
                &self.by_two_levels[usize::from(self.shard_index_for_first_two_levels(two_levels))],
                two_levels,
            )
        }
    }

    fn shard_index_for_first_level(&self, level: &str) -> u16 {
        self.hashing.hash_one(level) as u16 % ONE_LEVEL_SHARDS as u16
    }

    fn shard_index_for_first_two_levels(&self, levels: &str) -> u16 {
        self.hashing.hash_one(levels) as u16 % TWO_LEVEL_SHARDS as u16
    }
}

/// Returns the first level and the first two levels of a topic or filter. They are equal if there is only one level.
fn leading_levels(text: &str) -> (&str, &str) {
    let mut ends = (0..text.len()).filter(|&end| text.as_bytes()[end] == b'/');
    let one_level = ends.next().unwrap_or(text.len());
    let two_levels = ends.next().unwrap_or(text.len());
    (&text[..one_level], &text[..two_levels])
}

impl<T: Target> Shard<T> {
    fn new() -> Self {
        Self {
            trie: Trie::default(),
            write_lock: Mutex::new(()),
            generation: Generation::default(),
        }
    }
}
