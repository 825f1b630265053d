//! Declared queues and streams, their messages and dead letters.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::clients::Purged;
use crate::error::ErrorCode;
use crate::messages::{Payload, UserProperty};
use crate::operation::{Audit, Operation, Role};
use crate::parameter::{AFTER, FILTER, LIMIT, Parameter, ParameterType};

pub const QUEUES: Operation<(), Queues> =
    Operation::get("list_queues", "queues", "Declared queues with their state")
        .open_to_tenants()
        .on_all_stores();

pub const SHOW_QUEUE: Operation<(), Queue> =
    Operation::get("get_queue", "queues/{name}", "One queue and its workers")
        .open_to_tenants()
        .on_all_stores();

pub const STREAMS: Operation<(), Streams> =
    Operation::get("list_streams", "streams", "Streams with their state")
        .open_to_tenants()
        .parameters(&[TOPIC])
        .on_all_stores();

pub const SHOW_STREAM: Operation<(), Stream> =
    Operation::get("get_stream", "streams/{name}", "One stream and its readers")
        .open_to_tenants()
        .on_all_stores();

pub const DECLARE_QUEUE: Operation<QueueDefinition, Declared> = Operation::put(
    "declare_queue",
    "queues/{name}",
    "Declare a queue for the whole cluster, or replace all its settings",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[REPLACE, CONFIRM])
.or_question::<Unconfirmed>();

pub const DECLARE_STREAM: Operation<StreamDefinition, Declared> = Operation::put(
    "declare_stream",
    "streams/{name}",
    "Declare a stream for the whole cluster, or replace all its settings",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[REPLACE, CONFIRM])
.or_question::<Unconfirmed>();

pub const PATCH_QUEUE: Operation<Patch<QueueDefinition>, Declared> = Operation::patch(
    "update_queue",
    "queues/{name}",
    "Change some settings of a queue, and keep the others",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[CONFIRM])
.or_question::<Unconfirmed>();

pub const PATCH_STREAM: Operation<Patch<StreamDefinition>, Declared> = Operation::patch(
    "update_stream",
    "streams/{name}",
    "Change some settings of a stream, and keep the others",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[CONFIRM])
.or_question::<Unconfirmed>();

pub const PURGE_QUEUE: Operation<(), Purged> = Operation::post(
    "purge_queue",
    "queues/{name}/purge",
    "Delete the messages of a queue that no worker has",
)
.open_to_tenants();

pub const DELETE_QUEUE: Operation<(), Deleted> = Operation::delete(
    "delete_queue",
    "queues/{name}",
    "Delete a queue with its messages and dead letters",
)
.role(Role::Admin)
.open_to_tenants();

pub const DELETE_STREAM: Operation<(), Deleted> = Operation::delete(
    "delete_stream",
    "streams/{name}",
    "Delete a stream with its messages",
)
.role(Role::Admin)
.open_to_tenants();

pub const DEAD_LETTERS: Operation<(), DeadLetters> = Operation::get(
    "list_dead_letters",
    "queues/{name}/dead-letters",
    "Dead letters of a queue",
)
.open_to_tenants()
.parameters(&[LIMIT, AFTER_POSITION, SKIP_LETTERS])
.audit(Audit::Export);

pub const RETRY: Operation<DeadLetterSelection, Retried> = Operation::post(
    "retry_dead_letters",
    "queues/{name}/dead-letters/retry",
    "Move dead letters to the end of their queue",
)
.open_to_tenants()
.audit_request_fields(&["all", "ids"]);

pub const DISCARD: Operation<DeadLetterSelection, Deleted> = Operation::post(
    "delete_dead_letters",
    "queues/{name}/dead-letters/delete",
    "Delete dead letters",
)
.open_to_tenants()
.audit_request_fields(&["all", "ids"]);

pub const MESSAGES: Operation<(), StreamMessages> = Operation::get(
    "list_stream_messages",
    "streams/{name}/messages",
    "Stored messages of a stream, oldest first",
)
.open_to_tenants()
.parameters(MESSAGE_PARAMETERS)
.or_json_lines::<StreamMessage>()
.audit(Audit::Export);

/// Query parameter that guards a change of a queue or stream that can delete stored messages. With the value `ask`,
/// such a change fails and returns a confirmation code. Repeating the request with that code as the value applies it.
pub const CONFIRM: Parameter = Parameter::text(
    "confirm",
    "With `ask`, fail with 428 if the change can delete stored messages; then repeat it with `confirm` of that response",
);
pub const REPLACE: Parameter = Parameter::flag(
    "replace",
    "With false, fail with 409 if the name has a definition with other settings",
);
const TOPIC: Parameter = Parameter::new(
    "topic",
    ParameterType::Filter,
    "Only streams with a topic filter that covers this topic or filter",
);
/// Parameter with the position at which a page begins.
pub(crate) const AFTER_POSITION: Parameter = Parameter {
    kind: ParameterType::Number,
    ..AFTER
};
pub const SKIP_LETTERS: Parameter = Parameter::number(
    "skip",
    "Number of dead letters that precede the page at least. Retrying or deleting one can renumber all others, and `after` alone then leads to the first",
);
const MESSAGE_PARAMETERS: &[Parameter] = &[
    FILTER,
    Parameter::new(
        "start",
        ParameterType::StreamPosition(true),
        "First message: `earliest` (default), `last` for the last one of each topic, a time ago such as `1h`, `offset:N`, a date, an RFC 3339 time, or microseconds since 1970",
    ),
    Parameter::new(
        "end",
        ParameterType::StreamPosition(false),
        "Only messages before a time ago such as `30m`, `offset:N`, a date, an RFC 3339 time, or microseconds since 1970",
    ),
    Parameter {
        about: "Maximum number of messages; default 100 for a page, and all for JSON Lines",
        ..LIMIT
    },
    Parameter {
        kind: ParameterType::Offsets,
        ..AFTER
    },
    Parameter::new(
        "format",
        ParameterType::OneOf(&["json", "jsonl"]),
        "`jsonl` for JSON Lines: one message per line, with its whole payload. After a failure, the last line has only the field `error`",
    ),
    Parameter::flag(
        "summary",
        "End JSON Lines with a line that counts the `messages`, and the `expired` ones that are still stored but were left out. `expired` is null if a node of 0.5.0 has the stream",
    ),
];

/// Dead letters to which a request applies. Set either `ids` or `all`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend(
    "if" = { "required": ["all"], "properties": { "all": { "const": true } } },
    "then" = { "properties": { "ids": { "maxItems": 0 } } },
    "else" = { "required": ["ids"], "properties": { "ids": { "minItems": 1, "maxItems": 1000 } } }
))]
pub struct DeadLetterSelection {
    /// IDs of up to 1000 dead letters.
    pub ids: Vec<String>,
    /// Whether the request applies to all dead letters.
    pub all: bool,
}

/// Change to some settings of a queue or stream. Missing ones keep their values.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Patch<Settings> {
    #[serde(flatten)]
    pub settings: Settings,
    /// Topic filters to add.
    #[serde(default)]
    pub add_topics: Vec<String>,
    /// Topic filters to remove. Their stored messages stay.
    #[serde(default)]
    pub remove_topics: Vec<String>,
    /// Names of settings that get their defaults.
    #[serde(default)]
    pub unset: Vec<String>,
    /// Values that the caller has read from `definition`, or null for missing ones. The request fails with 409 if it would
    /// change a setting that has another value by now.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub expect: Map<String, Value>,
}

responses! {
    /// Settings of a queue, written as in `[[queues]]` of the configuration. Missing ones have their defaults.
    pub struct QueueDefinition {
        /// 1 to 64 topic filters of the messages that the queue stores.
        pub topics: Vec<String>,
    } optional {
        /// Age at which a waiting message is dropped, such as `12h`; default `unlimited`.
        pub max_age: Option<String>,
        /// Size at which the queue is full, such as `512 MiB`; default `unlimited`.
        pub max_bytes: Option<String>,
        /// Behaviour of the full queue: `refuse` (default), `drop_new` or `drop_oldest`.
        pub when_full: Option<String>,
        /// Messages with the same key are processed one after the other: `topic`, `level:N`, `client_id` or `property:NAME`.
        pub key: Option<String>,
        /// Time in which a worker must acknowledge a message; default `30s`.
        pub ack_timeout: Option<String>,
        /// Number of failed deliveries after which a message becomes a dead letter; default 5.
        pub max_deliveries: Option<u32>,
        /// Pause before the second delivery of a message, which doubles with each further one; default `1s`.
        pub retry_delay: Option<String>,
        /// Longest pause between two deliveries of a message; default `1m`.
        pub max_retry_delay: Option<String>,
        /// Maximum number of unacknowledged messages of one worker; default 64.
        pub max_inflight: Option<u16>,
        /// Number of partitions, up to 64; default 1. Can't be changed later.
        pub partitions: Option<u16>,
    }

    /// Settings of a stream, written as in `[[streams]]` of the configuration. Missing ones have their defaults.
    pub struct StreamDefinition {
        /// 1 to 64 topic filters of the messages that the stream keeps.
        pub topics: Vec<String>,
    } optional {
        /// Age at which a message is deleted, or `unlimited`; default `7d`.
        pub max_age: Option<String>,
        /// Size above which the oldest messages are deleted, or `unlimited` (default) to refuse messages at `limits.disk`.
        pub max_bytes: Option<String>,
        /// Number of partitions, up to 64; default 1. Can't be changed later.
        pub partitions: Option<u16>,
        /// Messages with the same key share a partition: `topic` (default) or `level:N`.
        pub key: Option<String>,
    }

    /// Fields that queues and streams have in common.
    pub struct Summary {
        /// Name, unique among the queues or among the streams.
        pub name: String,
        /// `running`; `undeclared` if the definition was removed but messages remain; or `unavailable`, with all counts
        /// 0, while no node can serve the messages. `degraded` while only some partitions are unavailable.
        pub state: String,
        /// Origin of the definition: `configuration`, or `managed` for the API; null without a definition.
        pub source: Option<String> => first_known,
        /// Node that has the messages, or the nodes of all partitions with commas between them; null while unavailable.
        pub node: Option<String>,
        /// Number of stored messages, including those that were delivered to workers but not yet acknowledged.
        pub messages: u64,
        /// Size of the stored messages.
        pub bytes: u64,
        /// Value of `max_bytes` as a number; null if unlimited.
        pub limit_bytes: Option<u64> => first_known,
        /// Time at which the oldest message was accepted, in milliseconds since 1970.
        pub oldest_at: Option<u64>,
        /// Number of messages passed to consumers, including retries. Like all totals, it counts from the last
        /// restart, failover or move of the queue, the stream or each partition.
        pub delivered: u64 => sum,
        /// Number of messages that were dropped because there was no room.
        pub dropped: u64 => sum,
    } optional {
        /// Partitions in the order of their indices, if there are several.
        pub partitions: Option<Vec<Partition>>,
        /// Share of `max_bytes` that each partition has, if there are several.
        pub partition_bytes: Option<u64> => first_known,
        /// Nodes that didn't reply, if any. Lists name them once for all entries instead.
        pub missing: Option<Vec<String>>,
    }

    /// Partition of a queue or stream.
    pub struct Partition {
        /// Index, starting at 0.
        pub index: u16,
        /// Node that has the messages; null while unavailable.
        pub node: Option<String>,
        /// Number of stored messages.
        pub messages: u64,
        /// Size of the stored messages.
        pub bytes: u64,
    } optional {
        /// Number of dead letters in the partition of a queue.
        pub dead_letters: Option<u64>,
        /// Offset of the oldest message in the partition of a stream.
        pub first_offset: Option<u64>,
        /// Offset that follows the newest message in the partition of a stream.
        pub next_offset: Option<u64>,
    }

    /// Queues of the cluster.
    pub struct Queues {
        /// Queues, sorted by name.
        pub queues: Vec<Queue>,
        /// Nodes that didn't reply.
        pub missing: Vec<String>,
    } optional {
        /// Reason why none can be declared on this broker.
        pub obstacle: Option<String>,
    }

    /// Queue with its state.
    pub struct Queue {
        #[serde(flatten)]
        pub summary: Summary,
        /// All settings, in the form that `PUT` takes; null if the queue is undeclared.
        pub definition: Option<QueueDefinition> => first_known,
        /// Whether `when_full` applies to new messages.
        pub full: bool => max,
        /// Whether idle workers get no messages, because too many older messages wait for an earlier one with the same
        /// key, for a retry, or for another worker.
        pub blocked: bool => max,
        /// Number of delivered messages that are neither acknowledged nor past `ack_timeout`.
        pub inflight: u64 => sum,
        /// Number of messages that wait for a retry.
        pub retrying: u64 => sum,
        /// Number of stored dead letters.
        pub dead_letters: u64,
        /// Number of messages that workers have acknowledged.
        pub acknowledged: u64 => sum,
        /// Number of failed deliveries after which the message was tried again.
        pub retried: u64 => sum,
        /// Number of messages that have become dead letters.
        pub dead_lettered: u64 => sum,
        /// Number of messages that were dropped because of `max_age` or their Message Expiry Interval.
        pub expired: u64 => sum,
        /// Connected workers on all nodes.
        pub workers: Vec<Worker> => concatenate,
    }

    /// Client that takes messages from a queue.
    pub struct Worker {
        /// Client ID.
        pub client_id: String,
        /// Topic filter that restricts the messages of this worker.
        pub filter: Option<String>,
        /// Number of messages of this worker that are neither acknowledged nor past `ack_timeout`.
        pub inflight: u64 => sum,
        /// Number of messages that this worker has not acknowledged within `ack_timeout`.
        pub overdue: u64 => sum,
    }

    /// Streams of the cluster.
    pub struct Streams {
        /// Streams, sorted by name.
        pub streams: Vec<Stream>,
        /// Nodes that didn't reply.
        pub missing: Vec<String>,
    } optional {
        /// Reason why none can be declared on this broker.
        pub obstacle: Option<String>,
    }

    /// Stream with its state.
    pub struct Stream {
        #[serde(flatten)]
        pub summary: Summary,
        /// All settings, in the form that `PUT` takes; null if the stream is undeclared.
        pub definition: Option<StreamDefinition> => first_known,
        /// Offset of the oldest message. Like `next_offset`, it is 0 if the stream has partitions.
        pub first_offset: u64,
        /// Offset that follows the newest message. The next message gets it, or a higher one after a restore.
        pub next_offset: u64,
        /// Number of messages that were deleted or damaged before a reader got to them.
        pub skipped: u64 => sum,
        /// Connected readers on all nodes.
        pub readers: Vec<Reader> => concatenate,
    }

    /// Client that reads a stream.
    pub struct Reader {
        /// Client ID; `$admin` for a request to this API.
        pub client_id: String,
        /// Topic filter that restricts the messages of this reader.
        pub filter: Option<String>,
        /// Number of stored messages that this reader has yet to read.
        pub lag: u64 => sum,
    }

    /// Result of declaring a queue or stream, which now receives messages from all nodes.
    pub struct Declared {
        /// Whether the name had neither a definition nor stored messages before.
        pub created: bool,
        /// Nodes that have not confirmed the definition. They apply it when they are back.
        pub missing: Vec<String>,
    } optional {
        /// Settings whose values have changed, if the queue or stream was already declared.
        pub changes: Option<Vec<ChangedSetting>>,
        /// Number of messages and dead letters that remained from an earlier definition with this name; null if their
        /// node is unavailable.
        pub kept: Option<Option<u64>>,
        /// Share of `max_bytes` that each partition has, if there are partitions and a limit.
        pub partition_bytes: Option<u64>,
        /// Reason why the settings probably don't work as intended.
        pub warning: Option<String>,
    }

    /// Setting of a queue or stream that gets another value.
    #[derive(Hash)]
    pub struct ChangedSetting {
        /// Name of the setting.
        pub name: String,
        /// Previous value as text, or `none`.
        pub old: String,
        /// New value as text, or `none`.
        pub new: String,
    }

    /// Response with status 428 to a change that can delete stored messages or widen access.
    pub struct Unconfirmed {
        /// Error message that says why the change needs confirmation, by describing how it would affect stored
        /// messages or access.
        pub error: String,
        /// Settings that would get another value.
        pub changes: Vec<ChangedSetting>,
        /// Value of the parameter `confirm` that applies exactly these changes.
        pub confirm: String,
    } optional {
        /// Always `confirmation_required`.
        pub code: Option<ErrorCode>,
    }

    /// Result of deleting a queue, a stream or dead letters.
    pub struct Deleted {
        /// Number of deleted messages, including dead letters.
        pub deleted: u64,
    } optional {
        /// True if the node with the messages is unavailable. The messages are deleted once that node or its failover
        /// instance is up.
        pub pending: Option<bool>,
    }

    /// Result of sending dead letters again.
    pub struct Retried {
        /// Number of dead letters that are back in the queue.
        pub retried: u64,
    }

    /// Message of a queue or stream.
    pub struct StoredMessage {
        /// Topic of the message.
        pub topic: String,
        /// Time at which the message was accepted, in milliseconds since 1970.
        pub at: Option<u64>,
        /// Client ID of the publisher; null for the broker's own messages.
        pub client_id: Option<String>,
        /// QoS of the message.
        pub qos: u8,
        /// Size of the whole payload. Pages contain its first 4096 bytes, and JSON Lines all of it.
        pub bytes: usize,
        #[serde(flatten)]
        pub content: Payload,
        /// Content Type property of the message.
        pub content_type: Option<String>,
        /// User Properties, in their order.
        pub user_properties: Vec<UserProperty>,
    }

    /// Page of the messages of a stream.
    pub struct StreamMessages {
        /// Messages, oldest first. A page may have fewer than `limit`, or none, although more follow.
        pub messages: Vec<StreamMessage>,
        /// Value of `after` for the next page; null on the last page.
        pub next: Option<String>,
    }

    /// Message of a stream.
    pub struct StreamMessage {
        /// Offset in the stream.
        pub offset: u64,
        #[serde(flatten)]
        pub message: StoredMessage,
    } optional {
        /// Index of the partition to which the offset belongs, if the stream has partitions.
        pub partition: Option<u16>,
    }

    /// Page of the dead letters of a queue, bridge, webhook or connector.
    pub struct DeadLetters {
        /// Dead letters by partition, oldest first. A page may have fewer than `limit` although more follow.
        pub dead_letters: Vec<DeadLetter>,
        /// Value of `after` for the next page; null on the last page.
        pub next: Option<String>,
    } optional {
        /// Number of dead letters on all pages.
        pub total: Option<u64>,
    }

    /// Message that no worker has processed, or that a bridge, webhook or connector has skipped.
    pub struct DeadLetter {
        /// ID of the message: 32 hexadecimal digits.
        pub id: String,
        /// Cause of the last failure.
        pub reason: String,
        /// Client ID of the last worker, or name of the bridge, webhook or connector.
        pub worker: String,
        /// Number of deliveries; always 1 for a bridge, webhook or connector.
        pub deliveries: u32,
        /// Time of the last failure, in milliseconds since 1970.
        pub failed_at: u64,
        #[serde(flatten)]
        pub message: StoredMessage,
    } optional {
        /// `reason` in words for display, which may change between releases.
        pub explanation: Option<String>,
        /// Whether a bridge or connector has received the message from its remote system. Such a message has its whole
        /// payload here, and can't be retried.
        pub incoming: Option<bool>,
        /// Index of the partition that has the dead letter, if there are several.
        pub partition: Option<u16>,
    }
}
