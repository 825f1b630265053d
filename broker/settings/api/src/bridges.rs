//! Bridges, webhooks and connectors.

use crate::clients::Purged;
use crate::feeds::{
    AFTER_POSITION, DeadLetterSelection, DeadLetters, Deleted, Retried, SKIP_LETTERS,
};
use crate::operation::{Audit, Operation};
use crate::parameter::{LIMIT, NODE};

pub const PURGE: Operation<(), Purged> = Operation::post(
    "purge_bridge",
    "bridges/{name}/purge",
    "Delete the queued messages of a bridge, webhook or connector",
)
.parameters(&[NODE])
.on_all_nodes();

pub const LIST: Operation<(), Bridges> = Operation::get(
    "list_bridges",
    "bridges",
    "Bridges, webhooks and connectors with their state and queue",
)
.parameters(&[NODE])
.on_all_nodes();

pub const RECONNECT: Operation<(), ()> = Operation::post(
    "reconnect_bridge",
    "bridges/{name}/reconnect",
    "Restart a bridge, webhook or connector",
)
.parameters(&[NODE])
.on_all_nodes();

pub const SKIP: Operation<(), Skipped> = Operation::post(
    "skip_bridge_message",
    "bridges/{name}/skip",
    "Skip the message that blocks a bridge, webhook or connector",
)
.parameters(&[NODE])
.on_all_nodes();

pub const DEAD_LETTERS: Operation<(), DeadLetters> = Operation::get(
    "list_bridge_dead_letters",
    "bridges/{name}/dead-letters",
    "Dead letters of a bridge, webhook or connector",
)
.parameters(&[LIMIT, AFTER_POSITION, SKIP_LETTERS])
.audit(Audit::Export);

pub const RETRY: Operation<DeadLetterSelection, Retried> = Operation::post(
    "retry_bridge_dead_letters",
    "bridges/{name}/dead-letters/retry",
    "Move dead letters to the end of the queue of their bridge, webhook or connector",
)
.audit_request_fields(&["all", "ids"]);

pub const DISCARD: Operation<DeadLetterSelection, Deleted> = Operation::post(
    "delete_bridge_dead_letters",
    "bridges/{name}/dead-letters/delete",
    "Delete dead letters of a bridge, webhook or connector",
)
.audit_request_fields(&["all", "ids"]);

responses! {
    /// Bridges, webhooks and connectors of all nodes.
    pub struct Bridges {
        /// Bridges, webhooks and connectors that are running.
        pub bridges: Vec<Bridge>,
        /// Nodes that didn't reply.
        pub missing: Vec<String>,
    }

    /// Bridge, webhook or connector.
    pub struct Bridge {
        /// Name in the configuration.
        pub name: String,
        /// Node that runs the bridge, webhook or connector.
        pub node: String,
        /// Address of the remote system.
        pub address: String,
        /// Topics that are forwarded.
        pub topics: Vec<String>,
        /// Whether the remote system is reachable.
        pub connected: bool,
        /// Last error. Its cause may already be resolved.
        pub last_error: Option<String>,
        /// Topic of the last skipped message.
        pub last_skipped_topic: Option<String>,
        /// Reason why the last skipped message was skipped.
        pub last_skipped_reason: Option<String>,
        /// Topic on which skipped messages are published.
        pub dead_letter_topic: Option<String>,
        /// MQTT features that a bridge has stopped using, because the remote broker has rejected them.
        pub fallbacks: Vec<String>,
        /// Number of reconnections.
        pub reconnects: u64 => sum,
        /// Number of messages that were sent but not yet acknowledged.
        pub in_flight: u64 => sum,
        /// Messages to the remote system.
        pub out: Traffic => by_field,
        /// Messages from the remote system.
        pub r#in: Traffic,
    } optional {
        /// `bridge`, `webhook` or `connector`.
        pub kind: Option<String>,
        /// Client ID of a bridge on the remote broker; null for webhooks and connectors.
        pub remote_client_id: Option<Option<String>>,
        /// `working`, `failing`, `connecting`, or `idle` if a webhook has had no successful request and has nothing to retry.
        pub state: Option<String>,
        /// Number of messages that wait for the remote system, including those in flight.
        pub queued_messages: Option<u64> => sum_if_known,
        /// Number of stored dead letters.
        pub dead_letters: Option<u64> => sum_if_known,
        /// Maximum number of messages in the queue.
        pub queue_limit: Option<u64> => sum_if_known,
        /// Size of the messages in `queued_messages`.
        pub queued_bytes: Option<u64> => sum_if_known,
        /// Maximum size of the queue, without the messages in flight; null if there is none besides `limits.disk`.
        pub queue_limit_bytes: Option<Option<u64>>,
        /// Limit that the queue reaches first: `messages` or `bytes`.
        pub queue_limited_by: Option<String>,
        /// Whether the queue has no room for new messages.
        pub queue_full: Option<bool> => max,
        /// Number of messages that didn't fit into the queue.
        pub queue_dropped: Option<u64> => sum_if_known,
        /// Behaviour of the full queue: `drop_new`, `drop_oldest` or `refuse`.
        pub when_full: Option<String>,
        /// Age of the oldest queued message; null if there is none.
        pub queue_age_seconds: Option<Option<u64>> => max,
        /// Estimated time until the queue is full; null unless it grows or is full.
        pub queue_full_in_seconds: Option<Option<u64>>,
        /// Estimated time until the queue is empty; null unless it shrinks.
        pub queue_drained_in_seconds: Option<Option<u64>> => max,
        /// Number of messages that were dropped in either direction, including `queue_dropped` and skipped messages.
        pub dropped: Option<u64> => sum_if_known,
        /// Time of the last successful delivery in milliseconds since 1970; null if there was none. The field is absent
        /// if the node runs a release that doesn't report it.
        pub last_success_at: Option<Option<u64>> => max,
        /// Failed message that blocks the rest of the queue.
        pub blocking_message: Option<Option<BlockingMessage>>,
        /// Running partitions, if the system has partitions. The other numbers are then their sums, and `node` has all their nodes.
        pub partitions: Option<Vec<BridgePartition>>,
    }

    /// Partition of a webhook or connector.
    pub struct BridgePartition {
        /// Index, starting at 0.
        pub index: u16,
        /// Node that runs the partition.
        pub node: String,
        /// State, with the same values as that of the whole system.
        pub state: String,
        /// Number of messages that wait for the remote system.
        pub queued_messages: u64,
    }

    /// Counters for one direction of a bridge.
    pub struct Traffic {
        /// Number of forwarded messages.
        pub messages: u64 => sum,
        /// Size of the topics, properties and payloads of the forwarded messages.
        pub bytes: u64 => sum,
        /// Number of dropped messages.
        pub dropped: u64 => sum,
        /// Number of messages that were skipped because they can't be delivered.
        pub skipped: u64 => sum,
        /// Number of messages that were published on the dead letter topic.
        pub dead_letters: u64 => sum,
        /// Number of messages removed by a plugin, by the topic rules or by loop detection.
        pub filtered: u64 => sum,
    }

    /// Message that a remote system doesn't accept.
    pub struct BlockingMessage {
        /// Topic of the message.
        pub topic: String,
        /// ID of the message, if it has one.
        pub id: Option<String>,
        /// Time at which the broker accepted the message, in milliseconds since 1970.
        pub accepted_at: Option<u64>,
        /// Number of messages in the failed batch that begins with this message.
        pub messages: usize,
        /// Error of the remote system.
        pub reason: String,
    }

    /// Result of skipping a message.
    pub struct Skipped {
        /// Name of the bridge, webhook or connector.
        pub name: String,
        /// Whether the search for the blocking message continues. The log names the message when it is skipped.
        pub searching: bool,
        /// Message that was skipped.
        pub skipped: Option<BlockingMessage>,
        /// Topic on which the message is published; null if there is none.
        pub dead_letter_topic: Option<String>,
    } optional {
        /// Whether the message is stored as a dead letter, unless a persistent session on this node takes it from `dead_letter_topic`.
        pub kept: Option<bool>,
    }
}
