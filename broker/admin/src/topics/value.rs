//! Values and rates of topics in the format of the API.

use dunlin_session::Message;
use dunlin_subsystems::topic_history::RecentValue;
use serde_json::{Value, json};

use crate::messages::payload::payload_excerpt;

/// Describes a message from the topic history of `node`.
pub fn recent(node: &str, value: &RecentValue) -> Value {
    let mut described = json!({
        "at": value.at.0,
        "client_id": Some(&*value.client_id).filter(|id| !id.is_empty()),
        "node": node,
        "bytes": value.payload_bytes,
        "qos": value.qos as u8,
        "retain": value.retain,
    });
    let (key, payload) = payload_excerpt(&value.payload, value.payload_bytes);
    described[key] = payload;
    described
}

/// Describes a retained message with at most `max_bytes` of its payload. Its time and publisher are unknown.
pub fn retained(message: &Message, max_bytes: usize) -> Value {
    let payload = message.payload();
    let mut described = json!({
        "at": null,
        "client_id": null,
        "node": null,
        "bytes": payload.len(),
        "qos": message.qos() as u8,
        "retain": true,
    });
    let (key, excerpt) = payload_excerpt(&payload[..payload.len().min(max_bytes)], payload.len());
    described[key] = excerpt;
    described
}

/// Rounds a rate to two decimals.
pub fn rounded(rate: f64) -> f64 {
    (rate * 100.0).round() / 100.0
}
