//! Encodes messages as JSON objects, for webhooks without a body template.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;

use crate::system::mapper::TransitMessage;

/// JSON object for a message in a webhook request. Fields without a value are omitted.
#[derive(Serialize)]
struct JsonMessage<'m> {
    topic: &'m str,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<&'m str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<String>,
    qos: u8,
    retain: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'m str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_topic: Option<&'m str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation_data: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    user_properties: Vec<(&'m str, &'m str)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry: Option<u32>,
}

impl<'m> JsonMessage<'m> {
    fn new(message: &'m TransitMessage) -> Self {
        let text = std::str::from_utf8(&message.payload).ok();
        let base64 = |bytes: &[u8]| BASE64_STANDARD.encode(bytes);
        let properties = message.properties.as_properties();
        JsonMessage {
            topic: &message.topic,
            payload: text,
            payload_base64: text.is_none().then(|| base64(&message.payload)),
            qos: message.qos as u8,
            retain: message.retain,
            content_type: properties.content_type(),
            response_topic: properties.response_topic(),
            correlation_data: properties.correlation_data().map(base64),
            user_properties: properties.user_properties().collect(),
            expiry: message.expiry,
        }
    }
}

/// Appends the JSON object for a message.
///
/// # Errors
/// The message cannot be encoded.
pub(crate) fn append(message: &TransitMessage, body: &mut Vec<u8>) -> Result<(), String> {
    serde_json::to_writer(body, &JsonMessage::new(message)).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use dunlin_codec::{Property, Qos};

    use super::*;

    fn text(message: &TransitMessage) -> String {
        let mut body = Vec::new();
        append(message, &mut body).unwrap();
        String::from_utf8(body).unwrap()
    }

    #[test]
    fn members_without_a_value_are_omitted() {
        let message = TransitMessage::new("a/b".into(), b"say \"hi\"\n".to_vec());
        let expected = r#"{"topic":"a/b","payload":"say \"hi\"\n","qos":0,"retain":false}"#;
        assert_eq!(text(&message), expected);
    }

    #[test]
    fn binary_payloads_are_encoded_as_base64() {
        let mut message = TransitMessage::new("t".into(), vec![0xff, 0x00, 0x01]);
        (message.qos, message.retain, message.expiry) = (Qos::ExactlyOnce, true, Some(60));
        for property in [
            Property::ContentType("text/x"),
            Property::ResponseTopic("r"),
            Property::CorrelationData(&[0, 1, 2]),
            Property::UserProperty("b", "1"),
            Property::UserProperty("a", "2"),
            Property::UserProperty("b", "3"),
        ] {
            message.properties.push(property).unwrap();
        }
        let expected = concat!(
            r#"{"topic":"t","payload_base64":"/wAB","qos":2,"retain":true,"#,
            r#""content_type":"text/x","response_topic":"r","correlation_data":"AAEC","#,
            r#""user_properties":[["b","1"],["a","2"],["b","3"]],"expiry":60}"#,
        );
        assert_eq!(text(&message), expected);
    }
}
