//! Configuration of the router, and its limits.

use std::time::Duration;

/// Limits of one session's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLimits {
    /// Maximum number of queued messages, not counting inflight ones.
    pub messages: usize,
    /// Maximum bytes of the queued messages. A message that is queued for several sessions counts in full for each. An
    /// empty queue accepts a single larger message.
    pub bytes: usize,
    /// Whether QoS 0 messages are queued for offline sessions.
    pub keep_qos_0: bool,
}

impl QueueLimits {
    /// Returns whether a queue with this content counts as full for operators.
    pub fn are_reached(&self, messages: usize, bytes: usize) -> bool {
        // A queue refuses a message that would exceed the limit, so it stops below it. A few very large messages say
        // little about the size of the next one.
        let next_bytes = (bytes / messages.max(1)).min(self.bytes / 5).max(1);
        messages >= self.messages || bytes.saturating_add(next_bytes) > self.bytes
    }
}

/// Limits for the number and the total size of retained messages. They apply only to messages from clients of this
/// node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetainedLimits {
    /// Maximum number of retained messages.
    pub messages: usize,
    /// Maximum bytes of retained messages in memory.
    pub bytes: usize,
}

/// Configuration of a [`Router`](crate::Router).
#[derive(Clone, Debug)]
pub struct Settings {
    /// Number of threads that own connections.
    pub workers: u16,
    /// Limits of each session's queue.
    pub queue: QueueLimits,
    /// Time without progress of a connected client after which its full queue drops messages above QoS 0. Until then,
    /// their publishers wait.
    pub back_pressure_timeout: Duration,
    /// Maximum bytes of the messages that this node queues for all sessions on one other cluster node. If `queue.bytes`
    /// is greater, it applies instead.
    pub node_queue_bytes: usize,
    /// Limits for the number and the total size of retained messages.
    pub retained: RetainedLimits,
    /// Whether messages are delivered with the QoS of the subscription, even if they were published with a lower one.
    pub upgrade_qos: bool,
    /// Maximum number of subscriptions per session.
    pub maximum_subscriptions: usize,
    /// Maximum number of sessions, connected or offline.
    pub maximum_sessions: usize,
    /// Maximum bytes of the client IDs, topic filters and wills of all sessions.
    pub session_bytes: usize,
    /// Number of matching subscriptions above which a message is queued in slices, so that other clients don't wait.
    /// Below it, subscribers get several messages with one write.
    pub large_fan_out: usize,
    /// First serial number in the IDs of messages. It must be random, so that no two processes create the same ID.
    pub first_serial: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            workers: 1,
            queue: QueueLimits {
                messages: 10_000,
                bytes: 8 * 1024 * 1024,
                keep_qos_0: false,
            },
            back_pressure_timeout: Duration::from_secs(3),
            node_queue_bytes: 128 * 1024 * 1024,
            retained: RetainedLimits {
                messages: 1_000_000,
                bytes: 128 * 1024 * 1024,
            },
            upgrade_qos: false,
            maximum_subscriptions: 10_000,
            maximum_sessions: 1_000_000,
            session_bytes: 128 * 1024 * 1024,
            large_fan_out: 8192,
            first_serial: 0,
        }
    }
}
