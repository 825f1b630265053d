//! Chooses the messages that the store loads from the backlog of a queue. Uses no clock, store or channel.
//!
//! The backlog is loaded from its front as long as half of the queue's memory has room. After that, the lookahead searches it
//! for messages that an idle consumer can take, and leaves the others on the disk:
//!
//! ```text
//!  front                 lane of key A                     cursor of a filter
//!    │ A  A  x  x  A ... ◀───────────▶ A  A  x  A  x  x  A │ not searched yet
//! ```
//!
//! Each filter has a cursor. A message before it either doesn't match the filter (`x`), or has a key with a *lane*, which
//! remembers where the key's messages are. No message is ever taken while an older one with its key stays behind.

mod lanes;
mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::task::Waker;

use dunlin_journal::{AgeLimit, Amount};
use dunlin_router::{BacklogView, SelectionStep, Selector};
use dunlin_session::Message;
use parking_lot::Mutex;

pub(super) use self::lanes::FilterId;
use self::lanes::Lanes;
use super::jobs::{JOB_BYTES, KeyHash};
use crate::definition::Key;
use crate::link::{Consumer, TopicMatcher};

/// Limit for the size of the loaded messages that the host has not taken yet. At this size, loading pauses.
const READ_AHEAD_BYTES: usize = 1 << 20;

/// Maximum number of deliverable ordering keys that are searched in advance for a topic filter while its consumers are
/// busy.
const MAX_FOUND_KEYS: usize = 256;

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
    lanes: Lanes,
    pub demand: Demand,
    /// Size of the chosen messages that the host has not got yet. Nothing else is chosen meanwhile.
    pub in_transit: usize,
    /// Whether the messages that the session has in memory must return to the backlog.
    pub must_unload: bool,
    /// Whether the backlog has been empty at least once. New messages are then searched even without consumers.
    pub is_current: bool,
    /// Waker of the host, for when the host must act although it gets no message.
    pub waker: Option<Waker>,
    view: BacklogView,
    /// Whether messages were loaded from the front of the backlog, so that some lanes (ranges of a key's skipped
    /// messages) may be empty.
    has_stale_lanes: bool,
    /// Part of [`Demand::room`] that is kept for starved filters, whose consumers are idle and wait for a large
    /// message.
    kept_for_starved: usize,
    /// Filter that searched the backlog last, for round-robin between the filters.
    last_served: FilterId,
}

/// Memory use and needs of a queue, which determine what is loaded from its backlog.
#[derive(Default)]
pub(super) struct Demand {
    /// Memory that the queue may use.
    pub share: usize,
    /// Memory that the schedule uses.
    pub held: usize,
    /// Memory for further messages that consumers can take at once.
    pub room: usize,
    /// Whether so many messages wait in the schedule that the store should only load messages that consumers can take at
    /// once.
    pub is_crowded: bool,
    /// Age at which messages are dropped, if the backlog begins with such a message.
    pub expiry: Option<AgeLimit>,
}

struct Filter {
    description: (Option<String>, Option<String>),
    matcher: TopicMatcher,
    consumers: usize,
    /// Whether one of the consumers has room, and nothing in the schedule suits it.
    is_requesting: bool,
    /// Memory that this filter gets even if others have used up [`Demand::room`].
    reserve: usize,
    /// Size of the message for which the last search had no room.
    needed: usize,
    /// Whether this filter needs a large message and has no message in the schedule. Other filters then leave room for it.
    is_starved: bool,
    /// Position up to which the backlog was searched.
    cursor: u64,
    /// Whether the cursor is at a matching message without a key, and can't advance until that message is taken.
    is_at_message: bool,
    /// Whether the last search was at the cursor. Searches alternate between the cursor and the lanes, so that neither
    /// delays the other.
    was_at_cursor: bool,
}

/// Methods that track the consumers and their topic filters.
impl Lookahead {
    pub fn new(is_current: bool) -> Self {
        Lookahead {
            key: None,
            filters: BTreeMap::from([(MATCH_ALL_FILTER, Filter::new(&Consumer::default(), 0))]),
            last_filter: MATCH_ALL_FILTER,
            lanes: Lanes::default(),
            demand: Demand::default(),
            in_transit: 0,
            must_unload: false,
            is_current,
            waker: None,
            view: BacklogView::default(),
            has_stale_lanes: false,
            kept_for_starved: 0,
            last_served: MATCH_ALL_FILTER,
        }
    }

    pub fn set_key(&mut self, key: Option<&Key>) {
        if self.key.as_ref() != key {
            self.key = key.cloned();
            self.restart_at(0);
        }
    }

    /// Adds a consumer, and returns the number of its filter.
    pub fn join(&mut self, consumer: &Consumer) -> FilterId {
        let new = Filter::new(consumer, self.filters[&MATCH_ALL_FILTER].cursor);
        let mut known = self.filters.iter();
        let known = known.find(|(_, filter)| filter.description == new.description);
        let id = known.map_or(self.last_filter + 1, |(id, _)| *id);
        if id > self.last_filter {
            self.last_filter = id;
            self.lanes.copy_taker(MATCH_ALL_FILTER, id);
        }
        let filter = self.filters.entry(id).or_insert(new);
        filter.consumers += 1;
        id
    }

    pub fn leave(&mut self, id: FilterId) {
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
            self.lanes.forget_taker(oldest);
        }
    }

    /// Returns the number of filters that have consumers.
    pub fn present_filters(&self) -> usize {
        self.filters
            .values()
            .filter(|filter| filter.consumers > 0)
            .count()
    }

    /// Sets the filters that have an idle consumer.
    pub fn set_requesting(&mut self, ids: impl Iterator<Item = FilterId>) {
        for filter in self.filters.values_mut() {
            filter.is_requesting = false;
        }
        for id in ids {
            if let Some(filter) = self.filters.get_mut(&id) {
                filter.is_requesting = true;
            }
        }
    }

    /// Sets the reserve of each requesting filter to `bytes`, minus the memory of its matching messages in the schedule.
    pub fn set_reserves<'m>(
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

    /// Marks a requesting filter as starved if it needs more than `bytes` and matches none of the scheduled `messages`.
    pub fn find_starved<'m>(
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

    /// Keeps room for the filters that are still [starved](Self::find_starved). Returns whether there are any.
    pub fn keep_room_for_starved(&mut self, bytes: usize) -> bool {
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
    pub fn needed_bytes(&self) -> usize {
        let requesting = self.filters.values().filter(|filter| filter.is_requesting);
        requesting.map(|filter| filter.needed).max().unwrap_or(0)
    }

    /// Notes that a key has messages in the schedule, or no longer has any.
    pub fn set_busy(&mut self, key: KeyHash, is_busy: bool) {
        self.lanes.set_busy(key, is_busy);
    }

    /// Rechecks the keys whose first skipped message matched no filter and holds up later messages. The first message may
    /// have been dropped since.
    pub fn check_parked_keys(&mut self) {
        self.lanes
            .unpark(&Vec::from_iter(self.filters.keys().copied()));
    }

    /// Returns whether a consumer is idle although the backlog may have messages for it.
    pub fn is_blocked(&self) -> bool {
        let is_stopped = |filter: &Filter| {
            let has_more = filter.cursor < self.view.end;
            let cannot_search = !self.view.can_select || !self.may_advance(filter);
            filter.needed > self.room_of(filter)
                || has_more && (cannot_search || self.room_of(filter) == 0)
        };
        let mut requesting = self.filters.values().filter(|filter| filter.is_requesting);
        self.view.first.messages > 0
            && self.demand.held >= self.demand.share / 2
            && requesting.any(is_stopped)
    }
}

/// Methods that tell the store's pager what to load or search next.
impl Lookahead {
    /// Returns whether the pager would have work if the backlog were as it last saw it.
    pub fn has_work(&mut self, in_memory: Amount) -> bool {
        self.view.in_memory = in_memory;
        self.plan().0 != SelectionStep::Idle
    }

    fn next_step(&mut self, view: BacklogView) -> SelectionStep {
        self.view = view;
        if view.first.messages == 0 {
            self.is_current = true;
            self.restart_at(view.end);
        }
        let (step, served) = self.plan();
        match step {
            SelectionStep::LoadFirst => self.has_stale_lanes = true,
            SelectionStep::Search(0) => self.has_stale_lanes = false,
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

    /// Returns the next step. For a search, also returns its filter and whether it is at the cursor.
    fn plan(&self) -> (SelectionStep, Option<(FilterId, bool)>) {
        let Demand { share, held, .. } = self.demand;
        let view = self.view;
        let has_consumers = self.present_filters() > 0;
        let fits = held + cost(view.in_memory) + cost(view.first) <= share / 2;
        let step = if self.must_unload {
            SelectionStep::Unload
        } else if view.first.messages == 0 {
            SelectionStep::Idle
        } else if self.demand.expiry.is_some() && self.may_take() {
            if view.can_select {
                SelectionStep::Search(0)
            } else {
                SelectionStep::LoadFirst
            }
        } else if has_consumers && fits && !self.demand.is_crowded {
            load_step_if(view.in_memory.bytes < READ_AHEAD_BYTES)
        } else if !view.can_select {
            let is_requesting = self.filters.values().any(|filter| filter.is_requesting);
            load_step_if(is_requesting && held < share && self.may_take())
        } else if self.has_stale_lanes && self.has_too_many_lanes() {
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

    /// Returns the position at which a filter should search, and whether that is its cursor.
    fn next_search(
        &self,
        id: FilterId,
        filter: &Filter,
        has_consumers: bool,
    ) -> Option<(u64, bool)> {
        if !self.is_searching(id, filter, has_consumers) {
            return None;
        }
        let can_advance = filter.cursor < self.view.end && self.may_advance(filter);
        let at_cursor = can_advance.then_some((filter.cursor, true));
        if !self.can_take(filter) {
            // Search ahead while the consumers are busy, so that the next idle consumer gets its message at once.
            let is_useful = !filter.is_at_message && self.lanes.free_count(id) < MAX_FOUND_KEYS;
            return at_cursor.filter(|_| is_useful && !filter.is_requesting);
        }
        let in_lane = self.lanes.first_free(id).map(|position| (position, false));
        if filter.was_at_cursor {
            in_lane.or(at_cursor)
        } else {
            at_cursor.or(in_lane)
        }
    }

    /// Returns whether the backlog is currently searched for a filter, so that its cursor advances.
    fn is_searching(&self, id: FilterId, filter: &Filter, has_consumers: bool) -> bool {
        filter.consumers > 0 || id == MATCH_ALL_FILTER && self.is_current && !has_consumers
    }

    fn may_take(&self) -> bool {
        self.in_transit == 0 && self.view.in_memory.messages == 0
    }

    fn can_take(&self, filter: &Filter) -> bool {
        filter.is_requesting && self.may_take() && self.room_of(filter) >= filter.needed.max(1)
    }

    fn room_of(&self, filter: &Filter) -> usize {
        let room = self.demand.room;
        let for_others = if filter.is_starved {
            0
        } else {
            self.kept_for_starved
        };
        // While the memory for a starved filter's large message isn't available yet, other filters may use all room for
        // small messages.
        let is_awaited = room < for_others;
        let available = if is_awaited { room } else { room - for_others };
        available.max(filter.reserve)
    }

    fn has_too_many_lanes(&self) -> bool {
        self.lanes.shares_used(self.demand.share) > 0
    }

    /// Returns whether there is memory for the lanes that a filter's search would add. A filter whose cursor is behind
    /// another one has a higher limit, because it mostly finds existing lanes, and may take their messages.
    fn may_advance(&self, filter: &Filter) -> bool {
        match self.lanes.shares_used(self.demand.share) {
            0 => true,
            1 => self
                .filters
                .values()
                .any(|other| other.cursor > filter.cursor),
            _ => false,
        }
    }

    /// Restarts all searches at `position`, because the backlog has no messages before it, or has new ones at its
    /// front.
    fn restart_at(&mut self, position: u64) {
        self.lanes.clear();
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
            consumers: 0,
            is_requesting: false,
            reserve: 0,
            needed: 0,
            is_starved: false,
            cursor,
            is_at_message: false,
            was_at_cursor: true,
        }
    }
}

impl Selector for SharedLookahead {
    fn next_step(&self, backlog: BacklogView) -> SelectionStep {
        self.0.lock().next_step(backlog)
    }

    fn select(&self, positions: Range<u64>, messages: &[&Message]) -> Vec<bool> {
        self.0.lock().select(positions, messages)
    }

    fn has_selection_in_memory(&self) -> bool {
        self.0.lock().in_transit > 0
    }

    fn unloaded(&self) {
        let mut lookahead = self.0.lock();
        lookahead.must_unload = false;
        lookahead.restart_at(0);
        lookahead.wake_host();
    }
}

/// Returns the memory that messages need in the schedule.
pub(super) fn cost(amount: Amount) -> usize {
    amount.bytes + amount.messages * JOB_BYTES
}

fn cost_of(message: &Message) -> usize {
    cost(Amount::one(message.memory_bytes()))
}

fn load_step_if(is_needed: bool) -> SelectionStep {
    if is_needed {
        SelectionStep::LoadFirst
    } else {
        SelectionStep::Idle
    }
}
