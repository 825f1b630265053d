//! State of a bridge or webhook together with its queue in this broker.

use std::time::Duration;

use tokio::time::timeout;

use crate::admin::context::Admin;
use crate::bridges::BridgeStats;
use crate::remote_systems::local_client_id;
use crate::text::display::format_thousands;

/// Time limit for the local connection of a bridge to return its number of unacknowledged messages.
const DETAILS_TIMEOUT: Duration = Duration::from_millis(300);

/// Bridge or webhook that runs on this node.
#[derive(Debug, Default)]
pub struct BridgeState {
    pub stats: BridgeStats,
    /// Number of messages that wait for the remote system: those in the queue, and those that the bridge has taken from
    /// the queue but not yet delivered.
    pub queued: usize,
    /// Number of the messages in `queued` that have left the queue.
    pub taken: usize,
    /// Maximum number of messages in the queue.
    pub queue_limit: usize,
    /// Percentage of the queue's limit in bytes that is in use.
    pub bytes_percent: usize,
    /// Whether the queue drops new messages.
    pub is_queue_full: bool,
    /// Number of messages that didn't fit into the queue.
    pub queue_dropped: u64,
}

/// Returns the bridges and webhooks that run on this node.
pub async fn all(admin: &Admin) -> Vec<BridgeState> {
    let stats = admin.bridges.borrow().stats();
    read_all(admin, stats).await
}

/// Returns the bridges and webhooks on this node that have failed or have queued messages. Unlike [`all`], this doesn't
/// wake the connections of idle bridges.
pub async fn failing_or_busy(admin: &Admin) -> Vec<BridgeState> {
    let mut stats = admin.bridges.borrow().stats();
    stats.retain(|it| {
        let has_failed = !it.status.connected && it.status.last_error.is_some();
        has_failed || admin.router.pending_messages(&local_client_id(&it.name)) > 0
    });
    read_all(admin, stats).await
}

async fn read_all(admin: &Admin, stats: Vec<BridgeStats>) -> Vec<BridgeState> {
    let mut states = Vec::new();
    for stats in stats {
        states.push(BridgeState::read(admin, stats).await);
    }
    states
}

impl BridgeState {
    async fn read(admin: &Admin, stats: BridgeStats) -> Self {
        let (router, client_id) = (&admin.router, local_client_id(&stats.name));
        let limits = router.bridge_limits(&client_id);
        let mut state = BridgeState {
            stats,
            queue_limit: limits.messages,
            queue_dropped: router.dropped_for_bridge(&client_id),
            ..BridgeState::default()
        };
        let Some(session) = router.session(&client_id) else {
            return state;
        };
        let details = timeout(DETAILS_TIMEOUT, session.details()).await;
        let (messages, bytes) = session.queue_usage();
        // A queue refuses a message that would exceed its limit, so it is full before it has reached the limit.
        let average_bytes = bytes / messages.max(1);
        state.is_queue_full = messages >= limits.messages || bytes + average_bytes > limits.bytes;
        state.bytes_percent = bytes.saturating_mul(100) / limits.bytes.max(1);
        state.queued = match details {
            Ok(Some(details)) if session.is_connected() => messages + details.inflight,
            _ => router.pending_messages(&client_id),
        };
        state.taken = state.queued.saturating_sub(messages);
        state
    }

    /// Returns the client ID of the session that has the queue.
    pub fn client_id(&self) -> String {
        local_client_id(&self.stats.name)
    }

    /// Returns whether the remote system is a webhook, which sends requests instead of keeping a connection.
    pub fn is_webhook(&self) -> bool {
        self.stats.kind == "webhook"
    }

    /// Returns whether the remote system is an MQTT broker. Other kinds get batches, and keep QoS 0 messages in memory
    /// while they fail.
    pub fn is_mqtt(&self) -> bool {
        !matches!(self.stats.kind, "webhook" | "connector")
    }

    /// Returns the configuration keys that limit the queue.
    pub fn limit_keys(&self) -> &'static str {
        match self.stats.kind {
            "connector" => "queued_messages and queued_bytes of the connector",
            _ => "limits.queued_messages, limits.queued_bytes",
        }
    }

    /// Returns the state in the API: `working`, `failing`, `connecting` before the first attempt of a bridge or connector
    /// has ended, or `idle` before the first request of a webhook has ended.
    pub fn condition(&self) -> &'static str {
        let status = &self.stats.status;
        match (status.connected, &status.last_error) {
            (true, _) => "working",
            (false, Some(_)) => "failing",
            (false, None) if self.is_webhook() => "idle",
            (false, None) => "connecting",
        }
    }

    /// Returns whether messages currently can't reach the remote system.
    pub fn is_down(&self) -> bool {
        matches!(self.condition(), "failing" | "connecting")
    }

    /// Returns the state for a sentence that begins with the name: "not connected" or "failing".
    pub fn down_text(&self) -> &'static str {
        if self.is_mqtt() || self.condition() == "connecting" {
            "not connected"
        } else {
            "failing"
        }
    }

    /// Returns the number of messages that were dropped in either direction, including those of the full queue.
    pub fn dropped(&self) -> u64 {
        let status = &self.stats.status;
        status.outgoing.dropped + status.incoming.dropped + self.queue_dropped
    }

    /// Returns the use of the queue, such as "73 of 500".
    pub fn queue_text(&self) -> String {
        let limit = format_thousands(self.queue_limit as u64);
        match self.queued.checked_sub(self.queue_limit) {
            None | Some(0) => format!("{} of {limit}", format_thousands(self.queued as u64)),
            Some(more) => format!("{limit} of {limit}, and {more} in flight"),
        }
    }

    /// Describes in whole sentences what happens to new messages while the remote system is down or its queue is full.
    pub fn effect_text(&self) -> String {
        let queue = self.queue_text();
        if self.is_queue_full {
            let keys = self.limit_keys();
            format!("Its queue is full ({queue}), so new messages are dropped ({keys}).")
        } else if !self.is_mqtt() {
            format!("QoS 1 and 2 are queued: {queue}. QoS 0 is kept in memory while there is room.")
        } else {
            format!("QoS 1 and 2 are queued: {queue}. QoS 0 is dropped.")
        }
    }
}
