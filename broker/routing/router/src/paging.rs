//! The store's access to the queues whose backlogs it keeps.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use dunlin_journal::{Amount, Change};
use dunlin_metrics::WorkerCounters;
use dunlin_session::{Delivery, SessionId};

use crate::admission::Shortage;
use crate::memory::MemoryPressure;
use crate::orphaned_backlogs::OrphanedBacklog;
use crate::partitions::Partition;
use crate::publish::dispatch::Dispatch;
use crate::publish::shared::has_remote_member;
use crate::queues::backlogs::{QueueMemory, TenantMessageErasureRequest};
use crate::queues::capacity::Capacity;
use crate::queues::limits::{QueueLimits, WhenFull, clamp_bytes};
use crate::retentions::Retention;
use crate::router::Router;
use crate::selection::Selector;
use crate::sessions::reserved_ids::STREAM_CLIENT_ID_PREFIX;
use crate::sessions::session::{FullReason, QueueOwner, Session};
use crate::subscriptions::delivery_group::{possible_groups, resolve_unknown_groups};
use crate::subscriptions::groups::Group;

/// Handle with which one thread of the store moves messages from backlogs into queues, or drops them.
pub struct Paging {
    router: Arc<Router>,
    counters: Arc<WorkerCounters>,
    /// Handle for publishing. Created only when the first [`OrphanedBacklog`] needs it, because the router must have
    /// joined its cluster by then.
    dispatch: Option<Dispatch>,
}

impl Paging {
    /// Creates the handle, which counts dropped messages in `counters`.
    pub fn new(router: Arc<Router>, counters: Arc<WorkerCounters>) -> Self {
        Paging {
            router,
            counters,
            dispatch: None,
        }
    }

    /// Sets how much of each persistent queue stays in memory.
    pub fn set_memory(&self, memory: QueueMemory) {
        self.capacity().backlogs.set_memory(memory);
    }

    /// Sets whether the disk budget is used up, and the size from which the backlog of a client, bridge or node is
    /// full.
    pub fn set_budget(&self, is_full: bool, max_bytes: Option<u64>) {
        let backlogs = &self.capacity().backlogs;
        backlogs.is_budget_full.store(is_full, Ordering::Relaxed);
        backlogs.set_max_bytes(max_bytes.map_or(usize::MAX, clamp_bytes).max(1));
    }

    /// Sets whether a session is exempt from the maximum backlog size in [`Paging::set_budget`].
    pub fn set_exempt_from_disk_budget(&self, session: &Session, is_exempt_from_disk_budget: bool) {
        session.set_exempt_from_disk_budget(is_exempt_from_disk_budget);
    }

    /// Sets whether a declared queue, or the queue of a remote system or for another node, counts as full because the disk
    /// budget is used up.
    pub fn set_full_for_disk_budget(&self, session: &Session, is_full: bool) {
        session.set_full(FullReason::DiskBudget, is_full);
    }

    /// Returns the selector that decides which messages of a session are loaded, unless its backlog is being purged.
    pub fn backlog_message_selector(&self, session: &Session) -> Option<Arc<dyn Selector>> {
        if session.owner() != QueueOwner::DeclaredQueue || self.is_purging(session) {
            return None;
        }
        self.capacity()
            .backlogs
            .selectors
            .lock()
            .get(&session.id)
            .cloned()
    }

    /// Schedules a declared queue's session for another run of its [`Selector`], which chooses the messages to load
    /// from disk. [`Paging::next_request`] returns the session after all sessions that are already waiting.
    pub fn request_backlog_selector_run(&self, session: &Arc<Session>) {
        self.capacity()
            .backlogs
            .request_backlog_selector_run(session);
    }

    pub fn is_purging(&self, session: &Session) -> bool {
        session.excess(&QueueLimits::UNLIMITED).messages > 0
    }

    /// Removes all messages of a declared queue or stream from memory and returns them. They now count as a part of its
    /// backlog on disk, so the caller must write them there. Returns `None` if the caller must try again later.
    pub fn unload(&self, session: &Session) -> Option<Vec<Delivery>> {
        session.take_all_for_disk_backlog()
    }

    pub fn next_erasure(&self) -> Option<TenantMessageErasureRequest> {
        self.capacity().backlogs.erasures.lock().pop_front()
    }

    /// Returns the number of sessions that wait for the store to load or drop messages of their backlogs.
    pub fn requests(&self) -> usize {
        self.capacity().backlogs.request_count()
    }

    /// Returns the session that has waited longest for the store to load or drop messages of its backlog. The caller
    /// drops the [messages beyond the queue's limits](Paging::trim_memory_and_get_backlog_excess),
    /// [loads](Paging::load) the next messages if the session [needs them](Paging::needs_load), and then calls
    /// [`Paging::finish_backlog_request`].
    pub fn next_request(&self) -> Option<Arc<Session>> {
        self.capacity().backlogs.next_request()
    }

    /// Marks a session from [`Paging::next_request`] as handled. Queues it again if more of its backlog must be loaded
    /// or dropped.
    pub fn finish_backlog_request(&self, session: &Arc<Session>) {
        session.clear_backlog_work_request();
        self.capacity()
            .backlogs
            .request_load_or_trim(session, self.must_load_page_to_enforce_limits(session));
    }

    /// Enforces the limits of a queue that drops its oldest messages when full. First drops messages from memory. Then
    /// returns the remaining excess: the minimum number of messages and bytes that the caller must drop from the front
    /// of the backlog on disk.
    pub fn trim_memory_and_get_backlog_excess(&self, session: &Session) -> Amount {
        let limits = self.limits_for_dropping_oldest(session);
        let has_selection = self
            .backlog_message_selector(session)
            .is_some_and(|selector| selector.has_selected_messages_in_memory());
        // A declared queue's `Selector` can load messages from the middle of the backlog. The messages in memory are
        // then not the oldest ones, so they aren't dropped.
        if !has_selection {
            self.capacity()
                .drop_oldest(session, &limits, Amount::default(), &self.counters);
        }
        session.excess(&limits)
    }

    /// Returns whether the first messages of a backlog must be loaded, to deliver them or to drop only some of them.
    pub fn needs_load(&self, session: &Session) -> bool {
        let read_ahead_bytes = self.capacity().backlogs.memory().read_ahead_bytes;
        session.needs_load(read_ahead_bytes) || self.must_load_page_to_enforce_limits(session)
    }

    /// Adds `deliveries`, which the store has read from the front of a session's backlog on disk, to its queue in
    /// memory. `amount` is everything that has left the backlog: `deliveries`, plus the damaged or expired messages
    /// that were skipped.
    pub fn load(&self, session: &Session, amount: Amount, mut deliveries: Vec<Delivery>) {
        resolve_unknown_groups(&mut deliveries, || {
            self.router.subscriptions.groups_of(session)
        });
        if deliveries
            .iter()
            .any(|delivery| delivery.message.expires().is_some())
        {
            self.capacity().expiry_search.request_expiry_search();
        }
        let has_shared = deliveries.iter().any(|delivery| delivery.group.is_some());
        let purged = session.move_from_backlog_to_memory(amount, deliveries);
        self.capacity().record_removed(session, &purged);
        if has_shared && !session.is_connected() {
            // The load was requested for one shared subscription, but can contain messages of the others.
            for group in self.router.subscriptions.groups_of(session) {
                group.request_rebalancing();
            }
        }
    }

    /// Reports that messages have left a backlog without being loaded, because they are purged or must make room.
    pub fn discard(&self, session: &Session, amount: Amount, shortage: Shortage) {
        // Messages that an operator has purged were counted at the purge, so only the others are reported as dropped.
        // The report shows the backlog's size, so it is made before the messages are subtracted from that size below.
        let purged = session.excess(&QueueLimits::UNLIMITED).messages;
        if amount.messages > purged {
            self.report_dropped(session, amount.messages - purged, shortage);
        }
        session.move_from_backlog_to_memory(amount, Vec::new());
    }

    /// Counts and logs that a session has lost at least one message.
    pub fn report_dropped(&self, session: &Session, messages: usize, shortage: Shortage) {
        self.capacity().report_dropped_with_cause(
            shortage,
            session,
            None,
            messages,
            &self.counters,
        );
    }

    /// Drops, from memory and from the store, the stored messages that a queue has in memory, and reports them as lost
    /// to the disk budget. A queue must lose its oldest messages first, and these are older than its backlog on disk,
    /// so call this before dropping from the backlog.
    pub fn discard_in_memory(&self, session: &Session) {
        let dropped = session.take_matching(|delivery| delivery.stored);
        if !dropped.is_empty() {
            self.report_dropped(session, dropped.len(), Shortage::DiskBudget);
            self.capacity().record_removed(session, &dropped);
        }
    }

    /// Returns the streams on this node with their retention.
    pub fn retentions(&self) -> Vec<(Arc<Session>, Retention)> {
        self.router.retentions.lock().values().cloned().collect()
    }

    /// Drops the messages of a stream that are in memory and exceed its retention limits. Only a stream that was
    /// restored from a backup has messages in memory.
    pub fn trim_in_memory(&self, session: &Session, retention: Retention) {
        let limit = self.router.age_limit(session, Some(retention.max_age));
        let mut excess = session.queued_bytes().saturating_sub(retention.max_bytes);
        let now = self.router.now().wall;
        let mut is_outdated = true;
        let (mut left, _) = session.queue_usage();
        let outdated = session.take_matching(|delivery| {
            // The newest message stays, even if it is larger than the limit.
            if left <= 1 {
                excess = 0;
            }
            left = left.saturating_sub(1);
            let is_expired = delivery.message.expires().is_some_and(|at| at <= now);
            // A stream only drops messages from its front, so once one message stays, all later ones stay too.
            if excess == 0 && !is_expired && !limit.is_too_old(&delivery.message) {
                is_outdated = false;
            }
            excess = excess.saturating_sub(delivery.memory_bytes());
            is_outdated
        });
        self.capacity().record_removed(session, &outdated);
    }

    /// Logs that a partition deletes messages for its size, although its stream may be far below `max_bytes`.
    pub fn report_partition_at_share(&self, session: &Session, share_bytes: usize) {
        let owner = Partition::strip_from(&session.client_id);
        let partition = Partition::from_client_id(&session.client_id);
        tracing::warn!(
            name = owner.strip_prefix(STREAM_CLIENT_ID_PREFIX),
            partition = partition.as_ref().map(Partition::index),
            share_bytes,
            "a partition has reached its share of the stream's `max_bytes`, deleting its oldest messages: if the \
             stream is far below `max_bytes`, use a `key` that spreads the messages"
        );
    }

    /// Returns the next backlog of an ended session whose messages must go to other members of its shared
    /// subscriptions, with [`Paging::redistribute_to_other_members`]. If messages remain afterwards, give the backlog to
    /// [`Paging::resume_later`], so that it is returned again.
    pub fn next_orphaned_backlog(&self) -> Option<OrphanedBacklog> {
        self.router.orphaned_backlogs.take_next()
    }

    /// Makes [`Paging::next_orphaned_backlog`] return an orphaned backlog again, after the others.
    pub fn resume_later(&self, backlog: OrphanedBacklog) {
        self.router.orphaned_backlogs.add(backlog);
    }

    /// Returns the ended sessions that continue on another node, and whose backlogs must still be passed on.
    pub fn orphaned_copies(&self) -> Vec<SessionId> {
        self.router.orphaned_backlogs.copies()
    }

    /// Returns whether the store should wait before it passes on more shared subscription messages from the backlog of
    /// an ended session. That is the case if the connected members of one of its shared subscriptions all have
    /// congested queues, and at least one of them makes progress.
    pub fn must_delay_redistribution(&self, backlog: &OrphanedBacklog) -> bool {
        self.current_groups(backlog).iter().any(|group| {
            if backlog.is_copy && has_remote_member(&self.router, group) {
                // The messages go to other nodes.
                return false;
            }
            let members = group.fallback_members(false);
            let makes_progress =
                |session: &Session| self.capacity().overflow.makes_progress(session);
            members.iter().all(|member| member.session.is_congested())
                && members.iter().any(|member| makes_progress(&member.session))
        })
    }

    /// Offers messages from the backlog of an ended session to the remaining members of its shared subscriptions.
    /// Messages that belong to no shared subscription are dropped. The store records the new deliveries together with
    /// `removal`, which takes the messages out of the backlog.
    pub fn redistribute_to_other_members(
        &mut self,
        backlog: &OrphanedBacklog,
        mut deliveries: Vec<Delivery>,
        removal: Change<'static>,
    ) {
        let groups = self.current_groups(backlog);
        // Messages of a shared subscription that the session had already left aren't passed on. After a restart, the
        // session may be the original of a move, whose copy has them.
        for delivery in &mut deliveries {
            if possible_groups(delivery, &groups).next().is_none() {
                delivery.group = None;
            }
        }
        let dispatch = self
            .dispatch
            .get_or_insert_with(|| self.router.dispatch(None, self.counters.clone()));
        if backlog.is_copy {
            dispatch.redistribute_copy(deliveries, &groups, vec![removal]);
        } else {
            dispatch.redistribute(deliveries, &groups, vec![removal]);
        }
        dispatch.flush();
    }

    /// Returns the shared subscriptions that the ended session of `backlog` belonged to. If a shared subscription has
    /// lost all local members and was then created again, returns the new [`Group`] instead of the old one.
    fn current_groups(&self, backlog: &OrphanedBacklog) -> Vec<Arc<Group>> {
        let find = |left: &Arc<Group>| self.router.subscriptions.groups.find(left.subscription());
        Vec::from_iter(
            backlog
                .groups
                .iter()
                .map(|left| find(left).unwrap_or_else(|| left.clone())),
        )
    }

    /// Returns whether a page must be loaded so that some of its messages can be dropped. While memory is short, no
    /// page is loaded for this: the queue exceeds its limits until the whole page can be dropped.
    fn must_load_page_to_enforce_limits(&self, session: &Session) -> bool {
        self.router.memory_pressure() == MemoryPressure::Normal
            && session.excess(&self.limits_for_dropping_oldest(session)) != Amount::default()
            && self.backlog_message_selector(session).is_none()
            // A message that is loaded during a transfer by pages would be missed or overtake older ones.
            && !session.is_moving()
    }

    /// Returns the limits beyond which a queue drops its oldest messages, or no limits if it must not drop them now.
    fn limits_for_dropping_oldest(&self, session: &Session) -> QueueLimits {
        let capacity = self.capacity();
        let limits = capacity.limits_of(session).with_backlog();
        // If the client makes progress, nothing is dropped: its publishers wait instead.
        if limits.when_full == WhenFull::DropOldest && !capacity.overflow.makes_progress(session) {
            limits
        } else {
            QueueLimits::UNLIMITED
        }
    }

    fn capacity(&self) -> &Capacity {
        &self.router.queues.capacity
    }
}
