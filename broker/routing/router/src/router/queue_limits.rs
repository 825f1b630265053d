//! Limits of queues, and counts of the messages that exceeded them.

use dunlin_codec::Qos;
use dunlin_metrics::IncidentRecord;

use super::Router;
use crate::admission::{Shortage, Verdict};
use crate::queues::dropped;
use crate::queues::limits::QueueLimits;
use crate::sessions::session::Session;

impl Router {
    /// Returns the queue limits of a session.
    pub fn queue_limits(&self, session: &Session) -> QueueLimits {
        self.queues.capacity.limits_of(session)
    }

    /// Returns what would happen now to a message for a session, and why, assuming that its publisher belongs to no
    /// tenant. Returns `None` if the session's queue has room.
    pub fn outcome_if_queue_is_full(
        &self,
        session: &Session,
        qos: Qos,
    ) -> Option<(Verdict, Shortage)> {
        self.queues.capacity.verdict(session, "", qos, qos)
    }

    /// Sets the queue limits of the bridge, webhook, connector, declared queue or stream with this client ID. With
    /// `None`, only the disk budget limits a declared queue or stream, and the others have the limits of ordinary
    /// clients.
    pub fn set_own_limits(&self, client_id: &str, limits: Option<QueueLimits>) {
        self.queues.capacity.own_limits.set(client_id, limits);
    }

    /// Returns the queue limits of the bridge, webhook, connector, declared queue or stream with this client ID, even
    /// if it has no session yet. Without limits of its own, returns those of clients.
    pub fn own_limits(&self, client_id: &str) -> QueueLimits {
        let own = self
            .queues
            .capacity
            .own_limits
            .get_or(client_id, self.settings.queue);
        let is_stored = self
            .session(client_id)
            .is_none_or(|session| session.is_stored());
        self.queues.capacity.effective_queue_limits(own, is_stored)
    }

    /// Keeps the restored queues of remote systems from dropping messages until
    /// [`complete_limits_of_remote_systems`](Self::complete_limits_of_remote_systems). Other nodes can forward messages before
    /// a starting node knows the limits.
    pub fn await_limits_of_remote_systems(&self) {
        let capacity = &self.queues.capacity;
        capacity
            .node_limits
            .set_any_system_refuses_messages_when_full(true);
        capacity.own_limits.set_incomplete(true);
    }

    /// Declares that all remote systems have their limits. If any of them refuses messages when it is full, so do the queues
    /// for other nodes.
    pub fn complete_limits_of_remote_systems(&self, any_refuses: bool) {
        let capacity = &self.queues.capacity;
        capacity
            .node_limits
            .set_any_system_refuses_messages_when_full(any_refuses);
        capacity.own_limits.set_incomplete(false);
    }

    /// Sets whether any declared queue refuses messages when it is full. If so, the queues in which this node holds
    /// messages for other nodes also refuse instead of dropping when full, because their messages may be for such a
    /// declared queue.
    pub fn set_any_queue_refuses_messages_when_full(&self, has_any: bool) {
        let node_limits = &self.queues.capacity.node_limits;
        node_limits.set_any_queue_refuses_messages_when_full(has_any);
    }

    /// Sets whether tenants are guaranteed to lose no messages while they are within their quotas. Full queues for
    /// other nodes then refuse messages instead of dropping them.
    pub fn set_disk_is_reserved_for_tenant_quotas(&self, has_any: bool) {
        let node_limits = &self.queues.capacity.node_limits;
        node_limits.set_disk_is_reserved_for_tenant_quotas(has_any);
    }

    /// Returns the number of messages that didn't fit into a client's queue, and the time of the latest.
    pub fn queue_drops(&self, client_id: &str) -> Option<IncidentRecord> {
        dropped::find(client_id, self.metrics().incidents())
    }

    /// Returns the number of messages that didn't fit into the queue of the bridge, webhook, connector, declared queue
    /// or stream with this client ID.
    pub fn dropped_message_count(&self, client_id: &str) -> u64 {
        self.queues.capacity.own_drops.get(client_id)
    }
}
