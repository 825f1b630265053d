//! Finds out which resource a message lacks, and asks [`decide`] what happens to the message.

use std::sync::atomic::Ordering;

use dunlin_codec::Qos;
use dunlin_session::Delivery;

use super::Capacity;
use crate::admission::{
    ResourceShortageDecisionInputs, Shortage, SubscriberProgress, Verdict, decide,
};
use crate::memory::MemoryPressure;
use crate::queues::limits::QueueLimits;
use crate::queues::refused::RefusedFilter;
use crate::sessions::session::{FullReason, QueueOwner, Session};

/// Number of queued messages and bytes below which a connected client counts as keeping up while the process is over
/// its memory budget.
const KEEPING_UP_THRESHOLD: (usize, usize) = (1024, 256 * 1024);

impl Capacity {
    /// Returns what would happen now to a message for a session, and which resource is short. Returns `None` if the
    /// session's queue has room.
    pub fn verdict(&self, session: &Session, topic: &str, qos: Qos) -> Option<(Verdict, Shortage)> {
        let mut limits = match qos {
            Qos::AtMostOnce => self.limits_in_memory(session),
            _ => self.limits_of(session),
        };
        self.lift_disk_limit_for_tenant_within_quota(session, topic, &mut limits);
        if !limits.are_reached(session.usage()) {
            return None;
        }
        let verdict = decide(self.decision_inputs_for_full_queue(session, &limits, qos));
        Some((verdict, self.shortage_of(session)))
    }

    /// Returns the facts from which [`decide`] determines whether a client's message is accepted, delayed, refused or
    /// dropped when the queue of `session` is full.
    pub fn decision_inputs_for_full_queue(
        &self,
        session: &Session,
        limits: &QueueLimits,
        qos: Qos,
    ) -> ResourceShortageDecisionInputs {
        ResourceShortageDecisionInputs {
            pace: SubscriberProgress::progressing_if(self.overflow.makes_progress(session)),
            when_full: limits.when_full,
            // `decide` treats `Shortage::Queue` and `Shortage::DiskBudget` alike, so there is no need to find out which
            // of the two limits the queue has reached.
            ..ResourceShortageDecisionInputs::of_client(Shortage::Queue, qos != Qos::AtMostOnce)
        }
    }

    /// Returns the limit that a full queue has reached.
    pub fn shortage_of(&self, session: &Session) -> Shortage {
        let is_closed = match session.full_reason() {
            Some(reason) => reason == FullReason::DiskBudget,
            None => self.limits_of(session).is_backlog_full(session.deferred()),
        };
        if is_closed {
            Shortage::DiskBudget
        } else {
            Shortage::Queue
        }
    }

    /// Returns why a message with QoS 0 can't be stored for a bridge, webhook, connector, declared queue or a stream.
    pub fn obstacle_to_storing_qos_0(&self, session: &Session, topic: &str) -> Option<Shortage> {
        let is_tenant_full = || {
            self.tenants
                .owner_of(topic)
                .is_some_and(|account| account.is_full())
        };
        let shortage = if self.is_storage_low.load(Ordering::Relaxed) {
            Shortage::DiskSpace
        } else if self.store.is_overloaded() {
            Shortage::DiskSpeed
        } else if session.owner() == QueueOwner::DeclaredQueue && is_tenant_full() {
            Shortage::Tenant
        } else {
            return None;
        };
        let case = ResourceShortageDecisionInputs {
            can_be_stored: true,
            ..ResourceShortageDecisionInputs::of_client(shortage, false)
        };
        (decide(case) != Verdict::Accept).then_some(shortage)
    }

    /// Returns whether a delivery may be queued although the process is over its memory budget. This is allowed if the
    /// message can wait on disk, or if it is above QoS 0 and must not be dropped: it comes from another node, or the
    /// queue is set to refuse messages when full. Unless memory is exhausted, it is also allowed if the client is
    /// connected and keeps up, so that the message soon leaves the queue.
    #[cold]
    pub fn accepts_over_memory_budget(
        &self,
        session: &Session,
        delivery: &Delivery,
        is_from_node: bool,
    ) -> bool {
        let keeps_up = || {
            let (messages, bytes) = session.queue_usage();
            session.is_connected()
                && messages < KEEPING_UP_THRESHOLD.0
                && bytes < KEEPING_UP_THRESHOLD.1
        };
        let case = ResourceShortageDecisionInputs {
            can_be_refused: !is_from_node,
            can_be_stored: self.may_store_in_disk_backlog(session, delivery.qos),
            pace: SubscriberProgress::progressing_if(
                self.pressure.get() < MemoryPressure::Exhausted && keeps_up(),
            ),
            when_full: self.limits_of(session).when_full,
            ..ResourceShortageDecisionInputs::of_client(
                Shortage::Memory,
                delivery.qos != Qos::AtMostOnce,
            )
        };
        decide(case) == Verdict::Accept
    }

    /// Returns the filters of the messages that other nodes must refuse, because a queue on this node is full.
    pub fn refused_filters(&self) -> Vec<RefusedFilter> {
        self.refusing.prune_and_list_refused_filters(|session| {
            !session.has_ended()
                && session.lacks_space(1, &self.limits_of(session), None)
                && !self.overflow.makes_progress(session)
        })
    }
}
