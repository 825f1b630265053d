//! Configuration of the router, and its limits.

use std::time::Duration;

use crate::credit::CreditWindows;
use crate::queues::expiry::MessageExpiry;
use crate::queues::limits::{QueueLimits, WhenFull};
use crate::subscriptions::strategy::ShareStrategy;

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
    /// Behaviour of the full queue of a client's clean session, instead of `queue.when_full`.
    pub clean_when_full: WhenFull,
    /// Time without progress of a connected client after which the [`WhenFull`] of its full queue applies to messages
    /// above QoS 0. Until then, their publishers wait.
    pub back_pressure_timeout: Duration,
    /// Maximum bytes of the messages that this node queues in memory for all sessions on one other cluster node. If
    /// `queue.bytes` is greater, it applies instead.
    pub node_queue_bytes: usize,
    /// Behaviour of a full queue for another node.
    pub node_when_full: WhenFull,
    /// Bytes on their way to other nodes from which publishers wait.
    pub windows: CreditWindows,
    /// Memory for the messages of all declared queues. The readers of streams get the same amount.
    pub feed_bytes: usize,
    pub message_expiry: MessageExpiry,
    /// Limits for the number and the total size of retained messages.
    pub retained: RetainedLimits,
    /// Whether messages are delivered with the QoS of the subscription, even if they were published with a lower one.
    pub upgrade_qos: bool,
    /// Choice of the member of a shared subscription that gets a message.
    pub share_strategy: ShareStrategy,
    /// Maximum number of subscriptions per session.
    pub maximum_subscriptions: usize,
    /// Maximum number of sessions, connected or offline.
    pub maximum_sessions: usize,
    /// Maximum bytes of the client IDs, topic filters and wills of all sessions.
    pub session_bytes: usize,
    /// Number of matching subscriptions above which a message is queued in slices (batches of recipients), so that
    /// other clients don't wait. Up to this number, a message is queued at once, which lets subscribers get several
    /// messages with one socket write.
    pub large_fan_out: usize,
    /// First serial number in the IDs of messages. It must be random, so that no two processes create the same ID.
    pub first_serial: u64,
    /// Whether files are read on the calling thread, which keeps a simulation reproducible.
    pub reads_inline: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            workers: 1,
            queue: QueueLimits::default(),
            clean_when_full: WhenFull::Disconnect,
            back_pressure_timeout: Duration::from_secs(3),
            node_queue_bytes: 128 * 1024 * 1024,
            node_when_full: WhenFull::Refuse,
            windows: CreditWindows::default(),
            feed_bytes: 64 * 1024 * 1024,
            message_expiry: MessageExpiry::default(),
            retained: RetainedLimits {
                messages: 1_000_000,
                bytes: 128 * 1024 * 1024,
            },
            upgrade_qos: false,
            share_strategy: ShareStrategy::default(),
            maximum_subscriptions: 10_000,
            maximum_sessions: 1_000_000,
            session_bytes: 128 * 1024 * 1024,
            large_fan_out: 8192,
            first_serial: 0,
            reads_inline: false,
        }
    }
}
