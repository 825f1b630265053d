//! Values and rates of topics in the format of the API.

use dunlin_api::topics::TopicValue;
use dunlin_connection::topic_history::RecentValue;
use dunlin_session::Message;
use dunlin_time::ClockReading;

use crate::messages::payload::payload_excerpt;

/// Describes a message from the topic history of `node`.
pub fn from_topic_history(node: &str, value: &RecentValue, now: ClockReading) -> TopicValue {
    TopicValue {
        at: Some(now.date_ms(value.at)),
        client_id: (!value.client_id.is_empty()).then(|| value.client_id.to_string()),
        node: Some(node.into()),
        bytes: value.payload_bytes,
        qos: value.qos as u8,
        retain: value.retain,
        content: payload_excerpt(&value.payload, value.payload_bytes),
        numbers: None,
    }
}

/// Describes a retained message with at most `max_bytes` of its payload. Its time and publisher are unknown.
pub fn retained(message: &Message, max_bytes: usize) -> TopicValue {
    let payload = message.payload();
    TopicValue {
        bytes: payload.len(),
        qos: message.qos() as u8,
        retain: true,
        content: payload_excerpt(&payload[..payload.len().min(max_bytes)], payload.len()),
        ..TopicValue::default()
    }
}

/// Rounds a rate to two decimals.
pub fn rounded(rate: f64) -> f64 {
    (rate * 100.0).round() / 100.0
}
