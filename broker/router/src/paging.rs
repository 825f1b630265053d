//! The store's access to the queues whose backlogs it keeps.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use dunlin_journal::{Amount, Change};
use dunlin_metrics::WorkerCounters;
use dunlin_session::Delivery;

use crate::admission::Shortage;
use crate::memory::MemoryPressure;
use crate::orphaned_backlogs::{OrphanedBacklog, matching_group};
use crate::publish::dispatch::Dispatch;
use crate::queues::backlogs::{Erasure, QueueMemory};
use crate::queues::capacity::Capacity;
use crate::queues::limits::{QueueLimits, WhenFull, clamp_bytes};
use crate::retentions::Retention;
use crate::router::Router;
use crate::selection::Selector;
use crate::sessions::session::{FullReason, QueueOwner, Session};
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
    pub fn set_protected(&self, session: &Session, is_protected: bool) {
        session.set_protected(is_protected);
    }

    /// Sets whether a declared queue, or one for another node, is full because of the disk budget.
    pub fn set_full_for_disk_budget(&self, session: &Session, is_closed: bool) {
        session.set_full(FullReason::DiskBudget, is_closed);
    }

    /// Returns the selector that decides which messages of a session are loaded, unless its backlog is being purged.
    pub fn selector(&self, session: &Session) -> Option<Arc<dyn Selector>> {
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

    /// Adds a session that has a [`Selector`] to the end of the sessions that [`Paging::next_request`] returns.
    pub fn request_selection(&self, session: &Arc<Session>) {
        self.capacity().backlogs.request_selection(session);
    }

    pub fn is_purging(&self, session: &Session) -> bool {
        session.excess(&QueueLimits::NONE).messages > 0
    }

    /// Counts the messages that a declared queue or stream has in memory as a part of its backlog, and returns them.
    /// Returns `None` if the caller must try again.
    pub fn unload(&self, session: &Session) -> Option<Vec<Delivery>> {
        session.defer_all()
    }

    pub fn next_erasure(&self) -> Option<Erasure> {
        self.capacity().backlogs.erasures.lock().pop_front()
    }

    /// Returns the number of sessions that wait for the store to load or drop messages of their backlogs.
    pub fn requests(&self) -> usize {
        self.capacity().backlogs.request_count()
    }

    /// Returns the session that has waited longest. Drop its [excess](Paging::excess), [load](Paging::load) the next
    /// messages if it [needs them](Paging::needs_load), and then call [`Paging::end_request`].
    pub fn next_request(&self) -> Option<Arc<Session>> {
        self.capacity().backlogs.next_request()
    }

    /// Marks a session from [`Paging::next_request`] as handled. Queues it again if more of its backlog must be loaded
    /// or dropped.
    pub fn end_request(&self, session: &Arc<Session>) {
        session.end_load_request();
        self.capacity()
            .backlogs
            .request(session, self.must_load_to_drop_excess(session));
    }

    /// Drops the oldest messages in memory if the queue exceeds its limits. Returns how many of the oldest messages in
    /// the backlog must be dropped too, and at least how many bytes.
    pub fn excess(&self, session: &Session) -> Amount {
        let limits = self.drop_oldest_limits(session);
        let has_selection = self
            .selector(session)
            .is_some_and(|selector| selector.has_selection_in_memory());
        // Messages that a selector has loaded may be newer than those in the backlog, so they aren't dropped as the
        // oldest.
        if !has_selection {
            self.capacity()
                .drop_oldest(session, &limits, Amount::default(), &self.counters);
        }
        session.excess(&limits)
    }

    /// Returns whether the first messages of a backlog must be loaded, to deliver them or to drop only some of them.
    pub fn needs_load(&self, session: &Session) -> bool {
        let read_ahead_bytes = self.capacity().backlogs.memory().read_ahead_bytes;
        session.needs_load(read_ahead_bytes) || self.must_load_to_drop_excess(session)
    }

    /// Moves the oldest messages of a backlog into its queue. `amount` includes those that are damaged or expired.
    pub fn load(&self, session: &Session, amount: Amount, mut deliveries: Vec<Delivery>) {
        if deliveries.iter().any(|delivery| delivery.group.is_some()) {
            set_groups(
                &mut deliveries,
                &self.router.subscriptions.groups_of(session),
            );
        }
        if deliveries
            .iter()
            .any(|delivery| delivery.message.expires().is_some())
        {
            self.capacity().expiry_search.request();
        }
        let purged = session.end_deferral(amount, deliveries);
        self.capacity().record_removed(session, &purged);
    }

    /// Reports that messages have left a backlog without being loaded, because they are purged or must make room.
    pub fn discard(&self, session: &Session, amount: Amount, shortage: Shortage) {
        // Purged messages were already counted. The other messages are reported before `end_deferral`, because the
        // report reads the backlog's size.
        let purged = session.excess(&QueueLimits::NONE).messages;
        if amount.messages > purged {
            self.report_dropped(session, amount.messages - purged, shortage);
        }
        session.end_deferral(amount, Vec::new());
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

    /// Drops the stored messages that a queue has in memory. Called before the backlog loses its oldest messages,
    /// because the messages in memory are even older.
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
        let outdated = session.take_matching(|delivery| {
            let is_expired = delivery.message.expires().is_some_and(|at| at <= now);
            // A stream only drops messages from its front, so once one message stays, all later ones stay too.
            if excess == 0 && !is_expired && !limit.excludes(&delivery.message) {
                is_outdated = false;
            }
            excess = excess.saturating_sub(delivery.memory_bytes());
            is_outdated
        });
        self.capacity().record_removed(session, &outdated);
    }

    /// Returns the next ended session whose backlog must be [passed on](Paging::pass_on). If messages remain
    /// afterwards, [put it back](Paging::resume_later).
    pub fn next_orphaned_backlog(&self) -> Option<OrphanedBacklog> {
        self.router.orphaned_backlogs.take_next()
    }

    /// Makes [`Paging::next_orphaned_backlog`] return an orphaned backlog again, after the others.
    pub fn resume_later(&self, backlog: OrphanedBacklog) {
        self.router.orphaned_backlogs.add(backlog);
    }

    /// Returns whether the connected members that get the messages of an orphaned backlog are busy with earlier ones.
    pub fn must_wait(&self, backlog: &OrphanedBacklog) -> bool {
        self.current_groups(backlog).iter().any(|group| {
            let members = group.fallback_members(false);
            let makes_progress =
                |session: &Session| self.capacity().overflow.makes_progress(session);
            members.iter().all(|member| member.session.is_congested())
                && members.iter().any(|member| makes_progress(&member.session))
        })
    }

    /// Offers messages of an orphaned backlog to other members, and drops those without a shared subscription. The
    /// store records this together with `removal`, which takes them out of the backlog.
    pub fn pass_on(
        &mut self,
        backlog: &OrphanedBacklog,
        mut deliveries: Vec<Delivery>,
        removal: Change<'static>,
    ) {
        let groups = self.current_groups(backlog);
        set_groups(&mut deliveries, &groups);
        let dispatch = self
            .dispatch
            .get_or_insert_with(|| self.router.dispatch(None, self.counters.clone()));
        if backlog.is_copy {
            dispatch.redistribute_copy(deliveries, &groups, removal);
        } else {
            dispatch.redistribute(deliveries, &groups, vec![removal]);
        }
        dispatch.flush();
    }

    /// Returns the shared subscriptions of an orphaned backlog. One that has lost all local members may have been
    /// created again.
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
    fn must_load_to_drop_excess(&self, session: &Session) -> bool {
        self.router.memory_pressure() == MemoryPressure::Normal
            && session.excess(&self.drop_oldest_limits(session)) != Amount::default()
            && self.selector(session).is_none()
            // A message that is loaded during a transfer by pages would be missed or overtake older ones.
            && !session.is_moving()
    }

    /// Returns the limits beyond which a queue drops its oldest messages, or no limits if it must not drop them now.
    fn drop_oldest_limits(&self, session: &Session) -> QueueLimits {
        let capacity = self.capacity();
        let limits = capacity.limits_of(session).with_backlog();
        // If the client makes progress, nothing is dropped: its publishers wait instead.
        if limits.when_full == WhenFull::DropOldest && !capacity.overflow.makes_progress(session) {
            limits
        } else {
            QueueLimits::NONE
        }
    }

    fn capacity(&self) -> &Capacity {
        &self.router.queues.capacity
    }
}

/// Fills in the shared subscriptions of stored deliveries, because the store only knows whether there is one.
fn set_groups(deliveries: &mut [Delivery], groups: &[Arc<Group>]) {
    for delivery in deliveries
        .iter_mut()
        .filter(|delivery| delivery.group.is_some())
    {
        delivery.group = matching_group(groups, delivery.message.topic()).or(delivery.group);
    }
}
