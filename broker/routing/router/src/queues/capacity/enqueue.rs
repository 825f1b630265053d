//! Adds deliveries to queues or reserves space for them, and handles queues that are full.

use std::cell::Cell;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_journal::Amount;
use dunlin_metrics::WorkerCounters;
use dunlin_session::{Delivery, SessionId};

use super::Capacity;
use crate::admission::{ResourceShortageDecisionInputs, SubscriberProgress, Verdict, decide};
use crate::memory::MemoryPressure;
use crate::presence::topics;
use crate::queues::limits::{QueueLimits, WhenFull};
use crate::sessions::queue::PushOutcome;
use crate::sessions::session::{QueueOwner, Session};

impl Capacity {
    /// Adds a delivery to a session's queue. If the queue is full, tries to drop less important messages first, and
    /// then to use its [`Overflow`](crate::queues::overflow::Overflow). See [`Session::push`].
    #[inline(always)]
    pub fn push(
        &self,
        session: &Arc<Session>,
        delivery: Delivery,
        counters: &WorkerCounters,
    ) -> PushOutcome {
        let limits = &self.limits_in_memory(session);
        session
            .push(delivery, limits)
            .unwrap_or_else(|delivery| self.push_to_full(session, delivery, limits, counters))
    }

    /// Reserves space for a delivery in a session's queue. A full queue is handled as in [`Capacity::push`]. See
    /// [`Session::reserve_or_defer`].
    pub fn reserve(
        &self,
        session: &Arc<Session>,
        delivery: &Delivery,
        counters: &WorkerCounters,
    ) -> (PushOutcome, bool) {
        let mut limits = self.limits_of(session);
        if limits.backlog_bytes < usize::MAX {
            self.lift_disk_limit_for_tenant_within_quota(
                session,
                delivery.message.topic(),
                &mut limits,
            );
        }
        let mut memory = None;
        if self.may_store_in_disk_backlog(session, delivery.qos) {
            let mut in_memory = self.backlogs.memory_for(&limits);
            if delivery.group.is_some() && limits.lifted.bytes {
                // For a shared subscription, a connected member first uses its whole queue limit in memory instead of
                // starting a backlog on disk. Its queue then counts as full, so that further messages go to other
                // members.
                let connected_bytes = std::mem::replace(&mut in_memory.connected_bytes, usize::MAX);
                match session.reserve_or_defer(delivery, &limits, Some(in_memory)) {
                    (PushOutcome::Full, _) => in_memory.connected_bytes = connected_bytes,
                    reserved => return reserved,
                }
            }
            limits = limits.with_backlog();
            memory = Some(in_memory);
        }
        let limits = &limits;
        let is_deferred = Cell::new(false);
        let reserve = |limits: &QueueLimits| {
            let (outcome, deferred) = session.reserve_or_defer(delivery, limits, memory);
            is_deferred.set(deferred);
            outcome
        };
        let outcome = match reserve(limits) {
            PushOutcome::Full => self.offer_to_full(session, delivery, limits, counters, reserve),
            pushed => pushed,
        };
        if outcome == PushOutcome::Filled && limits.when_full == WhenFull::DropOldest {
            // The queue is now full and must drop its oldest messages. Only the store can drop them from a backlog on
            // disk, so it is asked to, and woken unless such a request was already pending.
            let is_new = self.backlogs.request_load_or_trim(session, true);
            if is_new {
                self.store.wake_pager_to_load_backlog();
            }
        }
        (outcome, is_deferred.get())
    }

    #[cold]
    fn push_to_full(
        &self,
        session: &Arc<Session>,
        delivery: Delivery,
        limits: &QueueLimits,
        counters: &WorkerCounters,
    ) -> PushOutcome {
        if delivery.message.count() > 1 {
            return self.push_burst_messages_one_by_one(session, delivery, counters);
        }
        self.offer_to_full(session, &delivery, limits, counters, |limits| {
            session
                .push(delivery.clone(), limits)
                .unwrap_or(PushOutcome::Full)
        })
    }

    /// Handles a delivery that didn't fit into a session's queue. Depending on the queue's `when_full` and its client's
    /// progress, drops other messages or raises the limits, and tries again. `add` makes one attempt to queue the
    /// delivery within the limits that it is given.
    #[cold]
    fn offer_to_full(
        &self,
        session: &Arc<Session>,
        delivery: &Delivery,
        limits: &QueueLimits,
        counters: &WorkerCounters,
        add: impl Fn(&QueueLimits) -> PushOutcome,
    ) -> PushOutcome {
        let qos = delivery.message.qos();
        let bytes = delivery.memory_bytes();
        let add_within = || Some(add(limits)).filter(|outcome| *outcome != PushOutcome::Full);
        let add_beyond = |limits| match add(&limits) {
            PushOutcome::Full => None,
            PushOutcome::NotConnected => Some(PushOutcome::NotConnected),
            _ => Some(PushOutcome::Filled),
        };
        let extended = || {
            self.overflow
                .limits_with_overflow_allowance(delivery, limits)
        };
        let has_dropped = self.make_room(session, limits, qos, bytes, counters);
        if has_dropped && let Some(outcome) = add_within() {
            return outcome;
        }
        // The message can no longer wait or be refused: that was decided when it was planned.
        let mut case = ResourceShortageDecisionInputs {
            can_wait: false,
            can_be_refused: false,
            ..self.decision_inputs_for_full_queue(session, limits, qos, delivery.qos)
        };
        // Messages that the broker itself publishes, such as those of the admin API, must not exceed the queue's
        // limits, because backpressure doesn't slow down the code that publishes them. That code sees full queues in
        // the returned `Published`.
        if case.pace == SubscriberProgress::Progressing
            && delivery.message.publisher() != SessionId::SERVER
            && decide(case) == Verdict::Accept
            && let Some(outcome) = add_beyond(extended())
        {
            return outcome;
        }
        // If the queue has also used up the extra space beyond its limits, its client counts as stalled.
        case.pace = SubscriberProgress::Stalled;
        let outcome = match decide(case) {
            Verdict::Accept => {
                self.refuse_further_messages(session, delivery.message.topic(), counters);
                if self.may_exceed_overflow(session, delivery) {
                    add_beyond(QueueLimits::UNLIMITED)
                } else {
                    add_beyond(extended())
                }
            }
            Verdict::DropOldest if delivery.qos == Qos::AtMostOnce => {
                let has_dropped = self.drop_qos_0(session, bytes, counters);
                if has_dropped { add_within() } else { None }
            }
            Verdict::DropOldest => {
                // `drop_oldest` drops from memory. In a declared queue with a backlog on disk, the messages in memory
                // may not be the oldest ones, so dropping is left to the store, which knows their order.
                if session.owner() != QueueOwner::DeclaredQueue || session.deferred().messages == 0
                {
                    self.drop_oldest(session, limits, Amount::one(bytes), counters);
                }
                // If there is still no room, the older messages are on their way into the queue or in its backlog. They
                // are dropped later, so the queue may exceed its limits for now.
                add_within().or_else(|| add_beyond(extended()))
            }
            Verdict::DropNew | Verdict::Wait | Verdict::Refuse | Verdict::Disconnect => None,
        };
        outcome.unwrap_or(PushOutcome::Full)
    }

    /// Returns whether a full queue that refuses messages takes one that can't be refused, however full it is.
    fn may_exceed_overflow(&self, session: &Session, delivery: &Delivery) -> bool {
        // Nothing stops the broker's own events, so an abandoned subscriber of them would fill the disk.
        let topic = delivery.message.topic();
        let is_event = topic.starts_with("$SYS/") || topics::is_presence(topic);
        if is_event
            && !matches!(
                session.owner(),
                QueueOwner::Node | QueueOwner::DeclaredQueue
            )
        {
            return false;
        }
        self.may_store_in_disk_backlog(session, delivery.qos)
            || self.pressure.get() < MemoryPressure::Exhausted
    }

    /// Queues those messages of a burst that fit, and reports the others as dropped.
    #[cold]
    fn push_burst_messages_one_by_one(
        &self,
        session: &Arc<Session>,
        burst: Delivery,
        counters: &WorkerCounters,
    ) -> PushOutcome {
        let mut outcome = PushOutcome::Queued;
        let message = burst.message.clone();
        for delivery in burst.split() {
            match self.push(session, delivery, counters) {
                PushOutcome::Full => self.report_dropped(session, message.topic(), counters),
                pushed => outcome = pushed,
            }
        }
        outcome
    }
}
