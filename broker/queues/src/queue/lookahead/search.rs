//! Search in one part of the backlog: takes what idle consumers can use, and notes where the other messages are.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use dunlin_session::Message;
use dunlin_topic::tenant;

use super::{FilterId, Lookahead, cost_of};
use crate::definition::Key;
use crate::queue::jobs::KeyHash;

/// Maximum size of the messages of one key that are taken together, so that not each one needs a search.
const MAX_BATCH_BYTES: usize = 64 << 10;

struct Search {
    positions: Range<u64>,
    /// Filters that have searched the backlog up to `positions`, and may therefore take messages in this range.
    eligible: Vec<FilterId>,
    /// Filters whose cursors will move past this part. A filter is removed if it matches a message without a key that stays
    /// in the backlog.
    advancing: Vec<FilterId>,
    /// Filters that can take more messages.
    open: BTreeSet<FilterId>,
    keys: BTreeMap<KeyHash, KeyState>,
}

/// State of an ordering key within the searched part of the backlog.
#[derive(Clone, Copy)]
enum KeyState {
    /// No message of the key was skipped so far, and this many bytes were taken.
    Open(usize),
    /// A message of the key stays in the backlog, and so do all later ones.
    Skipped,
}

impl Lookahead {
    pub(super) fn select(&mut self, positions: Range<u64>, messages: &[&Message]) -> Vec<bool> {
        let mut search = self.begin_search(positions);
        let expiry = self.demand.expiry.take();
        let mut is_taken = Vec::with_capacity(messages.len());
        for message in messages {
            let is_outdated = expiry.as_ref().is_some_and(|limit| limit.excludes(message));
            // An outdated message is loaded so that the host drops it.
            let is_chosen = if is_outdated {
                true
            } else {
                self.choose(&mut search, message)
            };
            if is_chosen {
                self.in_transit += cost_of(message);
            }
            is_taken.push(is_chosen);
        }
        self.finish_search(search);
        is_taken
    }

    fn begin_search(&mut self, positions: Range<u64>) -> Search {
        let has_consumers = self.present_filters() > 0;
        let mut search = Search {
            positions,
            eligible: Vec::new(),
            advancing: Vec::new(),
            open: BTreeSet::new(),
            keys: BTreeMap::new(),
        };
        for (&id, filter) in &self.filters {
            if filter.cursor < search.positions.start {
                continue;
            }
            search.eligible.push(id);
            if self.may_advance(filter)
                && filter.cursor < search.positions.end
                && self.is_searching(id, filter, has_consumers)
            {
                search.advancing.push(id);
            }
            if self.can_take(filter) {
                search.open.insert(id);
            }
        }
        for id in &search.open {
            if let Some(filter) = self.filters.get_mut(id) {
                filter.needed = 0;
            }
        }
        search
    }

    fn choose(&mut self, search: &mut Search, message: &Message) -> bool {
        let Some(key) = self.key.as_ref().and_then(|key| key.hash_of(message)) else {
            let takers = self.matching_filters(search, message);
            if self.take(search, &takers, message) {
                return true;
            }
            for id in search.advancing.extract_if(.., |id| takers.contains(id)) {
                if let Some(filter) = self.filters.get_mut(&id) {
                    filter.is_at_message = true;
                }
            }
            return false;
        };
        let has_earlier = self
            .lanes
            .start(key)
            .is_some_and(|start| start < search.positions.start);
        let first_turn = if has_earlier {
            KeyState::Skipped
        } else {
            KeyState::Open(0)
        };
        let KeyState::Open(bytes) = *search.keys.entry(key).or_insert(first_turn) else {
            let mut present = self.filters.values().filter(|filter| filter.consumers > 0);
            let is_wanted = || present.any(|filter| filter.matcher.matches(message));
            self.lanes.extend(key, search.positions.end, is_wanted);
            return false;
        };

        let takers = self.matching_filters(search, message);
        let batch_bytes = bytes + cost_of(message);
        // Limit the messages after a key's first one: they only wait in memory, and must leave room for other keys.
        let has_turn = bytes == 0 || batch_bytes <= MAX_BATCH_BYTES.min(self.demand.room / 8);
        if has_turn && !self.lanes.is_busy(key) {
            let is_taken = self.take(search, &takers, message);
            if is_taken {
                search.keys.insert(key, KeyState::Open(batch_bytes));
                return true;
            }
        }
        search.keys.insert(key, KeyState::Skipped);
        let may_want_key = |id: &FilterId| self.may_want_key(*id, message);
        if self.lanes.start(key).is_some() || search.advancing.iter().any(may_want_key) {
            self.lanes.begin(key, &search.positions, takers);
        }
        false
    }

    /// Charges a message to the first of `takers` that has room, and returns whether there was one. A filter that lacks room
    /// takes no later message in this search, so that its messages stay in order.
    fn take(&mut self, search: &mut Search, takers: &[FilterId], message: &Message) -> bool {
        let bytes = cost_of(message);
        for id in takers {
            if !search.open.contains(id) {
                continue;
            }
            let room = self
                .filters
                .get(id)
                .map_or(0, |filter| self.room_of(filter));
            let Some(filter) = self.filters.get_mut(id) else {
                continue;
            };
            if bytes <= room {
                self.demand.room = self.demand.room.saturating_sub(bytes);
                filter.reserve = filter.reserve.saturating_sub(bytes);
                return true;
            }
            filter.needed = bytes;
            search.open.remove(id);
            self.wake_host();
        }
        false
    }

    fn finish_search(&mut self, search: Search) {
        let end = search.positions.end;
        let filters = Vec::from_iter(self.filters.keys().copied());
        for key in self.lanes.starting_in(&search.positions) {
            if !matches!(search.keys.get(&key), Some(KeyState::Skipped)) {
                self.lanes.advance(key, end, &filters);
            }
        }
        for id in search.advancing {
            if let Some(filter) = self.filters.get_mut(&id) {
                filter.cursor = end;
                filter.is_at_message = false;
            }
        }
    }

    fn matching_filters(&self, search: &Search, message: &Message) -> Vec<FilterId> {
        let matches = |id: &FilterId| self.filters[id].matcher.matches(message);
        search.eligible.iter().copied().filter(matches).collect()
    }

    /// Returns whether a filter may match some message with the key of this one.
    fn may_want_key(&self, id: FilterId, message: &Message) -> bool {
        let matcher = &self.filters[&id].matcher;
        if self.key == Some(Key::Topic) {
            return matcher.matches(message);
        }
        matcher
            .tenant()
            .is_none_or(|own| tenant::of(message.topic()) == Some(own))
    }
}
