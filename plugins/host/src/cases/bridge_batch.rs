//! Test cases for bridge plugins.

use dunlin_codec::{PropertiesBuf, Property, Qos};
use dunlin_plugin_services::Response;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    BridgeOutput, BridgePlugin, MappedMessage,
    cases::{
        output::bytes_json,
        values::{JsonBytes, check_topic_name},
    },
    plugin::{
        bridge::{Direction, MAX_CHUNK_MESSAGES, call_guest},
        bridge_convert::convert_output,
        plugin_core::{DryRun, GuestError},
    },
};

/// Batch of messages for a bridge plugin.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Batch {
    bridge: String,
    batch: Vec<JsonMessage>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "MessageFields")]
pub(super) struct JsonMessage(pub(super) MappedMessage);

/// Message in a test case, with the fields of the WIT record `bridge.message`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MessageFields {
    topic: String,
    #[serde(default)]
    payload: JsonBytes,
    #[serde(default)]
    qos: u8,
    #[serde(default)]
    retain: bool,
    #[serde(default)]
    expires_in: Option<u32>,
    #[serde(default)]
    text: bool,
    #[serde(default)]
    content_type: Option<String>,
    #[serde(default)]
    response_topic: Option<String>,
    #[serde(default)]
    correlation_data: Option<JsonBytes>,
    #[serde(default)]
    user_properties: Vec<(String, String)>,
}

impl Batch {
    /// Checks that the broker could pass this number of messages to a plugin in one call.
    pub(super) fn check(&self) -> Result<(), String> {
        if (1..=MAX_CHUNK_MESSAGES).contains(&self.batch.len()) {
            Ok(())
        } else {
            Err(format!(
                "a batch must have 1 to {MAX_CHUNK_MESSAGES} messages"
            ))
        }
    }
}

impl TryFrom<MessageFields> for JsonMessage {
    type Error = String;

    fn try_from(fields: MessageFields) -> Result<Self, String> {
        check_topic_name(&fields.topic)?;
        let qos = Qos::from_u8(fields.qos);
        Ok(JsonMessage(MappedMessage {
            properties: fields.properties()?,
            topic: fields.topic,
            payload: fields.payload.0,
            qos: qos.ok_or_else(|| format!("invalid QoS: {}", fields.qos))?,
            retain: fields.retain,
            expiry: fields.expires_in,
        }))
    }
}

impl MessageFields {
    fn properties(&self) -> Result<PropertiesBuf, String> {
        let data = self.correlation_data.as_ref();
        let single = [
            self.text.then_some(Property::PayloadFormatIndicator(true)),
            self.content_type.as_deref().map(Property::ContentType),
            self.response_topic.as_deref().map(Property::ResponseTopic),
            data.map(|JsonBytes(data)| Property::CorrelationData(data)),
        ];
        let pairs = self.user_properties.iter();
        let pairs = pairs.map(|(name, value)| Property::UserProperty(name, value));
        let mut properties = PropertiesBuf::new();
        for property in single.into_iter().flatten().chain(pairs) {
            let pushed = properties.push(property);
            pushed.map_err(|error| format!("{property:?}: {error}"))?;
        }
        Ok(properties)
    }
}

pub(super) fn replay(
    plugin: &BridgePlugin,
    http: Vec<Response>,
    direction: Direction,
    input: &Batch,
) -> DryRun<Value> {
    let messages = input.batch.iter();
    let batch: Vec<_> = messages.map(|message| message.0.as_message()).collect();
    let answer_bytes = plugin.core.limits.answer_bytes;
    plugin.core.dry_run(http, |store, guest| {
        match call_guest(store, guest, direction, &input.bridge, &batch, answer_bytes)? {
            Ok(answer) => {
                let outputs = convert_output(answer, batch.len());
                // The broker drops unpublishable messages, but in a test case they are errors.
                let outputs: Result<Vec<_>, _> = outputs.and_then(|all| all.into_iter().collect());
                Ok(outputs
                    .map_err(GuestError::InvalidAnswer)?
                    .iter()
                    .map(output_json)
                    .collect())
            }
            Err(error) => Ok(json!({"error": error})),
        }
    })
}

fn output_json(mapped: &BridgeOutput) -> Value {
    match mapped {
        BridgeOutput::Pass(index) => json!({"pass": index}),
        BridgeOutput::Replace(index, message) => {
            json!({"replace": {"origin": index, "message": message_json(message)}})
        }
        BridgeOutput::Add(message) => json!({"add": message_json(message)}),
    }
}

pub(super) fn message_json(message: &MappedMessage) -> Value {
    let properties = message.properties.as_properties();
    let pairs: Vec<_> = properties.user_properties().collect();
    json!({
        "topic": message.topic,
        "payload": bytes_json(&message.payload),
        "qos": message.qos as u8,
        "retain": message.retain,
        "expires_in": message.expiry,
        "text": properties.payload_format_indicator() == Some(true),
        "content_type": properties.content_type(),
        "response_topic": properties.response_topic(),
        "correlation_data": properties.correlation_data().map(bytes_json),
        "user_properties": pairs,
    })
}
