//! Search in one part of the backlog: takes what idle consumers can use, and notes where the other messages are.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use dunlin_session::Message;
use dunlin_topic::tenant;

use super::{FilterId, Lookahead, cost_of};
use crate::definition::Key;
use crate::queue::jobs::KeyHash;

/// Maximum total size of the messages with one ordering key that a search loads from disk. Loading several at once
/// avoids a separate search of the backlog for each message.
const MAX_BATCH_BYTES: usize = 64 << 10;

struct Search {
    positions: Range<u64>,
    /// Topic filters for which this search may load messages, because all of the backlog before the searched range has
    /// already been searched for them.
    eligible: Vec<FilterId>,
    /// Topic filters for which the searched range of the backlog will count as done. A filter is removed from this list
    /// if a matching message without an ordering key stays on disk, because such a message couldn't be found again.
    advancing: Vec<FilterId>,
    /// Topic filters for which this search still loads messages: their consumers are waiting, and there is memory left.
    open: BTreeSet<FilterId>,
    keys: BTreeMap<KeyHash, KeyState>,
}

/// State of an ordering key within the searched part of the backlog.
#[derive(Clone, Copy)]
enum KeyState {
    /// The search has selected all messages with this ordering key so far for loading. The value is their size in
    /// bytes.
    Open(usize),
    /// A message with this ordering key stays on disk, so all later messages with the key must stay there too.
    Skipped,
}

impl Lookahead {
    pub(super) fn select_messages_to_load(
        &mut self,
        positions: Range<u64>,
        messages: &[&Message],
    ) -> Vec<bool> {
        let mut search = self.begin_search(positions);
        let expiry = self.demand.expiry.take();
        let mut is_taken = Vec::with_capacity(messages.len());
        for message in messages {
            let is_outdated = expiry
                .as_ref()
                .is_some_and(|limit| limit.is_too_old(message));
            // An expired message is always loaded, because the queue can only drop messages that are in memory.
            let is_chosen = if is_outdated {
                true
            } else {
                self.decide_whether_to_load(&mut search, message)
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
        let has_consumers = self.count_filters_with_consumers() > 0;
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
            if self.has_memory_to_search_further(filter)
                && filter.cursor < search.positions.end
                && self.is_backlog_searched_for_filter(id, filter, has_consumers)
            {
                search.advancing.push(id);
            }
            if self.can_load_messages_for(filter) {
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

    fn decide_whether_to_load(&mut self, search: &mut Search, message: &Message) -> bool {
        let Some(key) = self.key.as_ref().and_then(|key| key.hash_of(message)) else {
            let matching_filters = self.matching_filters(search, message);
            if self.try_reserve_memory(search, &matching_filters, message) {
                return true;
            }
            for id in search
                .advancing
                .extract_if(.., |id| matching_filters.contains(id))
            {
                if let Some(filter) = self.filters.get_mut(&id) {
                    filter.is_at_message = true;
                }
            }
            return false;
        };
        let has_earlier = self
            .skipped_ranges
            .first_skipped_position(key)
            .is_some_and(|start| start < search.positions.start);
        let first_turn = if has_earlier {
            KeyState::Skipped
        } else {
            KeyState::Open(0)
        };
        let KeyState::Open(bytes) = *search.keys.entry(key).or_insert(first_turn) else {
            let mut present = self.filters.values().filter(|filter| filter.consumers > 0);
            let is_wanted = || present.any(|filter| filter.matcher.matches(message));
            self.skipped_ranges.record_further_skipped_message(
                key,
                search.positions.end,
                is_wanted,
            );
            return false;
        };

        let matching_filters = self.matching_filters(search, message);
        let batch_bytes = bytes + cost_of(message);
        // Load further messages with the same ordering key only up to a size limit. They can't be delivered before the
        // key's first message is acknowledged, and must leave memory for other keys.
        let has_turn = bytes == 0 || batch_bytes <= MAX_BATCH_BYTES.min(self.demand.room / 8);
        if has_turn && !self.skipped_ranges.is_busy(key) {
            let is_taken = self.try_reserve_memory(search, &matching_filters, message);
            if is_taken {
                search.keys.insert(key, KeyState::Open(batch_bytes));
                return true;
            }
        }
        search.keys.insert(key, KeyState::Skipped);
        let filter_may_match_same_ordering_key =
            |id: &FilterId| self.filter_may_match_same_ordering_key(*id, message);
        if self.skipped_ranges.first_skipped_position(key).is_some()
            || search
                .advancing
                .iter()
                .any(filter_may_match_same_ordering_key)
        {
            self.skipped_ranges.record_first_skipped_message(
                key,
                &search.positions,
                matching_filters,
            );
        }
        false
    }

    /// Reserves memory for loading a message, from the budget of the first topic filter in `matching_filters` that has
    /// enough. Returns whether there was one. A filter with too little memory gets no later message in this search, so
    /// that its messages stay in order.
    fn try_reserve_memory(
        &mut self,
        search: &mut Search,
        matching_filters: &[FilterId],
        message: &Message,
    ) -> bool {
        let bytes = cost_of(message);
        for id in matching_filters {
            if !search.open.contains(id) {
                continue;
            }
            let room = self
                .filters
                .get(id)
                .map_or(0, |filter| self.free_memory_bytes_for(filter));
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
        for key in self
            .skipped_ranges
            .keys_with_first_skipped_message_in(&search.positions)
        {
            if !matches!(search.keys.get(&key), Some(KeyState::Skipped)) {
                self.skipped_ranges
                    .forget_skipped_messages_before(key, end, &filters);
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

    /// Returns whether the topic filter `id` could match `message` or any other message with the same ordering key.
    fn filter_may_match_same_ordering_key(&self, id: FilterId, message: &Message) -> bool {
        let matcher = &self.filters[&id].matcher;
        if self.key == Some(Key::Topic) {
            return matcher.matches(message);
        }
        matcher
            .tenant()
            .is_none_or(|own| tenant::of(message.topic()) == Some(own))
    }
}
