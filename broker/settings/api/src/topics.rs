//! Topics with their rates, and their recent and stored values.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::feeds::StreamMessage;
use crate::messages::Payload;
use crate::operation::{Audit, Events, Operation};
use crate::parameter::{FILTER, LIMIT, NODE, Parameter, ParameterType};

pub const WATCH: Operation<(), Events<TopicEvent>> = Operation::get(
    "watch_topics",
    "topics",
    "Stream of the latest message of each topic, at most four times a second",
)
.open_to_tenants()
.parameters(&[FILTER, NODE]);

pub const LIST: Operation<(), Topics> = Operation::get(
    "list_topics",
    "topics/list",
    "Retained and recently used topics with estimated rates and latest values",
)
.open_to_tenants()
.parameters(LIST_PARAMETERS);

pub const TREE: Operation<(), Topics> = Operation::get(
    "get_topic_tree",
    "topics/tree",
    "One level of the topic tree; rates include the topics below each entry",
)
.open_to_tenants()
.parameters(TREE_PARAMETERS);

pub const VALUES: Operation<(), TopicValues> = Operation::get(
    "list_topic_values",
    "topics/values",
    "Recent values of a topic, newest first, with its estimated rates and its retained message",
)
.open_to_tenants()
.parameters(&[TOPIC, LIMIT])
.on_all_nodes();

pub const STORED_VALUES: Operation<(), StoredValues> = Operation::get(
    "list_stream_values",
    "streams/{name}/values",
    "Numbers in the stored messages of a topic, reduced for a chart",
)
.open_to_tenants()
.parameters(STORED_PARAMETERS)
.audit(Audit::Export);

const STORED_PARAMETERS: &[Parameter] = &[
    FILTER,
    Parameter::text(
        "field",
        "Path of a number in JSON payloads, such as `motor.rpm.0`, or `payload` for a plain number; default: the first one found",
    ),
    Parameter::new(
        "start",
        ParameterType::StreamPosition(false),
        "First message: `earliest` (default), a time ago such as `1h`, `offset:N`, a date, an RFC 3339 time, or microseconds since 1970",
    ),
    Parameter {
        about: "Maximum number of time intervals, each with up to three points; default 100",
        ..LIMIT
    },
    Parameter {
        kind: ParameterType::Offsets,
        about: "Value of `position` in an earlier response, to read only the messages that follow it",
        ..AFTER
    },
];
const LIST_PARAMETERS: &[Parameter] = &[
    Parameter::text("search", "Part of the topic, in upper or lower case"),
    FILTER,
    SORT,
    LIMIT,
    AFTER,
];
const TREE_PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "prefix",
        ParameterType::Topic,
        "Levels above the requested level, such as `factory/hall7/`; default: none",
    )
    .allow_empty(),
    SORT,
    LIMIT,
    AFTER,
];
const SORT: Parameter = Parameter::new(
    "sort",
    ParameterType::OneOf(&["topic", "messages", "bytes"]),
    "Order: by topic (default), or by messages or bytes per second, highest first",
);
const AFTER: Parameter = Parameter::text(
    "after",
    "Value of `next` on the previous page; ignored unless sorted by topic",
)
.allow_empty();
const TOPIC: Parameter =
    Parameter::new("topic", ParameterType::Topic, "Name of the topic").required();

/// Event of `GET topics`, with its name and data.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", content = "data", rename_all = "lowercase")]
pub enum TopicEvent {
    /// Latest messages of the topics that have new ones.
    #[schemars(title = "TopicsEvent")]
    Topics(Vec<LiveTopic>),
}

responses! {
    /// Page of topics, or of one level of the topic tree.
    pub struct Topics {
        /// Entries in the requested order.
        pub topics: Vec<Topic>,
        /// Number of entries on all pages.
        pub total: usize,
        /// Number of topics in the whole result, across all pages. For a level of the topic tree, this includes the
        /// subtopics at all deeper levels.
        pub total_topics: usize,
        /// Value of `after` for the next page; null on the last page.
        pub next: Option<String>,
        /// Whether `admin.topic_history_bytes` allows rates and recent values.
        pub history_enabled: bool,
        /// Whether topics were forgotten because of `admin.topic_history_bytes`.
        pub history_full: bool,
        /// Nodes whose rates and recent values are not included.
        pub missing: Vec<String>,
    }

    /// Topic, or entry of the topic tree together with the topics below it.
    pub struct Topic {
        /// Name of the entry.
        pub topic: String,
        /// Whether this entry of the topic tree is a topic with messages of its own, and not only a prefix of longer
        /// topics.
        pub is_topic: bool,
        /// Number of topics below the entry.
        pub subtopics: usize,
        /// Estimated message rate.
        pub messages_per_second: f64,
        /// Estimated byte rate.
        pub bytes_per_second: f64,
        /// Whether the topic has a retained message.
        pub retained: bool,
        /// Latest or retained message.
        pub value: Option<TopicValue>,
    }

    /// Recent messages of a topic.
    pub struct TopicValues {
        /// Name of the topic.
        pub topic: String,
        /// Estimated message rate.
        pub messages_per_second: f64 => sum,
        /// Estimated byte rate.
        pub bytes_per_second: f64 => sum,
        /// Recent messages, newest first.
        pub values: Vec<TopicValue> => concatenate,
        /// Retained message.
        pub retained: Option<TopicValue>,
        /// Whether `admin.topic_history_bytes` allows rates and recent values.
        pub history_enabled: bool,
        /// Nodes whose rates and recent values are not included.
        pub missing: Vec<String>,
    }

    /// Message with the start of its payload. The time, client and node of a retained message are unknown.
    pub struct TopicValue {
        /// Time in milliseconds since 1970.
        pub at: Option<u64>,
        /// Client ID of the publisher.
        pub client_id: Option<String>,
        /// Node that has received the message.
        pub node: Option<String>,
        /// Size of the whole payload.
        pub bytes: usize,
        /// QoS of the message.
        pub qos: u8,
        /// RETAIN flag of the message.
        pub retain: bool,
        #[serde(flatten)]
        pub content: Payload,
    } optional {
        /// Up to 50 numbers in the payload, if it is complete. Only in the `values` of a topic.
        pub numbers: Option<Vec<PayloadNumber>>,
    }

    /// Number in a payload.
    pub struct PayloadNumber {
        /// Path in a JSON payload, such as `motor.rpm.0`, or `payload` for a plain number.
        pub field: String,
        /// The number, rounded to a 64-bit float.
        pub value: f64,
        /// The number as it was published, if that has at most 64 characters, and otherwise `value`.
        pub text: String,
    }

    /// Numbers in stored messages.
    pub struct StoredValues {
        /// Values of `field`, oldest first. Of more than three times `limit`, the lowest, highest and last of each time
        /// interval remain.
        pub points: Vec<ChartPoint>,
        /// Field to which the points belong; null if none was requested or found.
        pub field: Option<String>,
        /// Up to 50 fields that have numbers.
        pub fields: Vec<String>,
        /// Number of messages that were read.
        pub messages: u64,
        /// Number of messages with a number in `field`.
        pub numbers: u64,
        /// The last 100 messages that were read, newest first.
        pub latest: Vec<StreamMessage>,
        /// False if reading stopped after 3 seconds, before the newest message.
        pub complete: bool,
        /// Value of `after` for the remaining messages, and for those that arrive later.
        pub position: String,
    }

    /// Number in a stored message.
    pub struct ChartPoint {
        /// Time at which the message was accepted, in milliseconds since 1970.
        pub at: u64,
        /// The number, rounded to a 64-bit float.
        pub value: f64,
        /// The number as it was published, if that has at most 64 characters, and otherwise `value`.
        pub text: String,
    }

    /// Latest message of a topic, with the start of its payload.
    pub struct LiveTopic {
        /// Name of the topic.
        pub topic: String,
        /// Size of the whole payload.
        pub bytes: usize,
        /// QoS of the message.
        pub qos: u8,
        /// RETAIN flag of the message.
        pub retained: bool,
        /// Time in milliseconds since 1970.
        pub at: u64,
        /// Number of messages published to the topic since the caller opened this live feed of topic updates.
        pub count: u64,
        #[serde(flatten)]
        pub content: Payload,
    } optional {
        /// Up to 50 numbers in the payload, if it is complete. Only for a `filter` without wildcards.
        pub numbers: Option<Vec<PayloadNumber>>,
    }
}
