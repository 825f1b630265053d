//! Subscription index: finds the subscriptions that match a topic.

mod cache;
mod exact;
mod generation;
mod level_map;
mod matches;
mod pages;
mod shards;
mod targets;
mod trie;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use foldhash::fast::RandomState;
use hashbrown::HashSet;

pub use cache::{CacheLimits, MatchCache};
pub use matches::Matches;
pub use pages::{ListLimit, Page};
pub use targets::Target;

use crate::{TopicFilter, TopicName};
use cache::CacheEntry;
use exact::ExactFilters;
use generation::Stamped;
use shards::{ShardIndexes, Shards};
use targets::Targets;

/// Topic filters with their subscribers (targets), shared by all worker threads.
///
/// Filters without wildcards are stored in a sharded hash table, and filters with wildcards in tries with lock-free
/// reads. The cost of a lookup depends on the number of topic levels and matches, not on the number of filters. In the
/// worst case, with wildcards in many combinations of levels, a lookup visits 2^levels nodes.
///
/// A lookup sees all inserts and removals that returned before it started. It may or may not see concurrent ones.
///
/// ```
/// use dunlin_topic::{CacheLimits, MatchCache, SubscriptionIndex, Target, TopicError, TopicFilter, TopicName};
///
/// #[derive(Clone)]
/// struct Client(u32);
///
/// impl Target for Client {
///     type Key = u32;
///     fn key(&self) -> u32 { self.0 }
/// }
///
/// let index = SubscriptionIndex::new();
/// let mut cache = MatchCache::new(CacheLimits::default());
/// index.insert(TopicFilter::new("home/+/door")?, Client(7));
/// let matches = index.lookup(TopicName::new("home/attic/door")?, &mut cache);
/// assert_eq!(matches.iter().map(Target::key).collect::<Vec<_>>(), [7]);
/// # Ok::<(), TopicError>(())
/// ```
pub struct SubscriptionIndex<T: Target> {
    exact: ExactFilters<T>,
    shards: Shards<T>,
    /// Number of subscriptions. A target counts once for each of its filters.
    len: AtomicUsize,
}

/// Number of cache slots that are checked for outdated results whenever a lookup misses the cache.
const SLOTS_CHECKED_PER_CACHE_MISS: usize = 2;

impl<T: Target> SubscriptionIndex<T> {
    /// Creates an empty index, which takes less than 100 KiB.
    pub fn new() -> Self {
        Self {
            exact: ExactFilters::new(),
            shards: Shards::new(),
            len: AtomicUsize::new(0),
        }
    }

    /// Adds `target` to `filter`. Replaces and returns an existing target with the same key.
    pub fn insert(&self, filter: TopicFilter<'_>, target: T) -> Option<T> {
        // Counted before the target becomes visible, so that a concurrent removal never makes the count negative.
        self.len.fetch_add(1, Ordering::Relaxed);
        let replaced = if filter.has_wildcards() {
            self.shards.insert(filter, target)
        } else {
            let replaced = self.exact.insert(filter.as_str(), target);
            self.shards.invalidate_cached_lookups(filter);
            replaced
        };
        if replaced.is_some() {
            self.decrement_subscription_count();
        }
        replaced
    }

    /// Removes the target with this key from `filter`, and returns it. Returns `None` if it doesn't exist.
    pub fn remove(&self, filter: TopicFilter<'_>, key: &T::Key) -> Option<T> {
        let removed = if filter.has_wildcards() {
            self.shards.remove(filter, key)?
        } else {
            let removed = self.exact.remove(filter.as_str(), key)?;
            self.shards.invalidate_cached_lookups(filter);
            removed
        };
        self.decrement_subscription_count();
        Some(removed)
    }

    fn decrement_subscription_count(&self) {
        let before = self.len.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(before > 0, "removed more subscriptions than were added");
    }

    /// Returns the target with this key and exactly this filter.
    pub fn get(&self, filter: TopicFilter<'_>, key: &T::Key) -> Option<T> {
        let targets = if filter.has_wildcards() {
            self.shards.get(filter)
        } else {
            self.exact.get(filter.as_str())
        };
        let targets = targets?.into_slice();
        targets.iter().find(|target| target.key() == *key).cloned()
    }

    /// Returns the targets that match `topic`. Use each `cache` with a single index only.
    #[inline]
    pub fn lookup<'c>(&self, topic: TopicName<'_>, cache: &'c mut MatchCache<T>) -> &'c Matches<T> {
        let hash = cache.hash(topic);
        let slot = cache.find(hash, topic, |entry| {
            let generations = self.shards.generations(entry.shard_indexes);
            entry.matches.is_current(generations)
        });
        match slot {
            Some(slot) => cache.matches(slot),
            None => self.lookup_uncached(topic, hash, cache),
        }
    }

    /// Returns about `count` targets that match `topic`: those with the smallest keys above `after` and below `before`.
    /// Pass [`Page::next`] as `after` for the next page. The pages contain each key that matches during all calls.
    pub fn page(
        &self,
        topic: TopicName<'_>,
        after: Option<T::Key>,
        before: T::Key,
        count: usize,
    ) -> Page<T> {
        let mut filters = Vec::from_iter(self.exact.get(topic.as_str()));
        let indexes = self.shards.shard_indexes(topic);
        self.shards.matching(topic, indexes, &mut filters);
        pages::page(&filters, after, before, count)
    }

    /// Checks the next `slots` cache entries and drops outdated ones, so that they don't keep removed targets in
    /// memory. Workers call this regularly. Repeated calls cycle through the whole cache.
    pub fn sweep(&self, cache: &mut MatchCache<T>, slots: usize) {
        cache.drop_outdated(slots, |indexes| self.shards.generations(indexes));
    }

    /// Returns the number of subscriptions. A target counts once for each of its filters.
    pub fn len(&self) -> usize {
        self.len.load(Ordering::Relaxed)
    }

    /// Returns whether the index has no targets.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[cold]
    fn lookup_uncached<'c>(
        &self,
        topic: TopicName<'_>,
        hash: u64,
        cache: &'c mut MatchCache<T>,
    ) -> &'c Matches<T> {
        self.sweep(cache, SLOTS_CHECKED_PER_CACHE_MISS);
        let indexes = self.shards.shard_indexes(topic);
        let (found, limit) = (&mut cache.found, cache.list_limit);
        let matches = Stamped::compute_and_stamp(self.shards.generations(indexes), || {
            self.read(topic, indexes, limit, found)
        });
        cache.insert(CacheEntry {
            hash,
            topic: topic.as_str().into(),
            shard_indexes: indexes,
            matches,
        })
    }

    fn read(
        &self,
        topic: TopicName<'_>,
        indexes: ShardIndexes,
        limit: Option<ListLimit<T::Key>>,
        found: &mut Vec<Targets<T>>,
    ) -> Matches<T> {
        let exact = self.exact.get(topic.as_str());
        self.shards.matching(topic, indexes, found);
        let all = exact.iter().chain(&*found);
        if let Some(partial) = limit.and_then(|limit| pages::partial_matches(all, limit)) {
            found.clear();
            return partial;
        }
        let exact = exact.map(Targets::into_slice);
        let filters = found.len() + usize::from(exact.is_some());
        let wildcard = match found.len() {
            0 => None,
            1 => found.pop().map(Targets::into_slice),
            _ => Some(concat(found)),
        };
        // A target can only appear twice if several filters match, because its key is unique within a filter.
        let has_duplicates = filters > 1 && has_duplicates(&exact, &wildcard);
        Matches {
            exact,
            wildcard,
            has_duplicates,
            unlisted: 0,
        }
    }
}

/// Returns whether the key of any target appears more than once. Keys in `exact` are unique.
fn has_duplicates<T: Target>(exact: &Option<Arc<[T]>>, wildcard: &Option<Arc<[T]>>) -> bool {
    let wildcard = wildcard.as_deref().unwrap_or_default();
    let exact = exact.as_deref().unwrap_or_default();
    let mut seen = HashSet::with_capacity_and_hasher(wildcard.len(), RandomState::default());
    !wildcard.iter().all(|target| seen.insert(target.key()))
        || exact.iter().any(|target| seen.contains(&target.key()))
}

/// Moves all targets into one slice and leaves `found` empty.
fn concat<T: Target>(found: &mut Vec<Targets<T>>) -> Arc<[T]> {
    let mut all = Vec::new();
    for targets in found.drain(..) {
        match targets {
            Targets::One(target) => all.push(target),
            several => all.extend_from_slice(&several.into_slice()),
        }
    }
    all.into()
}

impl<T: Target> Default for SubscriptionIndex<T> {
    fn default() -> Self {
        Self::new()
    }
}
