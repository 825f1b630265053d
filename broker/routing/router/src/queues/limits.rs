//! Limits of one queue, and what happens when they are reached.

use dunlin_codec::Qos;
use dunlin_journal::Amount;
use strum::IntoStaticStr;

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
    /// Whether a bridge, webhook or connector gets QoS 0 messages with the QoS of its subscription, so that they wait
    /// in its queue like messages above QoS 0.
    pub upgrades_qos_0: bool,
    pub when_full: WhenFull,
    /// Flags that say which of `messages` and `bytes` don't limit the whole queue if it can keep a backlog on disk. The
    /// disk budget limits such a queue instead.
    pub lifted: LimitsWaivedWithDiskBacklog,
    /// Maximum bytes of the queue's backlog on disk. The router lowers it from `usize::MAX` while the disk budget is
    /// used up. With 0, even an empty queue is full.
    pub backlog_bytes: usize,
}

/// Behaviour of a queue that has no room for a message whose publisher doesn't wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum WhenFull {
    /// The queue doesn't get the new message.
    DropNew,
    /// The oldest messages make room for the new one.
    DropOldest,
    /// The publisher gets an error, and no subscriber gets the message. If the publisher can't be told, for example
    /// because the message comes from another node, the queue accepts the message beyond its size limits instead.
    #[default]
    Refuse,
    /// The client is disconnected, so that it knows that it misses messages. Only for clean sessions, which end then.
    Disconnect,
}

impl WhenFull {
    /// Returns the value of `when_full` in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Returns whether no message above QoS 0 may be missing from the queue while its session continues.
    pub(crate) fn allows_no_gaps(self) -> bool {
        matches!(self, WhenFull::Refuse | WhenFull::Disconnect)
    }

    /// Returns the behaviour for a delivery with this QoS. A subscriber that has asked for QoS 0 accepts losses, so it
    /// neither stops publishers nor is disconnected.
    pub(crate) fn for_delivery(self, qos: Qos) -> WhenFull {
        if qos == Qos::AtMostOnce && self.allows_no_gaps() {
            WhenFull::DropNew
        } else {
            self
        }
    }
}

/// Flags for the limits that exist only to bound memory, and are therefore lifted for a queue that can have a backlog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitsWaivedWithDiskBacklog {
    /// Whether the number of messages is unlimited.
    pub messages: bool,
    /// Whether [`QueueLimits::bytes`] applies only to the messages in memory.
    pub bytes: bool,
}

/// Number and size of the messages in a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueUsage {
    pub total: Amount,
    /// Part of `total` that only the store has.
    pub backlog: Amount,
}

impl QueueLimits {
    /// Limits that accept every message.
    pub const UNLIMITED: QueueLimits = QueueLimits {
        messages: usize::MAX,
        bytes: usize::MAX,
        keep_qos_0: true,
        upgrades_qos_0: false,
        when_full: WhenFull::Refuse,
        lifted: LimitsWaivedWithDiskBacklog {
            messages: false,
            bytes: false,
        },
        backlog_bytes: usize::MAX,
    };

    /// Default limits for declared queues and streams: no maximum number of messages or bytes, so only the disk budget
    /// applies.
    pub const FEED: QueueLimits = QueueLimits {
        upgrades_qos_0: true,
        ..QueueLimits::UNLIMITED
    };

    /// Returns the maximum size of a whole queue, which is `usize::MAX` if only the disk budget limits it.
    pub fn total_bytes(&self) -> usize {
        if self.lifted.bytes {
            usize::MAX
        } else {
            self.bytes
        }
    }

    /// Returns whether a queue with this usage is shown to operators as full.
    pub fn are_reached(&self, usage: QueueUsage) -> bool {
        let Amount { messages, bytes } = usage.total;
        let limit = match usage.backlog.messages {
            0 => self.bytes,
            _ => self.total_bytes(),
        };
        // A queue refuses a message that would exceed the limit, so a full queue is slightly below the limit. The size
        // of the next message is estimated as the average, but capped, because a few very large messages say little
        // about it.
        let next_bytes = (bytes / messages.max(1)).min(limit / 5).max(1);
        messages >= self.messages
            || bytes.saturating_add(next_bytes) > limit
            || self.is_backlog_full(usage.backlog)
    }

    /// Returns whether the disk budget has no room for more messages in this backlog.
    #[inline]
    pub fn is_backlog_full(&self, backlog: Amount) -> bool {
        (backlog.messages > 0 || self.backlog_bytes == 0) && backlog.bytes >= self.backlog_bytes
    }

    /// Returns the limits for a message that can go into the backlog.
    #[inline]
    pub(crate) fn with_backlog(&self) -> QueueLimits {
        QueueLimits {
            bytes: self.total_bytes(),
            ..*self
        }
    }

    /// Returns whether the queue doesn't take a delivery with this QoS, because its client is offline.
    #[inline(always)]
    pub(crate) fn skips(&self, qos: Qos, is_connected: bool) -> bool {
        qos == Qos::AtMostOnce && !is_connected && !self.keep_qos_0
    }
}

impl Default for QueueLimits {
    fn default() -> Self {
        QueueLimits {
            messages: 10_000,
            bytes: 8 << 20,
            keep_qos_0: false,
            ..QueueLimits::UNLIMITED
        }
    }
}

/// Converts a size on disk for comparisons with [`QueueLimits`]. A size that a 32-bit system can't represent becomes
/// `usize::MAX - 1`, which reaches every limit except `usize::MAX` (unlimited).
#[inline]
pub(crate) fn clamp_bytes(bytes: u64) -> usize {
    bytes.min(usize::MAX as u64 - 1) as usize
}
