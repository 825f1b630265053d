//! Preview of a rule of the plugin `builtin:rules`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::messages::Payload;
use crate::operation::{Audit, Operation, Role};

pub const PREVIEW: Operation<RuleTrial, RulePreview> = Operation::post(
    "preview_rule",
    "rules/preview",
    "Try a rule on a message, without publishing or changing anything",
)
.role(Role::Admin)
.audit(Audit::Unrecorded);

/// Rule with a message to try it on. Nothing is published or stored.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleTrial {
    /// Entry of `config.rules`. Its values are literal, and never read from files or environment variables. In place of
    /// `value`, a condition can have `value_text`, which is the value as written in TOML.
    pub rule: Map<String, Value>,
    /// Message as in the test cases of plugins: `topic`, `payload` as a text or `{"base64": "..."}`, and optionally
    /// `qos`, `retain`, `content_type` and `user_properties`.
    pub message: Map<String, Value>,
    /// Client ID of the publisher.
    #[serde(default)]
    pub client_id: String,
    /// User name of the publisher.
    pub username: Option<String>,
}

responses! {
    /// Result of a rule for one message.
    pub struct RulePreview {
        /// Messages that the rule creates, at most 20.
        pub messages: Vec<RuleResult>,
        /// Number of all messages that the rule creates.
        pub total: usize,
        /// Reason why the rule is invalid, doesn't apply to the topic, or cannot create one of its messages.
        pub error: Option<String>,
    }

    /// Message that a rule creates.
    pub struct RuleResult {
        /// Topic of the message.
        pub topic: String,
        /// QoS of the message.
        pub qos: u8,
        /// RETAIN flag of the message.
        pub retain: bool,
        #[serde(flatten)]
        pub content: Payload,
    }
}
