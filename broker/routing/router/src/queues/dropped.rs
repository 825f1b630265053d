//! Reports of messages that are dropped because a limit is reached. Repetitions are logged only as a count.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::num::NonZeroU32;
use std::sync::Arc;

use dunlin_metrics::{Counter, Incident, IncidentLog, IncidentRecord, Recipient, WorkerCounters};
use parking_lot::Mutex;

use crate::admission::Shortage;
use crate::sessions::session::{BRIDGE_CLIENT_ID_PREFIX, QueueOwner, Session};

/// Event of the incident that a full queue refuses messages.
pub const REFUSAL_EVENT: &str = "queue refuses messages";
/// Event of the incident that the client of a clean session was disconnected instead of missing messages.
pub const DISCONNECT_EVENT: &str = "slow subscriber disconnected";

/// Number of messages that each bridge, webhook, connector, declared queue and stream has dropped. Sessions have no
/// such counter, to keep them small.
#[derive(Default)]
pub struct DropCountsByClientId {
    // Bounded by the number of names in the configuration. No other lock is taken while it is held.
    counts: Mutex<BTreeMap<Arc<str>, u64>>,
}

impl DropCountsByClientId {
    /// Counts dropped messages if the session belongs to a bridge, webhook, declared queue or stream.
    pub fn add(&self, session: &Session, messages: u64) {
        if !matches!(session.owner(), QueueOwner::Client | QueueOwner::Node) {
            let mut counts = self.counts.lock();
            *counts.entry(session.client_id.clone()).or_default() += messages;
        }
    }

    /// Returns the number of messages dropped for the bridge, webhook, connector, declared queue or stream with this
    /// client ID.
    pub fn get(&self, client_id: &str) -> u64 {
        self.counts.lock().get(client_id).copied().unwrap_or(0)
    }
}

/// Reports a message that has expired in a session's queue. `topic` is `None` if it is unknown.
#[cold]
pub fn report_expired(session: &Session, topic: Option<&str>, counters: &WorkerCounters) {
    counters.add(Counter::DroppedExpired, 1);
    let client_id = &*session.client_id;
    let incidents = counters.incidents();
    incidents.record_unlogged(Recipient(client_id), "expired", || Incident {
        event: "message expired",
        client_id: Some(client_id.into()),
        topic: topic.map(Into::into),
        cause: "its Message Expiry Interval passed before the client could receive it".into(),
        ..Incident::default()
    });
}

/// Reports a message that was removed from a session's queue or didn't fit into it. `topic` is `None` if it is unknown.
pub fn report(
    session: &Session,
    topic: Option<&str>,
    shortage: Shortage,
    counters: &WorkerCounters,
) {
    let client_id = &*session.client_id;
    let cause = || {
        let (messages, bytes) = session.queue_usage();
        let reason = if client_id.starts_with(BRIDGE_CLIENT_ID_PREFIX) {
            "the destination of the bridge or webhook is unreachable or too slow; connectors have their own \
             queued_messages and queued_bytes"
        } else if session.owner().is_feed() {
            "the queue or stream is full"
        } else if session.is_connected() {
            "the client reads too slowly"
        } else {
            "the client is offline"
        };
        let keys = match shortage {
            Shortage::DiskBudget => "limits.disk",
            Shortage::Tenant => "max_stored_bytes",
            Shortage::DiskSpace => return "the disk is full (limits.disk_reserve), so messages with QoS 0 are not stored".into(),
            Shortage::DiskSpeed => return "the disk is too slow to store all messages with QoS 0: publish with QoS 1, which waits for the disk".into(),
            _ if session.owner().is_feed() => "max_bytes, limits.disk",
            _ => "limits.queued_messages, limits.queued_bytes",
        };
        format!("{messages} messages with {bytes} bytes are queued ({keys}): {reason}")
    };
    let cause = (shortage != Shortage::Memory).then_some(cause);
    let is_for_disk_budget = shortage == Shortage::DiskBudget;
    record_dropped_message(
        client_id,
        Some(client_id),
        topic,
        counters,
        cause,
        is_for_disk_budget,
    );
}

/// Reports a message that was dropped because no member of a shared subscription accepts it, usually because their
/// queues are full. `group` is the number of the shared subscription.
#[cold]
pub fn report_shared_subscription_drop(
    group: NonZeroU32,
    topic: &str,
    is_short_of_memory: bool,
    counters: &WorkerCounters,
) {
    let cause = || {
        "the queues of all members of a shared subscription are full (limits.queued_messages, \
         limits.queued_bytes)"
            .into()
    };
    let cause = (!is_short_of_memory).then_some(cause);
    record_dropped_message(group, None, Some(topic), counters, cause, false);
}

/// Reports a message that was dropped after all nodes with members of a shared subscription have declined it.
#[cold]
pub fn report_unaccepted(topic: &str, counters: &WorkerCounters) {
    let cause = || {
        "no member of a shared subscription on any node accepts the message, usually because their queues are full \
         (limits.queued_messages, limits.queued_bytes)"
            .into()
    };
    record_dropped_message("", None, Some(topic), counters, Some(cause), false);
}

/// Reports a message that was not queued for a session because memory is short. Only the first such session is logged,
/// because there may be very many.
#[cold]
pub fn report_over_memory(session: &Session, topic: &str, counters: &WorkerCounters) {
    counters.add(Counter::DroppedMemory, 1);
    counters
        .incidents()
        .record(Recipient(""), "over memory", || Incident {
            event: "message dropped",
            client_id: Some(session.client_id.to_string()),
            topic: Some(topic.into()),
            cause: "limits.memory is exceeded, so other clients may lose messages too".into(),
            ..Incident::default()
        });
}

/// Returns the incident record for the messages that were dropped from a client's queue, as reported by [`report`].
pub fn find(client_id: &str, incidents: &IncidentLog) -> Option<IncidentRecord> {
    incidents.find(Recipient(client_id), "dropped")
}

/// Records a dropped message. `cause` is `None` if memory is short.
fn record_dropped_message(
    source: impl Hash,
    client_id: Option<&str>,
    topic: Option<&str>,
    counters: &WorkerCounters,
    cause: Option<impl FnOnce() -> String>,
    is_for_disk_budget: bool,
) {
    counters.add(Counter::DroppedQueueFull, 1);
    counters
        .incidents()
        .record(Recipient(source), "dropped", || Incident {
            event: "message dropped",
            client_id: client_id.map(Into::into),
            topic: topic.map(Into::into),
            cause: cause.map_or_else(
                || "the process is over limits.memory".into(),
                |cause| cause(),
            ),
            is_for_disk_budget,
            ..Incident::default()
        });
}
