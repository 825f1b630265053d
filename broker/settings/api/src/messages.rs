//! Messages: publishing, retained messages, dropped messages and traces.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::operation::{Audit, Events, Operation};
use crate::parameter::{FILTER, LIMIT, NODE, Parameter, ParameterType};

pub const LIST_RETAINED: Operation<(), RetainedMessages> =
    Operation::get("list_retained", "retained", "Retained messages by topic")
        .open_to_tenants()
        .parameters(RETAINED_PARAMETERS);

pub const SHOW_RETAINED: Operation<(), RetainedMessage> = Operation::get(
    "get_retained",
    "retained/{topic}",
    "A retained message with its payload",
)
.open_to_tenants();

pub const DELETE_RETAINED: Operation<(), ()> = Operation::delete(
    "delete_retained",
    "retained/{topic}",
    "Delete a retained message",
)
.open_to_tenants();

pub const PUBLISH: Operation<Publish, Published> = Operation::post(
    "publish",
    "publish",
    "Publish a message, and optionally wait for the reply",
)
.open_to_tenants()
.log_topic()
.audit_request_fields(&["topic", "retain"]);

pub const DROPS: Operation<(), Drops> = Operation::get(
    "list_drops",
    "drops",
    "Recently refused clients and refused or dropped messages with the reason, latest first",
)
.open_to_tenants()
.parameters(DROP_PARAMETERS);

pub const TRACE: Operation<(), Events<TraceEvent>> = Operation::get(
    "trace",
    "trace",
    "Stream of a client's packets, or of messages by topic",
)
.open_to_tenants()
.parameters(TRACE_PARAMETERS)
.audit(Audit::Export);

const RETAINED_PARAMETERS: &[Parameter] = &[
    FILTER,
    LIMIT,
    Parameter::new(
        "after",
        ParameterType::Topic,
        "Value of `next` on the previous page",
    )
    .allow_empty(),
];
const DROP_PARAMETERS: &[Parameter] = &[
    Parameter::text(
        "client",
        "Only entries with this text in the client ID, user name or address, in any case",
    ),
    Parameter::text(
        "reason",
        "Only entries with this text in `reason` or `text`, in any case",
    ),
    LIMIT,
    NODE,
];
const TRACE_PARAMETERS: &[Parameter] = &[
    Parameter::text("client", "All packets of this client ID"),
    Parameter::new(
        "topic",
        ParameterType::Filter,
        "Messages of any client whose topic matches this filter",
    ),
    Parameter::flag("payloads", "Include payloads"),
    NODE,
];

/// Pattern of Base64 with padding, whose unused bits are zero.
const BASE64: &str =
    "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$";

/// Pattern of a text without control characters and the common noncharacters.
const NO_CONTROLS: &str = r"^[^\u0000-\u001F\u007F-\u009F\uFDD0-\uFDEF\uFFFE\uFFFF]*$";

/// Maximum of [`Publish::reply_timeout_ms`].
pub const MAX_REPLY_TIMEOUT_MS: u32 = 300_000;
/// Maximum number of [`Publish::user_properties`].
pub const MAX_USER_PROPERTIES: usize = 100;

/// Message to publish.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("not" = {
    "required": ["payload", "payload_base64"],
    "properties": { "payload": { "type": "string" }, "payload_base64": { "type": "string" } }
}))]
pub struct Publish {
    /// Topic name that doesn't start with `$`, or such a name after `$tenant/NAME/`.
    #[schemars(pattern(r"^(\$tenant/[A-Za-z0-9_-]{1,64}/)?[^$+#\u0000][^+#\u0000]*$"))]
    pub topic: String,
    /// Payload as text.
    #[serde(default)]
    pub payload: Option<String>,
    /// Payload in Base64, instead of `payload`.
    #[serde(default)]
    #[schemars(pattern(BASE64))]
    pub payload_base64: Option<String>,
    /// QoS of the message; default 0.
    #[serde(default, deserialize_with = "crate::integer::read")]
    #[schemars(range(max = 2), extend("enum" = [0, 1, 2]))]
    pub qos: u8,
    /// Whether the message is retained; default false.
    #[serde(default)]
    pub retain: bool,
    /// Time to wait for a reply, in milliseconds; by default, the request doesn't wait.
    #[serde(default, deserialize_with = "crate::integer::read")]
    #[schemars(range(min = 1, max = MAX_REPLY_TIMEOUT_MS))]
    pub reply_timeout_ms: Option<u32>,
    /// Response Topic, without the prefix of a tenant or mount point; default with `reply_timeout_ms`: `replies/` and a random ID.
    #[serde(default)]
    #[schemars(pattern(r"^[^$+#\u0000][^+#\u0000]*$"))]
    pub response_topic: Option<String>,
    /// Correlation Data as text; default with `reply_timeout_ms`: a random ID.
    #[serde(default)]
    pub correlation_data: Option<String>,
    /// Content Type, in printable ASCII.
    #[serde(default)]
    #[schemars(pattern(r"^[ -~]*$"))]
    pub content_type: Option<String>,
    /// Message Expiry Interval in seconds.
    #[serde(default, deserialize_with = "crate::integer::read")]
    #[schemars(range(max = u32::MAX))]
    pub expiry_seconds: Option<u32>,
    /// User Properties, in their order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_USER_PROPERTIES))]
    pub user_properties: Vec<RequestProperty>,
}

/// User Property of a message to publish.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline, title = "UserProperty")]
pub struct RequestProperty {
    /// Name, which may occur several times. Names that start with `dunlin-` are reserved.
    #[schemars(pattern(NO_CONTROLS))]
    pub name: String,
    /// Value of the property.
    #[schemars(pattern(NO_CONTROLS))]
    pub value: String,
}

/// Event of `GET trace`, with its name and data.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", content = "data", rename_all = "lowercase")]
pub enum TraceEvent {
    /// A packet was received or sent.
    #[schemars(title = "PacketEvent")]
    Packet(Box<Packet>),
    /// Packets were left out, because the stream is read too slowly.
    #[schemars(title = "MissedEvent")]
    Missed(Missed),
    /// A node has stopped replying, or replies again.
    #[schemars(title = "MissingEvent")]
    Missing(MissingNodes),
}

responses! {
    /// Gap in a trace.
    pub struct Missed {
        /// Number of packets.
        pub packets: u64,
    }

    /// Nodes whose packets a trace lacks from now on.
    pub struct MissingNodes {
        /// Nodes that don't reply; empty when all are back.
        pub missing: Vec<String>,
    }

    /// Payload of a message, or its start.
    pub struct Payload {} optional {
        /// Payload, if it is UTF-8.
        pub payload: Option<String>,
        /// Payload in Base64, if it is not UTF-8.
        pub payload_base64: Option<String>,
        /// Decoded payload, if the topic belongs to Sparkplug B. Not in traces, dead letters and exports.
        pub sparkplug: Option<Sparkplug>,
    }

    /// Decoded Sparkplug B payload.
    pub struct Sparkplug {
        /// Sequence number.
        pub seq: Option<u64>,
        /// Metrics, with the names and types from the retained birth certificate.
        pub metrics: Vec<SparkplugMetric>,
        /// Whether only the start of the payload was decoded.
        pub truncated: bool,
        /// Reason why the payload was not decoded.
        pub error: Option<String>,
    }

    /// Metric in a Sparkplug B payload.
    pub struct SparkplugMetric {
        /// Name of the metric.
        pub name: Option<String>,
        /// Numeric alias that Sparkplug messages can send instead of the metric's name.
        pub alias: Option<u64>,
        /// Data type, such as `Int32`.
        #[serde(rename = "type")]
        pub data_type: Option<String>,
        /// Value as JSON text, which keeps all digits of 64-bit integers.
        pub value: String,
        /// Whether the value is an earlier one that the publisher has buffered.
        pub historical: bool,
    }

    /// Result of publishing a message.
    pub struct Published {
        /// Number of matching subscribers.
        pub matched: usize,
        /// Number of subscribers that don't get the message, for example because their queue is full.
        pub dropped: usize,
        /// MQTT 5 reason code that a client would get.
        pub reason_code: u8,
    } optional {
        /// Reason why the broker had no room for the message.
        pub reason: Option<String>,
        /// Reply to a request with `reply_timeout_ms`; null after the timeout, or if no subscriber got the message.
        pub reply: Option<Option<ReplyMessage>>,
    }

    /// User Property of a message.
    pub struct UserProperty {
        /// Name, which may occur several times.
        pub name: String,
        /// Value of the property.
        pub value: String,
    }

    /// Reply to a published message, with its complete payload.
    pub struct ReplyMessage {
        /// Topic of the reply.
        pub topic: String,
        #[serde(flatten)]
        pub content: Payload,
        /// Content Type of the reply.
        pub content_type: Option<String>,
        /// User Properties of the reply, in their order.
        pub user_properties: Vec<UserProperty>,
    }

    /// Page of retained messages.
    pub struct RetainedMessages {
        /// Messages, sorted by topic.
        pub retained: Vec<RetainedSummary>,
        /// Value of `after` for the next page; null on the last page.
        pub next: Option<String>,
    }

    /// Retained message without its payload.
    pub struct RetainedSummary {
        /// Topic of the message.
        pub topic: String,
        /// Size of the payload.
        pub bytes: usize,
        /// QoS of the message.
        pub qos: u8,
        /// Expiry in milliseconds since 1970; null if the message doesn't expire.
        pub expires_at: Option<u64>,
    }

    /// Retained message with its payload.
    pub struct RetainedMessage {
        #[serde(flatten)]
        pub summary: RetainedSummary,
        #[serde(flatten)]
        pub content: Payload,
        /// Content Type property of the message.
        pub content_type: Option<String>,
    }

    /// Recently refused clients and refused or dropped messages.
    pub struct Drops {
        /// Matching entries, latest first.
        pub drops: Vec<Incident>,
        /// All distinct values of `reason` among the recorded refusals and drops, including those that the filters of
        /// the request exclude from `drops`.
        pub reasons: BTreeSet<String>,
        /// Number of occurrences that are not listed because the list of a node was full.
        pub omitted: u64,
        /// Nodes whose entries are not included.
        pub missing: Vec<String>,
    } optional {
        /// Number of matching entries, including those beyond `limit`.
        pub total: Option<u64>,
    }

    /// Refused client, or refused or dropped message.
    pub struct Incident {
        /// Time of the latest occurrence, in milliseconds since 1970.
        pub at: u64,
        /// Client ID.
        pub client_id: Option<String>,
        /// User name.
        pub user: Option<String>,
        /// IP address of the client.
        pub address: Option<String>,
        /// Topic of the message.
        pub topic: Option<String>,
        /// Kind of incident, such as `Client refused`.
        pub reason: String,
        /// Cause of the incident.
        pub text: String,
        /// Number of occurrences.
        pub count: u64,
    } optional {
        /// Name of the listener that the client connected to; null if unknown. The field is absent if the node runs a
        /// release that doesn't report it.
        pub listener: Option<Option<String>>,
        /// Node on which the incident has occurred.
        pub node: Option<String>,
    }

    /// Traced packet.
    pub struct Packet {
        /// Time in milliseconds since 1970.
        pub at: u64,
        /// Client ID.
        pub client_id: String,
        /// `in` from the client, or `out` to the client.
        pub direction: String,
        /// Type of the packet, such as `PUBLISH`; or `RETRY` or `DEAD LETTER` after a failed delivery from a queue.
        pub packet: String,
        /// Packet Identifier.
        pub packet_id: Option<u16>,
        /// Topic of a message.
        pub topic: Option<String>,
        /// QoS of a message.
        pub qos: Option<u8>,
        /// Size of the whole packet, or of the payload after a failed delivery.
        pub bytes: usize,
        /// Further details, such as a reason code, or the queues and streams that a message enters or leaves.
        pub note: Option<String>,
        #[serde(flatten)]
        pub content: Payload,
    }
}

impl SparkplugMetric {
    /// Returns the name for display, or else the alias.
    pub fn label(&self) -> String {
        let alias = || {
            self.alias
                .map_or("unnamed".into(), |it| format!("alias {it}"))
        };
        let note = if self.historical { " (historical)" } else { "" };
        self.name.clone().unwrap_or_else(alias) + note
    }
}
