//! Records for each ordering key the range of the backlog that contains the messages that searches have skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use foldhash::fast::RandomState;
use hashbrown::{HashMap, HashSet};

use crate::queue::jobs::KeyHash;

/// Number that stands for the consumers with the same topic filter.
pub(in crate::queue) type FilterId = u32;

/// Approximate memory for recording where the skipped messages of one ordering key are in the backlog.
const SKIPPED_RANGE_BYTES: usize = 112;

/// Number of ordering keys for which a queue may record the positions of skipped messages, even if it has little
/// memory.
const MIN_SKIPPED_RANGES: usize = 512;

#[derive(Default)]
pub(super) struct SkippedRanges {
    /// For each ordering key, the range of the backlog with the key's messages that searches have left on disk.
    /// Searches pause when this map needs too much memory.
    by_key: HashMap<KeyHash, SkippedRange, RandomState>,
    /// Index of `by_key`, sorted by the backlog position at which the skipped messages of each ordering key start.
    by_start: BTreeSet<(u64, KeyHash)>,
    /// Ordering keys that are busy: a message with the key is in memory, and waits for delivery or acknowledgement.
    busy: HashSet<KeyHash, RandomState>,
    /// For each topic filter, the ordering keys whose next message could be delivered now: no message with the key is
    /// in memory, and its oldest message on disk may match the filter. Sorted by backlog position.
    free: BTreeMap<FilterId, BTreeSet<(u64, KeyHash)>>,
}

/// Skipped messages of one key.
struct SkippedRange {
    /// Range of backlog positions that contains all messages with one ordering key that searches have left on disk.
    positions: Range<u64>,
    /// Topic filters that may match the oldest skipped message with this ordering key. If there are none, no consumer
    /// can take that message, and it blocks the key's later messages.
    matching_filters: Vec<FilterId>,
    /// Whether a consumer's topic filter matches a later message with this ordering key, which has to wait on disk
    /// behind the key's oldest message.
    has_wanted_later_message: bool,
}

impl SkippedRanges {
    /// Returns the memory used for the positions of skipped messages, divided by the queue's memory budget `share` and
    /// rounded down. Ordering keys with a message in memory don't count, because the memory for messages already bounds
    /// their number.
    pub fn memory_use_as_multiple_of(&self, share: usize) -> usize {
        self.by_key.len().saturating_sub(self.busy.len())
            / MIN_SKIPPED_RANGES.max(share / SKIPPED_RANGE_BYTES)
    }

    pub fn is_busy(&self, key: KeyHash) -> bool {
        self.busy.contains(&key)
    }

    /// Returns the backlog position at which the skipped messages with an ordering key start, or `None` if searches
    /// have skipped no message with this key.
    pub fn first_skipped_position(&self, key: KeyHash) -> Option<u64> {
        Some(self.by_key.get(&key)?.positions.start)
    }

    pub fn first_deliverable_position(&self, filter: FilterId) -> Option<u64> {
        Some(self.free.get(&filter)?.first()?.0)
    }

    pub fn free_count(&self, filter: FilterId) -> usize {
        self.free.get(&filter).map_or(0, BTreeSet::len)
    }

    /// Returns the ordering keys whose skipped messages start within the given range of backlog positions.
    pub fn keys_with_first_skipped_message_in(&self, positions: &Range<u64>) -> Vec<KeyHash> {
        let range = (positions.start, 0)..(positions.end.max(positions.start), 0);
        self.by_start.range(range).map(|(_, key)| *key).collect()
    }

    pub fn set_key_has_messages_in_memory(&mut self, key: KeyHash, is_busy: bool) {
        let skipped = self.remove(key);
        if is_busy {
            self.busy.insert(key);
        } else {
            self.busy.remove(&key);
        }
        if let Some(skipped) = skipped {
            self.insert(key, skipped);
        }
    }

    /// Records that the oldest message with an ordering key that a search has left on disk is within `positions`.
    /// `matching_filters` are the topic filters that match this message.
    pub fn record_first_skipped_message(
        &mut self,
        key: KeyHash,
        positions: &Range<u64>,
        matching_filters: Vec<FilterId>,
    ) {
        let earlier = self.remove(key);
        let end = earlier.as_ref().map_or(0, |skipped| skipped.positions.end);
        let skipped = SkippedRange {
            positions: positions.start..positions.end.max(end),
            matching_filters,
            has_wanted_later_message: earlier
                .is_some_and(|skipped| skipped.has_wanted_later_message),
        };
        self.insert(key, skipped);
    }

    /// Extends the backlog range with the skipped messages of an ordering key up to the position `end`, because a
    /// search has skipped another one. `is_wanted` returns whether a consumer's topic filter matches that message.
    pub fn record_further_skipped_message(
        &mut self,
        key: KeyHash,
        end: u64,
        is_wanted: impl FnOnce() -> bool,
    ) {
        if let Some(skipped) = self.by_key.get_mut(&key) {
            skipped.positions.end = skipped.positions.end.max(end);
            skipped.has_wanted_later_message = skipped.has_wanted_later_message || is_wanted();
        }
    }

    /// Records that no message with an ordering key is left in the backlog before `position`. The key's next message
    /// hasn't been examined yet, so all topic filters in `filters` count as possible matches for it.
    pub fn forget_skipped_messages_before(
        &mut self,
        key: KeyHash,
        position: u64,
        filters: &[FilterId],
    ) {
        if self
            .first_skipped_position(key)
            .is_none_or(|start| start >= position)
        {
            return;
        }
        if let Some(mut skipped) = self
            .remove(key)
            .filter(|skipped| skipped.positions.end > position)
        {
            skipped.positions.start = position;
            skipped.matching_filters = filters.into();
            self.insert(key, skipped);
        }
    }

    /// Initializes the topic filter `new` from the filter `known`: every skipped message that may match `known` now
    /// also counts as a possible match for `new`.
    pub fn copy_matches_to_new_filter(&mut self, known: FilterId, new: FilterId) {
        for skipped in self
            .by_key
            .values_mut()
            .filter(|skipped| skipped.matching_filters.contains(&known))
        {
            skipped.matching_filters.push(new);
        }
        if let Some(free) = self.free.get(&known).cloned() {
            self.free.insert(new, free);
        }
    }

    pub fn remove_filter(&mut self, filter: FilterId) {
        for skipped in self.by_key.values_mut() {
            skipped
                .matching_filters
                .retain(|matching| *matching != filter);
        }
        self.free.remove(&filter);
    }

    /// Makes the searches for all topic `filters` revisit the ordering keys whose oldest skipped message blocks a later
    /// message that a consumer wants.
    pub fn recheck_blocked_ordering_keys(&mut self, filters: &[FilterId]) {
        let skipped_ranges = self
            .by_key
            .iter()
            .filter(|(_, skipped)| skipped.has_wanted_later_message);
        let parked =
            skipped_ranges.filter(|(_, skipped)| skipped.matching_filters.len() < filters.len());
        for key in Vec::from_iter(parked.map(|(key, _)| *key)) {
            if let Some(mut skipped) = self.remove(key) {
                skipped.matching_filters = filters.into();
                self.insert(key, skipped);
            }
        }
    }

    /// Forgets the positions of all skipped messages, but not which ordering keys have messages in memory.
    pub fn clear(&mut self) {
        self.by_key = HashMap::default();
        self.by_start.clear();
        self.free.clear();
    }

    fn insert(&mut self, key: KeyHash, skipped: SkippedRange) {
        if !self.is_busy(key) {
            for matching in &skipped.matching_filters {
                self.free
                    .entry(*matching)
                    .or_default()
                    .insert((skipped.positions.start, key));
            }
        }
        self.by_start.insert((skipped.positions.start, key));
        self.by_key.insert(key, skipped);
    }

    fn remove(&mut self, key: KeyHash) -> Option<SkippedRange> {
        let skipped = self.by_key.remove(&key)?;
        self.by_start.remove(&(skipped.positions.start, key));
        for matching in &skipped.matching_filters {
            if let Some(free) = self.free.get_mut(matching) {
                free.remove(&(skipped.positions.start, key));
            }
        }
        Some(skipped)
    }
}
