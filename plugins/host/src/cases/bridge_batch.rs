//! Test cases for bridge plugins.

use dunlin_plugin_services::Response;
use dunlin_sdk::cases::write;
use serde_json::{Value, json};

use crate::{
    BridgeOutput, BridgePlugin, MappedMessage,
    plugin::{
        bridge::{Direction, call_guest},
        bridge_convert::convert_output,
        plugin_core::{DryRun, GuestError},
    },
};

pub(super) fn replay(
    plugin: &BridgePlugin,
    http: Vec<Response>,
    direction: Direction,
    bridge: &str,
    messages: &[MappedMessage],
) -> DryRun<Value> {
    let batch: Vec<_> = messages.iter().map(MappedMessage::as_message).collect();
    let answer_bytes = plugin.core.limits.answer_bytes;
    plugin.core.dry_run(http, |store, guest| {
        match call_guest(store, guest, direction, bridge, &batch, answer_bytes)? {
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
        "payload": write::bytes(&message.payload),
        "qos": message.qos as u8,
        "retain": message.retain,
        "expires_in": message.expiry,
        "text": properties.payload_format_indicator() == Some(true),
        "content_type": properties.content_type(),
        "response_topic": properties.response_topic(),
        "correlation_data": properties.correlation_data().map(write::bytes),
        "user_properties": pairs,
    })
}
