//! Commands of operators for a queue or stream, and their results.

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
    /// Deletes the messages and dead letters of a tenant. Needs cluster version 5.
    DeleteTenant(String),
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
    #[error("the node with the messages is down or still starting, or its disk is full or stalled")]
    Unavailable,
    #[error(
        "the node that stores this queue or stream still declares it: remove it from the configuration of all nodes first"
    )]
    Declared,
    #[error("only queues support this command, not streams")]
    NoQueue,
    #[error(
        "the queue became full after {0} messages: wait for the workers or raise `max_bytes`, and repeat the command"
    )]
    Full(u64),
    #[error("the messages cannot be read or written: check the disk")]
    Disk,
}

/// State of a queue or stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedStatus {
    pub id: FeedId,
    /// Whether the node with the messages has a definition of the feed. If not, the messages are only kept until it has one.
    pub is_declared: bool,
    /// Stored messages, including those that consumers have.
    pub messages: u64,
    pub bytes: u64,
    /// Time at which the oldest message was accepted, in milliseconds since 1970.
    pub oldest_ms: Option<u64>,
    /// Whether `when_full` applies to new messages of a queue.
    pub is_full: bool,
    /// Whether idle consumers get no messages, because too many older ones wait for their key, a retry or another consumer.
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
    /// Returns the state of a feed without messages, consumers and definition.
    pub fn empty(id: FeedId) -> Self {
        FeedStatus {
            id,
            is_declared: false,
            messages: 0,
            bytes: 0,
            oldest_ms: None,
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
    /// The message as it was published, without its expiry.
    pub message: Message,
    /// Cause of the last failure.
    pub reason: String,
    /// Client ID of the last consumer.
    pub consumer: String,
    pub deliveries: u32,
    /// Time of the last failure, in milliseconds since 1970.
    pub failed_ms: u64,
}
