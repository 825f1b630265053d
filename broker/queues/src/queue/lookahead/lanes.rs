//! Lanes: for each key, the range of the backlog that contains the key's skipped messages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use foldhash::fast::RandomState;
use hashbrown::{HashMap, HashSet};

use crate::queue::jobs::KeyHash;

/// Number that stands for the consumers with the same topic filter.
pub(in crate::queue) type FilterId = u32;

/// Approximate memory that a lane needs.
const LANE_BYTES: usize = 112;

/// Number of lanes that a queue may have even if its share of the memory is small.
const MIN_LANES: usize = 512;

#[derive(Default)]
pub(super) struct Lanes {
    /// Lane (range of skipped messages) of each ordering key. [`Lanes::shares_used`] is used to bound their number.
    by_key: HashMap<KeyHash, Lane, RandomState>,
    /// All keys of `by_key`, by the start of their lane.
    by_start: BTreeSet<(u64, KeyHash)>,
    /// Keys that have messages in the schedule.
    busy: HashSet<KeyHash, RandomState>,
    /// For each filter, the keys that aren't busy and whose first message it may take, by the start of their lane.
    free: BTreeMap<FilterId, BTreeSet<(u64, KeyHash)>>,
}

/// Skipped messages of one key.
struct Lane {
    /// Range of backlog positions that contains all skipped messages of the key.
    positions: Range<u64>,
    /// Filters that match the first message. Without any, the lane is *parked*.
    takers: Vec<FilterId>,
    /// Whether a consumer's filter matches a skipped message behind the first one of this key.
    has_follower: bool,
}

impl Lanes {
    /// Returns the memory of the lanes in whole multiples of `share`. Lanes of busy keys don't count, because the schedule
    /// already bounds their number.
    pub fn shares_used(&self, share: usize) -> usize {
        self.by_key.len().saturating_sub(self.busy.len()) / MIN_LANES.max(share / LANE_BYTES)
    }

    pub fn is_busy(&self, key: KeyHash) -> bool {
        self.busy.contains(&key)
    }

    /// Returns the position from which a key may have skipped messages.
    pub fn start(&self, key: KeyHash) -> Option<u64> {
        Some(self.by_key.get(&key)?.positions.start)
    }

    pub fn first_free(&self, filter: FilterId) -> Option<u64> {
        Some(self.free.get(&filter)?.first()?.0)
    }

    pub fn free_count(&self, filter: FilterId) -> usize {
        self.free.get(&filter).map_or(0, BTreeSet::len)
    }

    /// Returns the keys whose lanes start in a range.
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

    /// Notes that the first skipped message of a key is in a range.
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

    /// Notes that a key has a further skipped message before `end`.
    pub fn extend(&mut self, key: KeyHash, end: u64, is_wanted: impl FnOnce() -> bool) {
        if let Some(lane) = self.by_key.get_mut(&key) {
            lane.positions.end = lane.positions.end.max(end);
            lane.has_follower = lane.has_follower || is_wanted();
        }
    }

    /// Notes that a key has no skipped messages before a position. Its next one may suit any of `filters`.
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

    /// Lets the filter `new` take the first message of all lanes whose first message the filter `known` may take.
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

    /// Lets all `filters` check the lanes again in which a wanted message waits behind the first message.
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

    /// Forgets all lanes. The keys stay busy.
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
