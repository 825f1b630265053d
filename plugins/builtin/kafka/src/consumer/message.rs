//! Conversion of Kafka records to MQTT messages.

use dunlin_sdk::{
    Property, Qos,
    connector::Message,
    template::{Escape, Fields, Input},
};

use crate::{config::Consume, protocol::records::Record};

/// Returns the message for a record, and the reason if it has no valid topic. The message then has an empty topic,
/// which makes it a dead letter.
pub fn convert(
    consume: &Consume,
    topic: &str,
    partition: i32,
    record: &Record,
) -> (Message, Option<String>) {
    let header = |&(name, value)| Some((mqtt_string(name)?, mqtt_string(value)?));
    let headers: Vec<Property> = record.headers.iter().filter_map(header).collect();
    let payload = record.value.unwrap_or_default();
    let (partition, offset) = (partition.to_string(), record.offset.to_string());
    // In the order of `RECORD_PLACEHOLDERS`.
    let named = [
        record.key,
        Some(partition.as_bytes()),
        Some(offset.as_bytes()),
    ];
    let input = Input::from(Fields {
        topic,
        payload,
        timestamp_ms: record.timestamp.try_into().ok(),
        user_properties: Some(&headers),
        ..Fields::default()
    });
    let mut mqtt_topic = Vec::new();
    let rendered =
        consume
            .mqtt_topic
            .render(&input.with_named(&named), Escape::Topic, &mut mqtt_topic);
    let error = rendered.err().map(|error| {
        format!("record has no valid MQTT topic and becomes a dead letter: topic {topic}, partition {partition}, offset {offset}: {error}")
    });
    let message = Message {
        qos: if consume.qos == 0 {
            Qos::AtMostOnce
        } else {
            Qos::AtLeastOnce
        },
        retain: consume.retain,
        user_properties: if consume.user_properties {
            headers
        } else {
            Vec::new()
        },
        ..Message::new(String::from_utf8(mqtt_topic).unwrap_or_default(), payload)
    };
    (message, error)
}

/// Returns the text if MQTT allows it. Clients may disconnect on control characters (MQTT 5, 1.5.4).
fn mqtt_string(bytes: &[u8]) -> Option<String> {
    let text = str::from_utf8(bytes).ok()?;
    (text.len() <= u16::MAX.into() && !text.contains(char::is_control)).then(|| text.to_owned())
}
