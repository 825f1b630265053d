//! Keeps the messages that a queue has in memory within its share, and tells the [`Lookahead`] what the consumers need.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use dunlin_journal::{AgeLimit, Amount};
use dunlin_router::FeedSession;
use dunlin_time::Monotonic;
use parking_lot::Mutex;

use super::lookahead::{
    FilterId, Lookahead, QueueMemoryStatus, SharedLookahead, bytes_with_bookkeeping,
};
use super::schedule::{ConsumerId, Schedule};
use crate::definition::Key;
use crate::link::Consumer;
use crate::memory::{FeedMemory, Reservation, TallyGuard};

/// Limit for the messages that wait in memory for a consumer. At this limit, a message is only loaded from disk if it
/// can be delivered immediately.
const MAX_WAITING_JOBS: usize = 4096;

/// Interval at which a queue frees surplus memory, and asks the store to load messages from the backlog even if nothing
/// seems to have changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which a queue that is short of memory recomputes how much memory is guaranteed to the consumers of each
/// topic filter, and which of them are starved.
const RESERVE_INTERVAL: Duration = Duration::from_millis(200);

/// Interval for revisiting the ordering keys that are blocked because their oldest message matches no consumer's topic
/// filter. That message may have been dropped in the meantime.
const BLOCKED_KEYS_RECHECK_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Window {
    session: FeedSession,
    memory: Arc<FeedMemory>,
    lookahead: Arc<SharedLookahead>,
    filters: BTreeMap<ConsumerId, FilterId>,
    /// Contribution to the number of queues that share the memory: 1 while this queue needs a share, otherwise 0.
    active: TallyGuard,
    /// Memory that is borrowed from the node's common pool, for messages that don't fit into this queue's own memory
    /// budget.
    reservations: Vec<Reservation>,
    reserving: Option<Pin<Box<dyn Future<Output = Reservation>>>>,
    /// Whether the backlog has grown since the store was last asked.
    has_grown: bool,
    next_check: Monotonic,
    next_reserves: Monotonic,
    next_search: Monotonic,
    next_parked: Monotonic,
}

/// Events of one iteration of the queue's delivery loop that affect which messages are loaded from disk next.
pub(super) struct Progress {
    /// Whether the queue has taken new messages from its session in this iteration of the delivery loop.
    pub has_received: bool,
    /// Whether a timer has caused the step.
    pub is_tick: bool,
    /// Maximum age of messages. Only set if the oldest message in the queue exceeds this age, so that expired messages
    /// must be loaded and dropped.
    pub expiry: Option<AgeLimit>,
}

impl Window {
    pub fn new(session: FeedSession, memory: Arc<FeedMemory>) -> Self {
        let lookahead = Lookahead::new(session.session().deferred().messages == 0);
        let lookahead = Arc::new(SharedLookahead(Mutex::new(lookahead)));
        session.set_selector(Some(lookahead.clone()));
        Window {
            session,
            active: memory.queues.charge(0),
            memory,
            lookahead,
            filters: BTreeMap::new(),
            reservations: Vec::new(),
            reserving: None,
            has_grown: true,
            next_check: Monotonic::default(),
            next_reserves: Monotonic::default(),
            next_search: Monotonic::default(),
            next_parked: Monotonic::default(),
        }
    }

    pub fn set_ordering_key(&self, key: Option<&Key>) {
        self.lookahead.0.lock().set_ordering_key(key);
    }

    pub fn join(&mut self, id: ConsumerId, consumer: &Consumer) {
        self.filters
            .insert(id, self.lookahead.0.lock().add_consumer(consumer));
        self.active.set(1);
    }

    pub fn leave(&mut self, id: ConsumerId) {
        if let Some(filter) = self.filters.remove(&id) {
            self.lookahead.0.lock().remove_consumer(filter);
        }
    }

    /// Returns whether the session's messages are about to return to the backlog, and must not be taken.
    pub fn is_unloading(&self) -> bool {
        self.lookahead.0.lock().must_unload
    }

    /// Returns whether idle consumers get no messages, because waiting messages use up the memory.
    pub fn is_blocked(&self) -> bool {
        self.lookahead.0.lock().is_blocked()
    }

    /// Returns whether messages were added to the backlog on disk since the queue last asked the store to search the
    /// backlog.
    pub fn has_backlog_grown(&self) -> bool {
        self.has_grown
    }

    /// Returns the minimum and maximum number of bytes of messages to move from memory back to disk, or `None` if the
    /// queue doesn't use too much memory. It can use too much after its memory budget has shrunk or after it was
    /// reopened. The check runs at most once per `CHECK_INTERVAL`.
    pub fn bytes_to_move_back_to_disk(
        &self,
        schedule: &Schedule,
        now: Monotonic,
    ) -> Option<RangeInclusive<usize>> {
        if now < self.next_check {
            return None;
        }
        let share = self.memory.queue_share();
        let used = schedule.jobs.cost() + bytes_with_bookkeeping(self.in_memory());
        let sizes = self
            .reservations
            .iter()
            .map(|reservation| reservation.bytes);
        let allowed = sizes
            .max()
            .unwrap_or(0)
            .max(self.memory.large_message_bytes_per_queue());
        let reserved = if self.filters.is_empty() {
            0
        } else {
            self.reserved_bytes().min(allowed)
        };
        let is_needed =
            used > 2 * share + reserved || used > share / 2 + reserved && self.is_blocked();
        is_needed.then(|| share / 4..=used - share / 4)
    }

    /// Makes the store move the messages that the session has in memory to its backlog.
    pub fn unload(&mut self) {
        self.session.set_memory_limit_and_take_spill_flag(0);
        self.lookahead.0.lock().must_unload = true;
        self.session.request_backlog_selector_run();
    }

    /// Recomputes the queue's free memory and which consumers wait for messages. Then asks the store to load suitable
    /// messages from the backlog on disk, if necessary.
    pub fn update(
        &mut self,
        schedule: &mut Schedule,
        progress: Progress,
        now: Monotonic,
        waker: &Waker,
    ) {
        let usage = self.session.session().usage();
        let in_memory = usage.total.without(usage.backlog);
        let held = schedule.jobs.cost();
        let needs_share = !self.filters.is_empty() || held + in_memory.bytes > 0;
        self.active.set(usize::from(needs_share));
        let share = self.memory.queue_share();
        let is_check = now >= self.next_check;
        if is_check {
            self.next_check = now + CHECK_INTERVAL;
        }
        let is_crowded = schedule.jobs.len() - schedule.jobs.leased_count() >= MAX_WAITING_JOBS;

        let shared = self.lookahead.clone();
        let mut lookahead = shared.0.lock();
        lookahead.waker = Some(waker.clone());
        for (key, is_busy) in schedule.jobs.key_changes.drain(..) {
            lookahead.set_key_has_messages_in_memory(key, is_busy);
        }
        // Messages that were selected for loading can be dropped before they arrive, so also reset their byte count at
        // each periodic check.
        if progress.has_received || is_check {
            lookahead.in_transit = 0;
        }
        if usage.backlog.messages == 0 {
            lookahead.is_current = true;
        }
        lookahead.set_filters_waiting_for_messages(
            schedule
                .requesting
                .iter()
                .filter_map(|id| self.filters.get(id).copied()),
        );
        let used = held + bytes_with_bookkeeping(in_memory) + lookahead.in_transit;
        let allowance = share / 2 / lookahead.count_filters_with_consumers().max(1);
        // Look for topic filters whose consumers are starved by a large message only once per interval, because the
        // check compares each filter with all messages in memory.
        if now >= self.next_search && lookahead.largest_awaited_message_bytes() > allowance {
            self.next_search = now + RESERVE_INTERVAL;
            lookahead.mark_filters_waiting_for_large_message(allowance, schedule.jobs.messages());
        }
        let has_starved_consumers = lookahead.set_memory_aside_for_large_messages(allowance);
        // A queue may borrow extra memory from the common pool for consumers that are starved by a large message. While
        // it holds such extra memory, it must not use it to load large messages for other consumers.
        let has_extra = self.reservations.len() > 1
            && self.reserved_bytes() > self.max_bytes_from_large_pool(false);
        let large = Some(lookahead.largest_awaited_message_bytes())
            .filter(|needed| *needed > allowance && (has_starved_consumers || !has_extra));
        self.adjust_reservations(
            used,
            share,
            large,
            self.max_bytes_from_large_pool(has_starved_consumers),
            waker,
        );
        let room = (share + self.reserved_bytes()).saturating_sub(used);
        lookahead.demand = QueueMemoryStatus {
            share,
            held,
            room,
            is_crowded,
            expiry: progress.expiry,
        };
        if room < allowance && usage.backlog.messages > 0 && now >= self.next_reserves {
            self.next_reserves = now + RESERVE_INTERVAL;
            lookahead.guarantee_memory_per_filter(allowance, schedule.jobs.messages());
        }
        if now >= self.next_parked {
            self.next_parked = now + BLOCKED_KEYS_RECHECK_INTERVAL;
            lookahead.recheck_blocked_ordering_keys();
        }
        let has_work = lookahead.has_work(in_memory);
        let takes_new = !self.filters.is_empty() && !is_crowded && !lookahead.must_unload;
        drop(lookahead);

        // Let new messages use only half of the bytes that are available for them. The session counts only the
        // messages' sizes, and the bookkeeping for a small message can need as much memory again.
        let window = if takes_new {
            (share / 2).saturating_sub(held) / 2
        } else {
            0
        };
        let has_grown = self.session.set_memory_limit_and_take_spill_flag(window);
        if has_grown {
            self.has_grown = true;
        }
        let is_due = self.has_grown && (progress.is_tick || !schedule.requesting.is_empty());
        if has_work || is_due || is_check && usage.backlog.messages > 0 {
            self.has_grown = false;
            self.session.request_backlog_selector_run();
        }
    }

    /// Returns unused memory to the node's pool for large messages. Borrows memory from that pool if the next message,
    /// of `large` bytes, doesn't fit into the queue's own budget `share`.
    fn adjust_reservations(
        &mut self,
        used: usize,
        share: usize,
        large: Option<usize>,
        max_bytes_from_large_pool: usize,
        waker: &Waker,
    ) {
        let wanted = used + large.unwrap_or(0);
        while let Some(last) = self.reservations.last()
            && wanted + last.bytes <= share + self.reserved_bytes()
        {
            self.reservations.pop();
        }
        let Some(bytes) = large.filter(|_| wanted > share + self.reserved_bytes()) else {
            self.reserving = None;
            return;
        };
        // If the queue's messages fit into its own budget again, return all borrowed memory to the node's pool for
        // large messages before borrowing more, so that other waiting queues are served first.
        if used <= share {
            self.reservations.clear();
        }
        if !self.reservations.is_empty()
            && self.reserved_bytes() + bytes > max_bytes_from_large_pool
        {
            self.reserving = None;
            return;
        }
        let reserving = self
            .reserving
            .get_or_insert_with(|| Box::pin(self.memory.large_jobs.reserve(bytes)));
        if let Poll::Ready(reservation) = reserving.as_mut().poll(&mut Context::from_waker(waker)) {
            self.reserving = None;
            self.reservations.push(reservation);
        }
    }

    /// Returns the limit for the total size of several reservations. The last third is only available to consumers that are
    /// starved by the large messages of other consumers.
    fn max_bytes_from_large_pool(&self, has_starved_consumers: bool) -> usize {
        let share = self.memory.large_message_bytes_per_queue();
        if has_starved_consumers {
            share / 2 * 3
        } else {
            share
        }
    }

    fn reserved_bytes(&self) -> usize {
        self.reservations
            .iter()
            .map(|reservation| reservation.bytes)
            .sum()
    }

    fn in_memory(&self) -> Amount {
        let usage = self.session.session().usage();
        usage.total.without(usage.backlog)
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        self.session.set_selector(None);
        // Send all new messages to the backlog on disk. If the queue moves to another node, its older messages are put
        // at the front of the backlog, and new messages in memory would be delivered before them.
        self.session.set_memory_limit_and_take_spill_flag(0);
    }
}
