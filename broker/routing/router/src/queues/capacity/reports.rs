//! Reports of dropped messages, with the limit that has caused the loss.

use dunlin_metrics::{Counter, WorkerCounters};

use super::Capacity;
use crate::admission::Shortage;
use crate::queues::dropped;
use crate::sessions::session::Session;

impl Capacity {
    /// Reports a message that was dropped because a session's queue is full or memory is short.
    #[cold]
    pub fn report_dropped(&self, session: &Session, topic: &str, counters: &WorkerCounters) {
        self.report_dropped_messages(session, Some(topic), 1, counters);
    }

    /// Reports one or more messages that were dropped because a session's queue is full or memory is short. `topic` is
    /// the topic of the first message, if it is known.
    pub fn report_dropped_messages(
        &self,
        session: &Session,
        topic: Option<&str>,
        messages: usize,
        counters: &WorkerCounters,
    ) {
        let is_qos_0_refused = |topic| self.obstacle_to_storing_qos_0(session, topic);
        let not_stored = topic
            .filter(|_| session.owner().is_feed())
            .and_then(is_qos_0_refused);
        let shortage = match not_stored.unwrap_or_else(|| self.shortage_of(session)) {
            Shortage::Queue if self.pressure.is_over() => Shortage::Memory,
            Shortage::Queue if session.byte_limit_from_tenant_quota() < usize::MAX => {
                Shortage::Tenant
            }
            shortage => shortage,
        };
        self.report_dropped_with_cause(shortage, session, topic, messages, counters);
    }

    /// Reports one or more messages that were dropped from a session's queue because of `shortage`.
    pub fn report_dropped_with_cause(
        &self,
        shortage: Shortage,
        session: &Session,
        topic: Option<&str>,
        messages: usize,
        counters: &WorkerCounters,
    ) {
        self.own_drops.add(session, messages as u64);
        dropped::report(session, topic, shortage, counters);
        counters.add(Counter::DroppedQueueFull, messages as u64 - 1);
    }
}
