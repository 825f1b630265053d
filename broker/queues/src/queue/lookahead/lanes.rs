//! Records for each ordering key the range of the backlog that contains the messages that searches have skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use foldhash::fast::RandomState;
use hashbrown::{HashMap, HashSet};

use crate::queue::jobs::KeyHash;

/// Number that stands for the consumers with the same topic filter.
pub(in crate::queue) type FilterId = u32;

/// Approximate memory for recording where the skipped messages of one ordering key are in the backlog.
const LANE_BYTES: usize = 112;

/// Number of ordering keys for which a queue may record the positions of skipped messages, even if it has little
/// memory.
const MIN_LANES: usize = 512;

#[derive(Default)]
pub(super) struct Lanes {
    /// For each ordering key, the range of the backlog with the key's messages that searches have left on disk.
    /// Searches pause when this map needs too much memory.
    by_key: HashMap<KeyHash, Lane, RandomState>,
    /// Index of `by_key`, sorted by the backlog position at which the skipped messages of each ordering key start.
    by_start: BTreeSet<(u64, KeyHash)>,
    /// Ordering keys that are busy: a message with the key is in memory, and waits for delivery or acknowledgement.
    busy: HashSet<KeyHash, RandomState>,
    /// For each topic filter, the ordering keys whose next message could be delivered now: no message with the key is
    /// in memory, and its oldest message on disk may match the filter. Sorted by backlog position.
    free: BTreeMap<FilterId, BTreeSet<(u64, KeyHash)>>,
}

/// Skipped messages of one key.
struct Lane {
    /// Range of backlog positions that contains all messages with one ordering key that searches have left on disk.
    positions: Range<u64>,
    /// Topic filters that may match the oldest skipped message with this ordering key. If there are none, no consumer
    /// can take that message, and it blocks the key's later messages.
    takers: Vec<FilterId>,
    /// Whether a consumer's topic filter matches a later message with this ordering key, which has to wait on disk
    /// behind the key's oldest message.
    has_follower: bool,
}

impl Lanes {
    /// Returns the memory used for the positions of skipped messages, divided by the queue's memory budget `share` and
    /// rounded down. Ordering keys with a message in memory don't count, because the memory for messages already bounds
    /// their number.
    pub fn shares_used(&self, share: usize) -> usize {
        self.by_key.len().saturating_sub(self.busy.len()) / MIN_LANES.max(share / LANE_BYTES)
    }

    pub fn is_busy(&self, key: KeyHash) -> bool {
        self.busy.contains(&key)
    }

    /// Returns the backlog position at which the skipped messages with an ordering key start, or `None` if searches
    /// have skipped no message with this key.
    pub fn start(&self, key: KeyHash) -> Option<u64> {
        Some(self.by_key.get(&key)?.positions.start)
    }

    pub fn first_free(&self, filter: FilterId) -> Option<u64> {
        Some(self.free.get(&filter)?.first()?.0)
    }

    pub fn free_count(&self, filter: FilterId) -> usize {
        self.free.get(&filter).map_or(0, BTreeSet::len)
    }

    /// Returns the ordering keys whose skipped messages start within the given range of backlog positions.
    pub fn starting_in(&self, positions: &Range<u64>) -> Vec<KeyHash> {
        let range = (positions.start, 0)..(positions.end.max(positions.start), 0);
        self.by_start.range(range).map(|(_, key)| *key).collect()
    }

    pub fn set_busy(&mut self, key: KeyHash, is_busy: bool) {
        let lane = self.remove(key);
        if is_busy {
            self.busy.insert(key);
        } else {
            self.busy.remove(&key);
        }
        if let Some(lane) = lane {
            self.insert(key, lane);
        }
    }

    /// Records that the oldest message with an ordering key that a search has left on disk is within `positions`.
    /// `matching_filters` are the topic filters that match this message.
    pub fn begin(&mut self, key: KeyHash, positions: &Range<u64>, takers: Vec<FilterId>) {
        let earlier = self.remove(key);
        let end = earlier.as_ref().map_or(0, |lane| lane.positions.end);
        let lane = Lane {
            positions: positions.start..positions.end.max(end),
            takers,
            has_follower: earlier.is_some_and(|lane| lane.has_follower),
        };
        self.insert(key, lane);
    }

    /// Extends the backlog range with the skipped messages of an ordering key up to the position `end`, because a
    /// search has skipped another one. `is_wanted` returns whether a consumer's topic filter matches that message.
    pub fn extend(&mut self, key: KeyHash, end: u64, is_wanted: impl FnOnce() -> bool) {
        if let Some(lane) = self.by_key.get_mut(&key) {
            lane.positions.end = lane.positions.end.max(end);
            lane.has_follower = lane.has_follower || is_wanted();
        }
    }

    /// Records that no message with an ordering key is left in the backlog before `position`. The key's next message
    /// hasn't been examined yet, so all topic filters in `filters` count as possible matches for it.
    pub fn advance(&mut self, key: KeyHash, position: u64, filters: &[FilterId]) {
        if self.start(key).is_none_or(|start| start >= position) {
            return;
        }
        if let Some(mut lane) = self
            .remove(key)
            .filter(|lane| lane.positions.end > position)
        {
            lane.positions.start = position;
            lane.takers = filters.into();
            self.insert(key, lane);
        }
    }

    /// Initializes the topic filter `new` from the filter `known`: every skipped message that may match `known` now
    /// also counts as a possible match for `new`.
    pub fn copy_taker(&mut self, known: FilterId, new: FilterId) {
        for lane in self
            .by_key
            .values_mut()
            .filter(|lane| lane.takers.contains(&known))
        {
            lane.takers.push(new);
        }
        if let Some(free) = self.free.get(&known).cloned() {
            self.free.insert(new, free);
        }
    }

    pub fn forget_taker(&mut self, filter: FilterId) {
        for lane in self.by_key.values_mut() {
            lane.takers.retain(|taker| *taker != filter);
        }
        self.free.remove(&filter);
    }

    /// Makes the searches for all topic `filters` revisit the ordering keys whose oldest skipped message blocks a later
    /// message that a consumer wants.
    pub fn unpark(&mut self, filters: &[FilterId]) {
        let lanes = self.by_key.iter().filter(|(_, lane)| lane.has_follower);
        let parked = lanes.filter(|(_, lane)| lane.takers.len() < filters.len());
        for key in Vec::from_iter(parked.map(|(key, _)| *key)) {
            if let Some(mut lane) = self.remove(key) {
                lane.takers = filters.into();
                self.insert(key, lane);
            }
        }
    }

    /// Forgets the positions of all skipped messages, but not which ordering keys have messages in memory.
    pub fn clear(&mut self) {
        self.by_key = HashMap::default();
        self.by_start.clear();
        self.free.clear();
    }

    fn insert(&mut self, key: KeyHash, lane: Lane) {
        if !self.is_busy(key) {
            for taker in &lane.takers {
                self.free
                    .entry(*taker)
                    .or_default()
                    .insert((lane.positions.start, key));
            }
        }
        self.by_start.insert((lane.positions.start, key));
        self.by_key.insert(key, lane);
    }

    fn remove(&mut self, key: KeyHash) -> Option<Lane> {
        let lane = self.by_key.remove(&key)?;
        self.by_start.remove(&(lane.positions.start, key));
        for taker in &lane.takers {
            if let Some(free) = self.free.get_mut(taker) {
                free.remove(&(lane.positions.start, key));
            }
        }
        Some(lane)
    }
}
