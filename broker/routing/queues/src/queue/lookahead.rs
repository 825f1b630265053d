//! Chooses the messages that the store loads from the backlog of a queue. Uses no clock, store or channel.
//!
//! The backlog is loaded from its front as long as half of the queue's memory has room. After that, the lookahead searches it
//! for messages that an idle consumer can take, and leaves the others on the disk:
//!
//! ```text
//!  front                 skipped range of key A            cursor of a filter
//!    │ A  A  x  x  A ... ◀───────────▶ A  A  x  A  x  x  A │ not searched yet
//! ```
//!
//! Each filter has a cursor. A message before it either doesn't match the filter (`x`), or has a key with a *skipped
//! range*, which remembers where the key's messages are. No message is ever taken while an older one with its key stays
//! behind.

mod search;
mod skipped_ranges;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::task::Waker;

use dunlin_journal::{AgeLimit, Amount};
use dunlin_router::{BacklogView, SelectionStep, Selector};
use dunlin_session::Message;
use parking_lot::Mutex;

pub(super) use self::skipped_ranges::FilterId;
use self::skipped_ranges::SkippedRanges;
use super::jobs::{JOB_BYTES, KeyHash};
use crate::definition::Key;
use crate::link::{Consumer, TopicMatcher};

/// Limit for the size of the messages that the store has loaded from disk, but the queue hasn't taken for delivery yet.
/// At this size, loading pauses.
const READ_AHEAD_BYTES: usize = 1 << 20;

/// While the consumers of a topic filter are busy, the backlog on disk is searched ahead for ordering keys with a
/// message for them, so that an idle consumer gets one without delay. The search pauses when it has found this many
/// keys.
const MAX_DELIVERABLE_KEYS_TO_SEARCH_AHEAD: usize = 256;

/// Maximum number of filters without consumers whose cursors are kept, besides [`MATCH_ALL_FILTER`].
const MAX_ABSENT_FILTERS: usize = 16;

/// The filter that matches all messages. It always exists.
const MATCH_ALL_FILTER: FilterId = 0;

/// The [`Lookahead`] of a queue, which its host and the store's pager share.
pub(super) struct SharedLookahead(pub Mutex<Lookahead>);

pub(super) struct Lookahead {
    key: Option<Key>,
    filters: BTreeMap<FilterId, Filter>,
    last_filter: FilterId,
    skipped_ranges: SkippedRanges,
    pub demand: QueueMemoryStatus,
    /// Memory of the messages that a search has selected for loading from disk, but that the queue hasn't received yet.
    /// No further messages are selected until this is 0.
    pub in_transit: usize,
    /// Whether the messages that the session has in memory must return to the backlog.
    pub must_unload: bool,
    /// Whether the queue has caught up with its backlog on disk at least once. From then on, the positions of new
    /// messages in the backlog are indexed by ordering key even while the queue has no consumers.
    pub is_current: bool,
    /// Waker of the queue's task. It is used when no message arrives to wake the task, but the task must reserve memory
    /// for a large message, or resume after its messages were moved back to disk.
    pub waker: Option<Waker>,
    view: BacklogView,
    /// Whether messages were loaded from the front of the backlog without a search. `skipped_ranges` may then still
    /// list backlog positions whose messages are gone.
    has_stale_skipped_ranges: bool,
    /// Bytes of the queue's free memory that are set aside for idle consumers whose next message is too large to be
    /// loaded so far. Consumers with other topic filters can't use these bytes.
    kept_for_starved: usize,
    /// Filter that searched the backlog last, for round-robin between the filters.
    last_served: FilterId,
}

/// Memory use and needs of a queue, which determine what is loaded from its backlog.
#[derive(Default)]
pub(super) struct QueueMemoryStatus {
    /// Memory that the queue may use.
    pub share: usize,
    /// Memory that the schedule uses.
    pub held: usize,
    /// Free memory in bytes for loading further messages that can be delivered to a consumer immediately.
    pub room: usize,
    /// Whether so many undelivered messages are already in memory that the store should only load messages that can be
    /// delivered to a consumer immediately.
    pub is_crowded: bool,
    /// Maximum age of messages. Only set while the oldest message of the backlog exceeds this age, so that expired
    /// messages must be loaded and dropped.
    pub expiry: Option<AgeLimit>,
}

#[derive(Default)]
struct Filter {
    description: (Option<String>, Option<String>),
    matcher: TopicMatcher,
    consumers: usize,
    /// Whether a consumer with this topic filter needs messages from disk: it could take more messages, and none of
    /// those in memory can be delivered to it.
    is_requesting: bool,
    /// Bytes that may be loaded for the consumers with this topic filter, even if messages for other filters have used
    /// up the queue's free memory.
    reserve: usize,
    /// Size of the message for which the last search had no room.
    needed: usize,
    /// Whether the next message for this topic filter is too large for the filter's part of the memory, and the
    /// filter's consumers have no other message in memory. Memory for that message is then withheld from other filters.
    is_starved: bool,
    /// Position up to which the backlog was searched.
    cursor: u64,
    /// Whether the backlog search for this topic filter has stopped at a matching message without an ordering key. Only
    /// messages with a key can be skipped and found again, so the search can't continue until that message is loaded.
    is_at_message: bool,
    /// Whether the last backlog search for this topic filter read new messages at `cursor`, instead of revisiting
    /// messages that were skipped earlier. The two kinds of search alternate, so that neither delays the other.
    was_at_cursor: bool,
}

/// Methods that track the consumers and their topic filters.
impl Lookahead {
    pub fn new(is_current: bool) -> Self {
        Lookahead {
            key: None,
            filters: BTreeMap::from([(MATCH_ALL_FILTER, Filter::new(&Consumer::default(), 0))]),
            last_filter: MATCH_ALL_FILTER,
            skipped_ranges: SkippedRanges::default(),
            demand: QueueMemoryStatus::default(),
            in_transit: 0,
            must_unload: false,
            is_current,
            waker: None,
            view: BacklogView::default(),
            has_stale_skipped_ranges: false,
            kept_for_starved: 0,
            last_served: MATCH_ALL_FILTER,
        }
    }

    pub fn set_ordering_key(&mut self, key: Option<&Key>) {
        if self.key.as_ref() != key {
            self.key = key.cloned();
            self.restart_at(0);
        }
    }

    /// Adds a consumer, and returns the number of its filter.
    pub fn add_consumer(&mut self, consumer: &Consumer) -> FilterId {
        let new = Filter::new(consumer, self.filters[&MATCH_ALL_FILTER].cursor);
        let mut known = self.filters.iter();
        let known = known.find(|(_, filter)| filter.description == new.description);
        let id = known.map_or(self.last_filter + 1, |(id, _)| *id);
        if id > self.last_filter {
            self.last_filter = id;
            self.skipped_ranges
                .copy_matches_to_new_filter(MATCH_ALL_FILTER, id);
        }
        let filter = self.filters.entry(id).or_insert(new);
        filter.consumers += 1;
        id
    }

    pub fn remove_consumer(&mut self, id: FilterId) {
        if let Some(filter) = self.filters.get_mut(&id) {
            filter.consumers -= 1;
        }
        let others = self
            .filters
            .iter()
            .filter(|(other, _)| **other != MATCH_ALL_FILTER);
        let mut absent = others.filter(|(_, filter)| filter.consumers == 0);
        if absent.clone().count() > MAX_ABSENT_FILTERS
            && let Some((&oldest, _)) = absent.next()
        {
            self.filters.remove(&oldest);
            self.skipped_ranges.remove_filter(oldest);
        }
    }

    /// Returns the number of filters that have consumers.
    pub fn count_filters_with_consumers(&self) -> usize {
        self.filters
            .values()
            .filter(|filter| filter.consumers > 0)
            .count()
    }

    /// Sets the topic filters for which messages should be loaded from disk, because one of their consumers is waiting
    /// for messages.
    pub fn set_filters_waiting_for_messages(&mut self, ids: impl Iterator<Item = FilterId>) {
        for filter in self.filters.values_mut() {
            filter.is_requesting = false;
        }
        for id in ids {
            if let Some(filter) = self.filters.get_mut(&id) {
                filter.is_requesting = true;
            }
        }
    }

    /// Guarantees `bytes` of memory to each topic filter whose consumers are waiting for messages. `messages` are the
    /// messages that are already in memory; those that match a filter count against its guarantee.
    pub fn guarantee_memory_per_filter<'m>(
        &mut self,
        bytes: usize,
        messages: impl Iterator<Item = &'m Message> + Clone,
    ) {
        for filter in self
            .filters
            .values_mut()
            .filter(|filter| filter.is_requesting)
        {
            let own = messages
                .clone()
                .filter(|message| filter.matcher.matches(message));
            filter.reserve = own
                .map(cost_of)
                .try_fold(bytes, usize::checked_sub)
                .unwrap_or(0);
        }
    }

    /// Marks the topic filters whose waiting consumers are starved: their next message on disk is larger than `bytes`,
    /// and none of the `messages` in memory matches the filter.
    pub fn mark_filters_waiting_for_large_message<'m>(
        &mut self,
        bytes: usize,
        messages: impl Iterator<Item = &'m Message> + Clone,
    ) {
        for filter in self.filters.values_mut() {
            let is_own = |message| filter.matcher.matches(message);
            filter.is_starved =
                filter.is_requesting && filter.needed > bytes && !messages.clone().any(is_own);
        }
    }

    /// Sets memory aside for the topic filters whose consumers have no messages and still wait for one that is larger
    /// than `bytes`. Returns whether there is such a filter.
    pub fn set_memory_aside_for_large_messages(&mut self, bytes: usize) -> bool {
        for filter in self.filters.values_mut() {
            if !filter.is_requesting || filter.needed <= bytes {
                filter.is_starved = false;
            }
        }
        let starved = self.filters.values().filter(|filter| filter.is_starved);
        self.kept_for_starved = starved.map(|filter| filter.needed).max().unwrap_or(0);
        self.kept_for_starved > 0
    }

    /// Returns the size of the largest message for which an idle consumer waits, or 0.
    pub fn largest_awaited_message_bytes(&self) -> usize {
        let requesting = self.filters.values().filter(|filter| filter.is_requesting);
        requesting.map(|filter| filter.needed).max().unwrap_or(0)
    }

    /// Notes that a key has messages in the schedule, or no longer has any.
    pub fn set_key_has_messages_in_memory(&mut self, key: KeyHash, is_busy: bool) {
        self.skipped_ranges
            .set_key_has_messages_in_memory(key, is_busy);
    }

    /// Makes the next searches revisit the ordering keys whose oldest message on disk matched no consumer's topic
    /// filter, and blocks later messages with the key. That oldest message may have been dropped since.
    pub fn recheck_blocked_ordering_keys(&mut self) {
        self.skipped_ranges
            .recheck_blocked_ordering_keys(&Vec::from_iter(self.filters.keys().copied()));
    }

    /// Returns whether a consumer is idle although the backlog may have messages for it.
    pub fn is_blocked(&self) -> bool {
        let is_stopped = |filter: &Filter| {
            let has_more = filter.cursor < self.view.end;
            let cannot_search = !self.has_memory_to_search_further(filter);
            filter.needed > self.free_memory_bytes_for(filter)
                || has_more && (cannot_search || self.free_memory_bytes_for(filter) == 0)
        };
        let mut requesting = self.filters.values().filter(|filter| filter.is_requesting);
        self.view.first.messages > 0
            && self.demand.held >= self.demand.share / 2
            && requesting.any(is_stopped)
    }
}

/// Methods that tell the store's pager which part of the backlog on disk to load next, or to search for messages that
/// consumers can take.
impl Lookahead {
    /// Returns whether the store's pager should be woken to load, search or unload messages. The answer is based on the
    /// state of the backlog that the pager last reported.
    pub fn has_work(&mut self, in_memory: Amount) -> bool {
        self.view.in_memory = in_memory;
        self.plan_next_load_or_search().0 != SelectionStep::Idle
    }

    fn next_step(&mut self, view: BacklogView) -> SelectionStep {
        self.view = view;
        if view.first.messages == 0 {
            self.is_current = true;
            self.restart_at(view.end);
        }
        let (step, served) = self.plan_next_load_or_search();
        match step {
            SelectionStep::LoadFirst => self.has_stale_skipped_ranges = true,
            SelectionStep::Search(0) => self.has_stale_skipped_ranges = false,
            _ => {}
        }
        if let Some((id, is_at_cursor)) = served {
            self.last_served = id;
            if let Some(filter) = self.filters.get_mut(&id) {
                filter.was_at_cursor = is_at_cursor;
            }
        }
        step
    }

    /// Returns what the store's pager should do next with the backlog. If it should search for messages that match a
    /// topic filter, also returns that filter, and `true` if the search reads new messages instead of revisiting
    /// skipped ones.
    fn plan_next_load_or_search(&self) -> (SelectionStep, Option<(FilterId, bool)>) {
        let QueueMemoryStatus { share, held, .. } = self.demand;
        let view = self.view;
        let has_consumers = self.count_filters_with_consumers() > 0;
        let fits =
            held + bytes_with_bookkeeping(view.in_memory) + bytes_with_bookkeeping(view.first)
                <= share / 2;
        let step = if self.must_unload {
            SelectionStep::Unload
        } else if view.first.messages == 0 {
            SelectionStep::Idle
        } else if self.demand.expiry.is_some() && self.has_consumed_loaded_messages() {
            SelectionStep::Search(0)
        } else if has_consumers && fits && !self.demand.is_crowded {
            if view.in_memory.bytes < READ_AHEAD_BYTES {
                SelectionStep::LoadFirst
            } else {
                SelectionStep::Idle
            }
        } else if self.has_stale_skipped_ranges && self.skipped_ranges_exceed_memory_budget() {
            SelectionStep::Search(0)
        } else {
            let later = self.filters.range(self.last_served + 1..);
            let mut turns = later.chain(self.filters.range(..=self.last_served));
            let found = turns.find_map(|(id, filter)| {
                Some((*id, self.next_search(*id, filter, has_consumers)?))
            });
            return match found {
                Some((id, (position, is_at_cursor))) => {
                    (SelectionStep::Search(position), Some((id, is_at_cursor)))
                }
                None => (SelectionStep::Idle, None),
            };
        };
        (step, None)
    }

    /// Returns the backlog position at which to search next for messages that match a topic filter. The flag is `true`
    /// if the search continues with new messages at the filter's `cursor`, and `false` if it revisits skipped messages.
    fn next_search(
        &self,
        id: FilterId,
        filter: &Filter,
        has_consumers: bool,
    ) -> Option<(u64, bool)> {
        if !self.is_backlog_searched_for_filter(id, filter, has_consumers) {
            return None;
        }
        let can_advance =
            filter.cursor < self.view.end && self.has_memory_to_search_further(filter);
        let at_cursor = can_advance.then_some((filter.cursor, true));
        if !self.can_load_messages_for(filter) {
            // Search ahead while the consumers are busy, so that the next idle consumer gets its message at once.
            let is_useful = !filter.is_at_message
                && self.skipped_ranges.free_count(id) < MAX_DELIVERABLE_KEYS_TO_SEARCH_AHEAD;
            return at_cursor.filter(|_| is_useful && !filter.is_requesting);
        }
        let in_skipped_range = self
            .skipped_ranges
            .first_deliverable_position(id)
            .map(|position| (position, false));
        if filter.was_at_cursor {
            in_skipped_range.or(at_cursor)
        } else {
            at_cursor.or(in_skipped_range)
        }
    }

    /// Returns whether the backlog is currently searched for a filter, so that its cursor advances.
    fn is_backlog_searched_for_filter(
        &self,
        id: FilterId,
        filter: &Filter,
        has_consumers: bool,
    ) -> bool {
        filter.consumers > 0 || id == MATCH_ALL_FILTER && self.is_current && !has_consumers
    }

    fn has_consumed_loaded_messages(&self) -> bool {
        self.in_transit == 0 && self.view.in_memory.messages == 0
    }

    fn can_load_messages_for(&self, filter: &Filter) -> bool {
        filter.is_requesting
            && self.has_consumed_loaded_messages()
            && self.free_memory_bytes_for(filter) >= filter.needed.max(1)
    }

    fn free_memory_bytes_for(&self, filter: &Filter) -> usize {
        let room = self.demand.room;
        let for_others = if filter.is_starved {
            0
        } else {
            self.kept_for_starved
        };
        // `for_others` bytes are set aside for a large message that another topic filter waits for. While the free
        // memory is too small for that message anyway, this filter may use all of it.
        let is_awaited = room < for_others;
        let available = if is_awaited { room } else { room - for_others };
        available.max(filter.reserve)
    }

    fn skipped_ranges_exceed_memory_budget(&self) -> bool {
        self.skipped_ranges
            .memory_use_as_multiple_of(self.demand.share)
            > 0
    }

    /// Returns whether the backlog search for a topic filter may continue into new messages, which needs memory to
    /// record the positions of skipped messages. The limit is higher if another filter has already searched further,
    /// because most of these positions are then recorded already.
    fn has_memory_to_search_further(&self, filter: &Filter) -> bool {
        match self
            .skipped_ranges
            .memory_use_as_multiple_of(self.demand.share)
        {
            0 => true,
            1 => self
                .filters
                .values()
                .any(|other| other.cursor > filter.cursor),
            _ => false,
        }
    }

    /// Restarts the backlog search of every topic filter at `position`, and forgets the skipped messages. Needed when
    /// the backlog has become empty, or messages were put back at its front.
    fn restart_at(&mut self, position: u64) {
        self.skipped_ranges.clear();
        for filter in self.filters.values_mut() {
            filter.cursor = position;
            filter.is_at_message = false;
            filter.needed = 0;
        }
    }

    fn wake_host(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Filter {
    fn new(consumer: &Consumer, cursor: u64) -> Self {
        Filter {
            description: (consumer.filter.clone(), consumer.tenant.clone()),
            matcher: TopicMatcher::new(consumer),
            cursor,
            was_at_cursor: true,
            ..Filter::default()
        }
    }
}

impl Selector for SharedLookahead {
    fn next_step(&self, backlog: BacklogView) -> SelectionStep {
        self.0.lock().next_step(backlog)
    }

    fn select(&self, positions: Range<u64>, messages: &[&Message]) -> Vec<bool> {
        self.0.lock().select_messages_to_load(positions, messages)
    }

    fn has_selected_messages_in_memory(&self) -> bool {
        self.0.lock().in_transit > 0
    }

    fn messages_moved_to_disk(&self) {
        let mut lookahead = self.0.lock();
        lookahead.must_unload = false;
        lookahead.restart_at(0);
        lookahead.wake_host();
    }
}

/// Returns the memory that messages need in the schedule.
pub(super) fn bytes_with_bookkeeping(amount: Amount) -> usize {
    amount.bytes + amount.messages * JOB_BYTES
}

fn cost_of(message: &Message) -> usize {
    bytes_with_bookkeeping(Amount::one(message.memory_bytes()))
}
