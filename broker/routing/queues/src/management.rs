//! Commands of operators for a queue or stream, and their results.

use std::collections::BTreeMap;

use dunlin_session::Message;
use serde::{Deserialize, Serialize};

use crate::definition::FeedId;

/// Command for the host of a feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    Status,
    Purge,
    /// Deletes a feed that is no longer declared.
    Delete,
    ListDeadLetters {
        from: u64,
        limit: usize,
    },
    RetryDeadLetters(Selection),
    DeleteDeadLetters(Selection),
    /// Deletes the messages and dead letters of a tenant.
    DeleteTenant(String),
}

impl Command {
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self, Command::Status | Command::ListDeadLetters { .. })
    }
}

/// Dead letters to which a command applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Selection {
    All,
    /// The dead letters with these values of [`DeadLetter::id`].
    Ids(Vec<String>),
    /// The dead letters of a tenant.
    Tenant(String),
}

/// Result of a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    Status(Box<FeedStatus>),
    /// Number of affected messages.
    Count(u64),
    Failed(ManageError),
}

/// Reason why a command has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ManageError {
    #[error("no queue or stream has this name")]
    NotFound,
    #[error(
        "the node that stores this queue or stream does not respond, or the messages are moving to another node: try \
         again; if this repeats, check that the node is running and ready and that its disk is neither full nor stalled"
    )]
    Unavailable,
    #[error(
        "cannot delete this queue or stream, because it is still in the configuration of the node that stores it: \
         remove it from the configuration of all nodes first"
    )]
    Declared,
    /// The feed is a stream, or the dead letters belong to a remote system whose session has ended.
    #[error("only queues support this command, not streams")]
    NoQueue,
    #[error(
        "the queue became full after {0} dead letters were moved back into it: wait until its consumers have made \
         room or raise `max_bytes`, then repeat the command to move the remaining dead letters"
    )]
    Full(u64),
    #[error("the messages cannot be read or written: check the disk")]
    Disk,
}

/// State of a queue or stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedStatus {
    pub id: FeedId,
    /// Whether the queue or stream is declared on the node that stores its messages. If not, the messages stay stored,
    /// but aren't delivered until it is declared again.
    pub is_declared: bool,
    /// Stored messages, including those that consumers have.
    pub messages: u64,
    pub bytes: u64,
    /// Time at which the oldest message was accepted, in milliseconds since 1970.
    pub oldest_ms: Option<u64>,
    /// Time since which a message of a queue waits for a consumer, in milliseconds since 1970. Unlike `oldest_ms`, it
    /// leaves out retry delays and the time that consumers may take. Other nodes don't get it.
    #[serde(skip)]
    pub waiting_since_ms: Option<u64>,
    /// Whether the queue is full at the moment, so that new messages are handled according to its `when_full` setting.
    pub is_full: bool,
    /// Whether idle consumers get no messages because the queue's memory is filled with older messages that can't be
    /// delivered yet. Such messages wait for an earlier message with the same ordering key, for a retry, or for another
    /// consumer.
    pub is_blocked: bool,
    /// Messages that wait for a retry.
    pub retrying: u64,
    pub dead_letters: u64,
    /// Offset of the oldest message of a stream.
    pub first_offset: u64,
    /// Offset that follows the newest message of a stream.
    pub next_offset: u64,
    pub consumers: Vec<ConsumerStatus>,
    pub totals: Totals,
}

impl FeedStatus {
    /// Returns the status of an undeclared, empty queue or stream without consumers. All counters are 0.
    pub fn empty(id: FeedId) -> Self {
        FeedStatus {
            id,
            is_declared: false,
            messages: 0,
            bytes: 0,
            oldest_ms: None,
            waiting_since_ms: None,
            is_full: false,
            is_blocked: false,
            retrying: 0,
            dead_letters: 0,
            first_offset: 0,
            next_offset: 0,
            consumers: Vec::new(),
            totals: Totals::default(),
        }
    }

    /// Adds up the states of two partitions of a feed. The result has no offsets.
    #[must_use]
    pub fn merge(mut self, other: FeedStatus) -> Self {
        let mut consumers = BTreeMap::<_, ConsumerStatus>::new();
        for consumer in self.consumers.drain(..).chain(other.consumers) {
            let add = |sum: &mut ConsumerStatus| {
                sum.inflight += consumer.inflight;
                sum.overdue += consumer.overdue;
                sum.lag += consumer.lag;
            };
            let key = (consumer.client_id.clone(), consumer.filter.clone());
            consumers.entry(key).and_modify(add).or_insert(consumer);
        }
        FeedStatus {
            is_declared: self.is_declared || other.is_declared,
            messages: self.messages + other.messages,
            bytes: self.bytes + other.bytes,
            oldest_ms: self.oldest_ms.into_iter().chain(other.oldest_ms).min(),
            waiting_since_ms: self
                .waiting_since_ms
                .into_iter()
                .chain(other.waiting_since_ms)
                .min(),
            is_full: self.is_full || other.is_full,
            is_blocked: self.is_blocked || other.is_blocked,
            retrying: self.retrying + other.retrying,
            dead_letters: self.dead_letters + other.dead_letters,
            consumers: consumers.into_values().collect(),
            totals: Totals {
                delivered: self.totals.delivered + other.totals.delivered,
                acknowledged: self.totals.acknowledged + other.totals.acknowledged,
                retried: self.totals.retried + other.totals.retried,
                dead_lettered: self.totals.dead_lettered + other.totals.dead_lettered,
                expired: self.totals.expired + other.totals.expired,
                dropped: self.totals.dropped + other.totals.dropped,
                skipped: self.totals.skipped + other.totals.skipped,
            },
            ..FeedStatus::empty(self.id.whole())
        }
    }
}

/// State of a consumer of a queue or a reader of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerStatus {
    pub client_id: String,
    pub filter: Option<String>,
    /// Messages of a queue that the consumer still has time to acknowledge.
    pub inflight: u64,
    /// Messages of a queue that the consumer has not acknowledged within `ack_timeout`.
    pub overdue: u64,
    /// Number of messages in the stream that this reader is behind.
    pub lag: u64,
}

/// Numbers of events since the feed was opened on its current node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Messages passed to consumers, including retries.
    pub delivered: u64,
    pub acknowledged: u64,
    /// Failed deliveries after which the message was tried again.
    pub retried: u64,
    pub dead_lettered: u64,
    /// Messages of a queue that were dropped because of `max_age` or their Message Expiry Interval.
    pub expired: u64,
    /// Messages and dead letters that were dropped because there was no room.
    pub dropped: u64,
    /// Messages of a stream that were deleted or damaged before a reader got to them.
    pub skipped: u64,
}

/// Message that no consumer has processed.
#[derive(Clone, Debug)]
pub struct DeadLetter {
    /// ID of the message: 32 hexadecimal digits.
    pub id: String,
    /// Position in the list of dead letters. To get the next page, list from the last position plus one.
    pub position: u64,
    /// Index of the partition, if there are several.
    pub partition: Option<u16>,
    /// The message as it was published, without its expiry.
    pub message: Message,
    /// Cause of the last failure.
    pub reason: String,
    /// Client ID of the last consumer.
    pub consumer: String,
    pub deliveries: u32,
    /// Time of the last failure, in milliseconds since 1970.
    pub failed_ms: u64,
    /// Whether a bridge or connector has received the message from its remote system. It can't be retried.
    pub is_incoming: bool,
}
