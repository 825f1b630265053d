//! Limits that prevent messages from being retained.

use dunlin_metrics::{Counter, Incident, WorkerCounters};

/// Limit that prevents a message from being retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetainedLimit {
    /// The maximum number of retained messages is reached.
    Messages,
    /// The maximum total size of retained messages is reached.
    Bytes,
    /// Memory is short. A message is retained only if it replaces one, and near the limit only one of a similar size.
    Memory,
    /// There is no room for more marks of cleared topics.
    Tombstones,
    /// The marks of the tenant's cleared topics are as large as its quota.
    TenantTombstones,
}

/// Growth of the retained messages that the memory of the process allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemoryRoom {
    NewTopics,
    /// Messages may replace smaller ones.
    KnownTopics,
    /// Messages may only replace ones of a similar size.
    None,
}

impl RetainedLimit {
    /// Returns a description of the reached limit, for logs.
    pub fn as_str(self) -> &'static str {
        match self {
            RetainedLimit::Messages => "limits.retained_messages is reached",
            RetainedLimit::Bytes => "limits.retained_bytes is reached",
            RetainedLimit::Memory => {
                "memory is short (limits.memory): no retained messages on new topics, or much larger than before"
            }
            RetainedLimit::Tombstones => {
                "too many retained topics were cleared recently (limits.retained_messages, limits.retained_bytes): \
                 they count until all nodes have been up for two minutes"
            }
            RetainedLimit::TenantTombstones => {
                "the tenant has cleared too many retained topics recently (max_stored_bytes): they count until all \
                 nodes have been up for two minutes"
            }
        }
    }
}

/// Reports a message that was delivered but not retained, because a limit for retained messages is reached.
#[cold]
pub(crate) fn report_not_retained(topic: &str, limit: RetainedLimit, counters: &WorkerCounters) {
    counters.add(Counter::RetainedRefused, 1);
    counters
        .incidents()
        .record("", "not retained", || Incident {
            event: "message not retained",
            topic: Some(topic.into()),
            cause: limit.as_str().into(),
            ..Incident::default()
        });
}
