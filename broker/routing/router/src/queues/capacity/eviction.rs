//! Drops queued messages to make room: denied and expired ones, those with QoS 0, or the oldest.

use std::collections::VecDeque;

use dunlin_codec::Qos;
use dunlin_journal::{Amount, Change, EntryKey};
use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_session::Delivery;

use super::Capacity;
use crate::ports::{PluginTime, ReadDecision, Urgency};
use crate::queues::dropped;
use crate::queues::limits::QueueLimits;
use crate::sessions::access::{self, SessionAccess};
use crate::sessions::session::{QueueOwner, Session};

impl Capacity {
    /// Frees space for a new message in a session's full queue. Drops denied or expired messages, or else some QoS 0
    /// messages if the new message is above QoS 0. Returns whether messages were dropped.
    #[cold]
    pub fn make_room(
        &self,
        session: &Session,
        limits: &QueueLimits,
        qos: Qos,
        bytes: usize,
        counters: &WorkerCounters,
    ) -> bool {
        // Dropping messages from memory doesn't help if the disk budget is the limit. A stream drops nothing here,
        // because removing even an expired message from its middle would shift the offsets of the later ones.
        if limits.is_backlog_full(session.deferred()) || session.owner() == QueueOwner::Stream {
            return false;
        }
        let drops_qos_0 = qos != Qos::AtMostOnce && session.owner() != QueueOwner::DeclaredQueue;
        if self.drop_denied(session, counters) {
            return true;
        }
        if self.drop_expired(session, counters) {
            return true;
        }
        if !drops_qos_0 {
            return false;
        }
        self.drop_qos_0(session, bytes, counters)
    }

    /// Drops the expired messages that a queue has in memory. Returns whether there were any.
    pub fn drop_expired(&self, session: &Session, counters: &WorkerCounters) -> bool {
        if session
            .next_expiry()
            .is_none_or(|at| at > self.clock.now().wall)
        {
            return false;
        }
        let expired = session.take_expired(self.clock.now().wall);
        for delivery in &expired {
            dropped::report_expired(session, Some(delivery.message.topic()), counters);
        }
        self.record_removed(session, &expired);
        !expired.is_empty()
    }

    /// Drops the oldest messages in memory until a queue has room for `added`.
    pub fn drop_oldest(
        &self,
        session: &Session,
        limits: &QueueLimits,
        added: Amount,
        counters: &WorkerCounters,
    ) {
        let dropped = session.take_oldest(limits, added);
        self.discard(session, &dropped, counters);
    }

    /// Reports messages that were dropped from a full queue, and records their removal in the store. Returns whether
    /// there was at least one.
    pub fn discard(
        &self,
        session: &Session,
        dropped: &VecDeque<Delivery>,
        counters: &WorkerCounters,
    ) -> bool {
        let Some(first) = dropped.front() else {
            return false;
        };
        self.report_dropped_messages(
            session,
            Some(first.message.topic()),
            dropped.len(),
            counters,
        );
        self.record_removed(session, dropped);
        true
    }

    /// Records in the store that messages were removed from a session's queue. Skips messages that aren't stored.
    pub fn record_removed<'d>(
        &self,
        session: &Session,
        removed: impl IntoIterator<Item = &'d Delivery>,
    ) {
        let session = session.id;
        let stored = removed.into_iter().filter(|delivery| delivery.stored);
        let removed: Vec<_> = stored
            .map(|delivery| Change::Dequeued {
                session,
                entry: EntryKey::from_delivery(delivery),
            })
            .collect();
        if !removed.is_empty() {
            self.store.record(&removed, Urgency::Later);
        }
    }

    /// Drops messages that were queued before the client lost the permission to read them. Searches the queue once per
    /// change of the rules, and calls no plugins. Keeps messages of shared subscriptions, which go to another member
    /// when they leave the queue.
    fn drop_denied(&self, session: &Session, counters: &WorkerCounters) -> bool {
        let has_changed = access::take_access_rules_changed_flag(session);
        if !has_changed {
            return false;
        }
        let Some(permissions) = SessionAccess::of(session) else {
            return false;
        };
        let time = &mut PluginTime::with_zero_budget(self.clock);
        let denied = session.take_matching(|delivery| {
            delivery.group.is_none()
                && permissions.check(access::read_request_for(delivery), time)
                    == ReadDecision::Denied
        });
        let Some(first) = denied.front() else {
            return false;
        };
        access::report_denied(session, first.message.topic(), time, counters);
        counters.add(Counter::DeliveriesDenied, denied.len() as u64 - 1);
        self.record_removed(session, &denied);
        true
    }

    pub(super) fn drop_qos_0(
        &self,
        session: &Session,
        bytes: usize,
        counters: &WorkerCounters,
    ) -> bool {
        let dropped = session.evict_oldest_qos_0_messages(bytes);
        self.discard(session, &dropped, counters)
    }
}
