//! Compact index of the routes that a fleet has for each device: filters without wildcards, and filters such as
//! `devices/7/#`, whose only wildcard is the last level.
//!
//! The index has a keyed hash of each filter instead of its text. Routes whose hashes collide keep separate entries,
//! so a collision can only send a message to a store that then finds no subscriber.

mod multiset;

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU32, Ordering};

use dunlin_meta::{Change, Interest, Routes, StoreId};
use dunlin_topic::TopicName;
use foldhash::quality::RandomState;
use parking_lot::Mutex;

use multiset::Multiset;

/// Number of shards. Each one grows on its own, and then copies about 4,000 of a million routes.
const SHARDS: usize = 256;

/// Maximum number of levels before the `#` of a filter. Each number that is in use costs a search for each message.
const MAX_PREFIX_LEVELS: usize = 6;

/// Bits of an entry with the hash of the filter. The lowest bits of that hash select the shard, and the lowest 16 bits
/// of an entry are the store.
const HASH_BITS: u64 = u64::MAX << 20;
/// Bit of an entry whose filter ends with `/#`.
const IS_PREFIX: u64 = 1 << 19;
/// Bit of an entry for persistent sessions. Clean sessions have a separate entry.
const IS_PERSISTENT: u64 = 1 << 18;
/// Position of the two bits of an entry with the highest subscribed QoS.
const QOS_SHIFT: u32 = 16;

/// Routes of all session stores, including that of this node. One thread changes them, and all threads read them.
///
/// A lookup sees all changes that returned before it started. It sees a route that changes concurrently with the
/// previous interest, the new one, or both.
pub(crate) struct HashedRoutes {
    hashing: RandomState,
    shards: Box<[Multiset]>,
    /// Number of entries for each value of [`Pattern::prefix_levels`].
    counts: Mutex<[usize; MAX_PREFIX_LEVELS + 1]>,
    /// One bit for each element of `counts` that is not 0.
    used_levels: AtomicU32,
}

/// Filter that [`HashedRoutes`] can hold.
struct Pattern<'a> {
    /// The filter without `/#`.
    literal: &'a str,
    /// Number of levels before the `#`, or 0 for a filter without wildcards.
    prefix_levels: usize,
}

impl HashedRoutes {
    /// Returns whether the route with this name belongs into this index.
    pub fn accepts(name: &str) -> bool {
        Pattern::parse(name).is_some()
    }

    /// Reports each store with a filter that matches the topic, possibly several times and in a random order.
    #[inline]
    pub fn lookup(&self, topic: TopicName<'_>, mut report: impl FnMut(StoreId, Interest)) {
        let topic = topic.as_str();
        let used_levels = self.used_levels.load(Ordering::Acquire);
        let is_used = |levels: u32| (used_levels >> levels) & 1 == 1;
        let mut levels = 1;
        for (end, byte) in topic.bytes().enumerate() {
            if used_levels >> levels == 0 {
                break;
            }
            if byte == b'/' {
                if is_used(levels) {
                    self.search(&topic[..end], IS_PREFIX, &mut report);
                }
                levels += 1;
            }
        }
        // `a/#` also matches `a` (MQTT 5 section 4.7.1.2).
        if is_used(0) || is_used(levels) {
            self.search(topic, 0, &mut report);
        }
    }

    /// Applies a change that a log entry has made. The changes of a snapshot are incomplete, and must not be passed.
    pub fn apply(&self, change: &Change) {
        match change {
            Change::Route {
                store,
                filter,
                before,
                interest,
            } => self.update(*store, filter, *before, *interest),
            Change::CleanRoutesRemoved { store, routes, .. } => self.remove_all(*store, routes, 0),
            Change::StoreRemoved { store, routes } => {
                self.remove_all(*store, routes, IS_PERSISTENT)
            }
            _ => {}
        }
    }

    /// Changes the interest of a store in a filter. `before` must be the interest that this index has. Ignores routes
    /// that the index doesn't [accept](Self::accepts).
    pub fn update(&self, store: StoreId, name: &str, before: Interest, after: Interest) {
        let Some(pattern) = Pattern::parse(name) else {
            return;
        };
        let parts = [
            (0, before.clean, after.clean),
            (IS_PERSISTENT, before.persistent, after.persistent),
        ];
        // All additions come first, so that readers never miss the route.
        for (flags, before, after) in parts {
            if let Some(qos) = after
                && before != after
            {
                let (shard, entry) = self.entry(store, &pattern, flags, qos);
                shard.insert(entry);
                self.count(&pattern, 1);
            }
        }
        for (flags, before, after) in parts {
            if let Some(qos) = before
                && before != after
            {
                self.remove(store, &pattern, flags, qos);
            }
        }
    }

    /// Reports the entries for the hash of `literal` that have the bits in `flags`.
    #[inline]
    fn search(&self, literal: &str, flags: u64, report: &mut impl FnMut(StoreId, Interest)) {
        let hash = self.hashing.hash_one(literal);
        let expected = (hash & HASH_BITS) | flags;
        self.shard(hash).visit_candidates(hash, |entry| {
            if entry & (HASH_BITS | flags) == expected
                && let Some(store) = StoreId::new(entry as u16)
            {
                report(store, interest_of(entry));
            }
        });
    }

    fn remove_all(&self, store: StoreId, routes: &Routes, flags: u64) {
        for (name, qos) in routes.iter() {
            if let Some(pattern) = Pattern::parse(name) {
                self.remove(store, &pattern, flags, qos);
            }
        }
    }

    fn remove(&self, store: StoreId, pattern: &Pattern<'_>, flags: u64, qos: u8) {
        let (shard, entry) = self.entry(store, pattern, flags, qos);
        let is_removed = shard.remove(entry);
        debug_assert!(is_removed, "the index lacks a route of the cluster state");
        self.count(pattern, -isize::from(is_removed));
    }

    /// Returns an entry with its shard. The store keeps the entry from having a value that [`Multiset`] reserves.
    fn entry(
        &self,
        store: StoreId,
        pattern: &Pattern<'_>,
        flags: u64,
        qos: u8,
    ) -> (&Multiset, u64) {
        let hash = self.hashing.hash_one(pattern.literal);
        let prefix = if pattern.prefix_levels > 0 {
            IS_PREFIX
        } else {
            0
        };
        let qos = u64::from(qos.min(2)) << QOS_SHIFT;
        let entry = (hash & HASH_BITS) | prefix | flags | qos | u64::from(store.get());
        (self.shard(hash), entry)
    }

    fn shard(&self, hash: u64) -> &Multiset {
        &self.shards[hash as usize % SHARDS]
    }

    fn count(&self, pattern: &Pattern<'_>, change: isize) {
        let mut counts = self.counts.lock();
        let count = &mut counts[pattern.prefix_levels];
        let was_used = *count > 0;
        *count = count.saturating_add_signed(change);
        if was_used != (*count > 0) {
            self.used_levels
                .fetch_xor(1 << pattern.prefix_levels, Ordering::Release);
        }
    }
}

impl Default for HashedRoutes {
    fn default() -> Self {
        HashedRoutes {
            hashing: RandomState::default(),
            shards: (0..SHARDS).map(|_| Multiset::default()).collect(),
            counts: Mutex::default(),
            used_levels: AtomicU32::new(0),
        }
    }
}

impl<'a> Pattern<'a> {
    /// Parses the name of a route. Returns `None` for other wildcards, shared subscriptions and partitions.
    fn parse(name: &'a str) -> Option<Self> {
        let prefix = name.strip_suffix("/#");
        let literal = prefix.unwrap_or(name);
        // The NUL character separates a filter from its partition.
        let is_special = |byte: u8| matches!(byte, b'+' | b'#' | 0);
        if name.starts_with("$share/") || literal.bytes().any(is_special) {
            return None;
        }
        let prefix_levels = prefix.map_or(0, |prefix| prefix.split('/').count());
        (prefix_levels <= MAX_PREFIX_LEVELS).then_some(Pattern {
            literal,
            prefix_levels,
        })
    }
}

fn interest_of(entry: u64) -> Interest {
    let qos = (entry >> QOS_SHIFT) as u8 & 3;
    let is_persistent = entry & IS_PERSISTENT != 0;
    Interest {
        clean: (!is_persistent).then_some(qos),
        persistent: is_persistent.then_some(qos),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use dunlin_meta::hash::mix;
    use dunlin_topic::TopicFilter;

    use super::*;

    const LITERALS: [&str; 8] = ["a", "ab", "a/", "a/b", "/", "/a", "$SYS/a", "a/b/c/d/e/f"];

    /// Returns one element for each kind of session that has a QoS.
    fn parts(store: StoreId, interest: Interest) -> Vec<(StoreId, bool, u8)> {
        let clean = interest.clean.map(|qos| (store, false, qos));
        let persistent = interest.persistent.map(|qos| (store, true, qos));
        clean.into_iter().chain(persistent).collect()
    }

    #[test]
    fn other_wildcards_shared_subscriptions_and_partitions_are_not_accepted() {
        for name in [
            "#",
            "+",
            "a/+/#",
            "$share/g/a",
            "$share/g/#",
            "a\0b",
            "\0b",
            "a/b/c/d/e/f/g/#",
        ] {
            assert!(!HashedRoutes::accepts(name), "{name:?}");
        }
    }

    #[test]
    fn lookups_agree_with_a_list_of_filters() {
        let mut filters = vec![String::from("/#")];
        for literal in LITERALS {
            filters.extend([literal.to_owned(), format!("{literal}/#")]);
        }
        let topics = [
            &LITERALS[..],
            &["b", "a/b/c", "$SYS/a/b", "a/b/c/d/e/f/g/h"][..],
        ]
        .concat();
        let routes = HashedRoutes::default();
        let mut reference = BTreeMap::new();
        for step in 0..500 {
            let [filter, store, clean, persistent, ..] = mix(step).to_le_bytes();
            let filter = filters[usize::from(filter) % filters.len()].as_str();
            let store = StoreId::new([1, StoreId::MAX][usize::from(store % 2)]).unwrap();
            // Half of all interests are empty, so that levels often lose their last route.
            let interest = Interest {
                clean: (clean % 10).checked_sub(7),
                persistent: (persistent % 10).checked_sub(7),
            };
            let before = reference.insert((store, filter), interest);
            routes.update(store, filter, before.unwrap_or_default(), interest);
            for topic in &topics {
                let topic = TopicName::new(topic).unwrap();
                let mut expected = Vec::new();
                for (&(store, filter), &interest) in &reference {
                    if TopicFilter::new(filter).unwrap().matches(topic) {
                        expected.extend(parts(store, interest));
                    }
                }
                let mut found = Vec::new();
                routes.lookup(topic, |store, interest| {
                    found.extend(parts(store, interest))
                });
                expected.sort_unstable();
                found.sort_unstable();
                assert_eq!(found, expected, "{}, step {step}", topic.as_str());
            }
        }
        for ((store, filter), before) in reference {
            routes.update(store, filter, before, Interest::default());
        }
        assert_eq!(routes.used_levels.load(Ordering::Relaxed), 0);
    }
}
