//! Finds out which resource a message lacks, and asks [`decide`] what happens to the message.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use dunlin_codec::Qos;
use dunlin_metrics::WorkerCounters;
use dunlin_session::{Delivery, MessageParts};
use dunlin_topic::TopicName;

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
    pub fn verdict(
        &self,
        session: &Session,
        topic: &str,
        qos: Qos,
        delivery_qos: Qos,
    ) -> Option<(Verdict, Shortage)> {
        if self.refuses_over_memory_budget(session, qos.min(delivery_qos)) {
            return Some((Verdict::Refuse, Shortage::Memory));
        }
        let mut limits = match qos {
            Qos::AtMostOnce => self.limits_in_memory(session),
            _ => self.limits_of(session),
        };
        self.lift_disk_limit_for_tenant_within_quota(session, topic, &mut limits);
        if !limits.are_reached(session.usage()) {
            return None;
        }
        let verdict =
            decide(self.decision_inputs_for_full_queue(session, &limits, qos, delivery_qos));
        Some((verdict, self.shortage_of(session)))
    }

    /// Returns the facts from which [`decide`] determines whether a client's message is accepted, delayed, refused or
    /// dropped when the queue of `session` is full.
    pub fn decision_inputs_for_full_queue(
        &self,
        session: &Session,
        limits: &QueueLimits,
        qos: Qos,
        delivery_qos: Qos,
    ) -> ResourceShortageDecisionInputs {
        ResourceShortageDecisionInputs {
            pace: SubscriberProgress::progressing_if(self.overflow.makes_progress(session)),
            when_full: limits.when_full.for_delivery(delivery_qos),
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
    /// queue is set to refuse messages when full. Unless memory is exhausted, it is also allowed if the client
    /// keeps up, so that the message soon leaves the queue.
    #[cold]
    pub fn accepts_over_memory_budget(
        &self,
        session: &Arc<Session>,
        delivery: &Delivery,
        is_from_node: bool,
        counters: &WorkerCounters,
    ) -> bool {
        let case = self.decision_inputs_over_memory_budget(session, delivery.qos);
        if decide(case) == Verdict::Refuse {
            // It is too late to refuse this message. One with QoS 0 may be dropped, whatever the QoS of its delivery.
            let is_promised = delivery.message.qos() != Qos::AtMostOnce;
            if is_promised {
                self.refuse_further_messages(session, delivery.message.topic(), counters);
            }
            return is_promised;
        }
        let case = ResourceShortageDecisionInputs {
            can_be_refused: !is_from_node,
            ..case
        };
        decide(case) == Verdict::Accept
    }

    /// Returns whether a message is refused because the process is over its memory budget, and a session would have to
    /// keep it in memory for a delivery with this QoS.
    pub fn refuses_over_memory_budget(&self, session: &Session, qos: Qos) -> bool {
        self.pressure.is_over()
            && decide(self.decision_inputs_over_memory_budget(session, qos)) == Verdict::Refuse
    }

    fn decision_inputs_over_memory_budget(
        &self,
        session: &Session,
        qos: Qos,
    ) -> ResourceShortageDecisionInputs {
        ResourceShortageDecisionInputs {
            can_be_stored: self.may_store_in_disk_backlog(session, qos),
            pace: SubscriberProgress::progressing_if(
                self.pressure.get() < MemoryPressure::Exhausted && self.keeps_up(session),
            ),
            when_full: self.limits_of(session).when_full,
            ..ResourceShortageDecisionInputs::of_client(Shortage::Memory, qos != Qos::AtMostOnce)
        }
    }

    /// Returns the filters of the messages that other nodes must refuse, because a queue on this node is full.
    pub fn refused_filters(&self) -> Vec<RefusedFilter> {
        self.refusing
            .prune_and_list_refused_filters(|session| self.is_refusing(session))
    }

    /// Returns a full queue that refuses a message, without visiting the message's recipients. Only finds queues that
    /// have already had to take a message beyond their limits.
    pub fn find_refusing_queue(
        &self,
        topic: TopicName<'_>,
        message: &MessageParts<'_>,
    ) -> Option<Arc<Session>> {
        self.refusing
            .find(topic, message, |session| self.is_refusing(session))
    }

    fn is_refusing(&self, session: &Session) -> bool {
        if session.has_ended() {
            return false;
        }
        let is_full = session.lacks_space(1, &self.limits_of(session), None);
        is_full && !self.overflow.makes_progress(session)
            || self.refuses_over_memory_budget(session, Qos::AtLeastOnce)
    }

    /// Returns whether a client is connected and has a short queue.
    pub fn keeps_up(&self, session: &Session) -> bool {
        let (messages, bytes) = session.queue_usage();
        session.is_connected()
            && messages < KEEPING_UP_THRESHOLD.0
            && bytes < KEEPING_UP_THRESHOLD.1
    }
}
