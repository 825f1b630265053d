//! Excerpts of payloads for the API.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_api::messages::Payload;

/// Maximum number of bytes that a response contains of a payload. The rest is cut off.
const PAYLOAD_MAX: usize = 4096;

/// Returns the start of a payload.
pub fn payload_preview(payload: &[u8]) -> Payload {
    payload_excerpt(&payload[..payload.len().min(PAYLOAD_MAX)], payload.len())
}

/// Converts `cut`, the start of a payload whose length is `payload_bytes`.
pub fn payload_excerpt(cut: &[u8], payload_bytes: usize) -> Payload {
    let text = match std::str::from_utf8(cut) {
        // The last character was cut in half, so it is omitted.
        Err(error) if cut.len() < payload_bytes && error.error_len().is_none() => {
            std::str::from_utf8(&cut[..error.valid_up_to()])
        }
        text => text,
    };
    Payload {
        payload: text.ok().map(Into::into),
        payload_base64: text.is_err().then(|| BASE64_STANDARD.encode(cut)),
        sparkplug: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_are_shown_as_text_if_possible_and_truncated() {
        let preview = |payload| serde_json::json!(payload_preview(payload)).to_string();
        assert_eq!(preview("hé".as_bytes()), r#"{"payload":"hé"}"#);
        assert_eq!(preview(&[0, 255]), r#"{"payload_base64":"AP8="}"#);
        // `PAYLOAD_MAX` would cut a character in half, so that character is omitted.
        let long = format!("a{}", "é".repeat(PAYLOAD_MAX));
        let text = payload_preview(long.as_bytes()).payload;
        assert_eq!(text.map(|text| text.len()), Some(PAYLOAD_MAX - 1));
    }
}
