//! Reports of messages that are dropped because a limit is reached. Repetitions are logged only as a count.

use std::hash::Hash;
use std::num::NonZeroU32;

use dunlin_metrics::{Counter, Incident, WorkerCounters};

use crate::sessions::session::Session;

/// Reports a message that was dropped because a session's queue is full or memory is short.
pub fn report(session: &Session, topic: &str, is_short_of_memory: bool, counters: &WorkerCounters) {
    let client_id = &*session.client_id;
    let cause = || {
        let (messages, bytes) = session.queue_usage();
        let reason = if session.is_connected() {
            "the client reads too slowly"
        } else {
            "the client is offline"
        };
        format!(
            "{messages} messages with {bytes} bytes are queued (limits.queued_messages, \
             limits.queued_bytes): {reason}"
        )
    };
    let cause = (!is_short_of_memory).then_some(cause);
    record(client_id, Some(client_id), topic, counters, cause);
}

/// Reports a message that was dropped because no member of a shared subscription accepts it, usually because their
/// queues are full. `group` is the number of the shared subscription.
#[cold]
pub fn report_group(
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
    record(group, None, topic, counters, cause);
}

/// Reports a message that was dropped after all nodes with members of a shared subscription have declined it.
#[cold]
pub fn report_unaccepted(topic: &str, counters: &WorkerCounters) {
    let cause = || {
        "no member of a shared subscription on any node accepts the message, usually because their queues are full \
         (limits.queued_messages, limits.queued_bytes)"
            .into()
    };
    record("", None, topic, counters, Some(cause));
}

/// Reports a message that was not queued for a session because memory is short. Only the first such session is logged,
/// because there may be very many.
#[cold]
pub fn report_over_memory(session: &Session, topic: &str, counters: &WorkerCounters) {
    counters.add(Counter::DroppedMemory, 1);
    counters.incidents().record("", "over memory", || Incident {
        event: "message dropped",
        client_id: Some(session.client_id.to_string()),
        topic: Some(topic.into()),
        cause: "limits.memory is exceeded, so other clients may lose messages too".into(),
        ..Incident::default()
    });
}

/// Records a dropped message. `cause` is `None` if memory is short.
fn record(
    source: impl Hash,
    client_id: Option<&str>,
    topic: &str,
    counters: &WorkerCounters,
    cause: Option<impl FnOnce() -> String>,
) {
    counters.add(Counter::DroppedQueueFull, 1);
    counters.incidents().record(source, "dropped", || Incident {
        event: "message dropped",
        client_id: client_id.map(Into::into),
        topic: Some(topic.into()),
        cause: cause.map_or_else(
            || "the process is over limits.memory".into(),
            |cause| cause(),
        ),
        ..Incident::default()
    });
}
