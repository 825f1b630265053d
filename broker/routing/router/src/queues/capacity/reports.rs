//! Reports of dropped and refused messages to operators and clients, with the limit that has caused them.

use std::sync::Arc;

use dunlin_codec::ReasonCode;
use dunlin_metrics::{Counter, Incident, Recipient, WorkerCounters};

use super::Capacity;
use crate::admission::Shortage;
use crate::memory::MemoryPressure;
use crate::partitions::Partition;
use crate::queues::dropped::{self, DISCONNECT_EVENT, REFUSAL_EVENT};
use crate::queues::limits::WhenFull;
use crate::queues::remedy::{remedy_for_dead_letters, remedy_for_full_queue};
use crate::sessions::reserved_ids::BRIDGE_CLIENT_ID_PREFIX;
use crate::sessions::session::{QueueOwner, Session};

impl Capacity {
    /// Disconnects a client whose queue can't keep a message above QoS 0, if that is its [`WhenFull`]. The client gets
    /// no further message. Returns whether this call has disconnected it.
    #[cold]
    pub fn disconnect_slow_subscriber(&self, session: &Session, counters: &WorkerCounters) -> bool {
        const REASON: &str = "the client has fallen too far behind, and would miss messages";
        if self.limits_of(session).when_full != WhenFull::Disconnect {
            return false;
        }
        // The session ends with its connection anyway. Ending its queue now keeps later messages from filling the gap.
        let was_open = session.refuse_deliveries();
        if !was_open || !session.disconnect(ReasonCode::QuotaExceeded, REASON) {
            return false;
        }
        counters.add(Counter::SlowConsumersClosed, 1);
        let client_id = &*session.client_id;
        let incident = || Incident {
            event: DISCONNECT_EVENT,
            client_id: Some(client_id.into()),
            cause: format!(
                "its queue is full ({}), so it would miss messages: use a persistent session, or raise that limit or \
                 limits.backpressure_timeout",
                self.reached_settings(session)
            ),
            ..Incident::default()
        };
        counters
            .incidents()
            .record(Recipient(client_id), DISCONNECT_EVENT, incident);
        true
    }

    /// Makes other nodes and large fan-outs refuse messages like one that a full queue has to take beyond its limits.
    #[cold]
    pub(super) fn refuse_further_messages(
        &self,
        session: &Arc<Session>,
        topic: &str,
        counters: &WorkerCounters,
    ) {
        if session.owner() == QueueOwner::Node {
            return;
        }
        let is_new = self.refusing.add(session, topic);
        if is_new {
            self.report_refusing_queue(session, topic, counters);
        }
    }

    /// Reports which queue refuses messages, and how to free it. Publishers only learn that there is such a queue.
    #[cold]
    pub fn report_refusing_queue(&self, session: &Session, topic: &str, counters: &WorkerCounters) {
        let client_id = &*session.client_id;
        let incident = || Incident {
            event: REFUSAL_EVENT,
            client_id: Some(client_id.into()),
            topic: Some(topic.into()),
            cause: if session.is_closed_by_dead_letters() {
                let owner = Partition::strip_from(client_id);
                let name = owner.strip_prefix(BRIDGE_CLIENT_ID_PREFIX).unwrap_or(owner);
                format!(
                    "its dead letters have used up their share of limits.disk, so no subscriber gets messages with QoS 1 or 2 \
                     that match it: raise the limit, or {}",
                    remedy_for_dead_letters(name)
                )
            } else {
                format!(
                    "it is full with {} messages ({}), so no subscriber gets those with QoS 1 or 2 that match it: raise the \
                 limit, {}",
                    session.queue_len(),
                    self.reached_settings(session),
                    remedy_for_full_queue(client_id)
                )
            },
            ..Incident::default()
        };
        counters
            .incidents()
            .record(Recipient(client_id), REFUSAL_EVENT, incident);
    }

    /// Returns the names of the settings that limit a full queue.
    fn reached_settings(&self, session: &Session) -> &'static str {
        match session.owner() {
            _ if !session.is_stored() && self.pressure.get() >= MemoryPressure::High => {
                "limits.memory"
            }
            _ if session.byte_limit_from_tenant_quota() < usize::MAX => "max_stored_bytes",
            _ if self.shortage_of(session) == Shortage::DiskBudget => "limits.disk",
            QueueOwner::Client => "limits.queued_messages, limits.queued_bytes",
            QueueOwner::Bridge => "queued_messages, queued_bytes",
            QueueOwner::Node => "limits.memory",
            QueueOwner::DeclaredQueue | QueueOwner::Stream => "max_bytes",
        }
    }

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
