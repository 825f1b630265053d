//! Excerpts of payloads for the API.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

/// Maximum number of bytes that a response contains of a payload. The rest is cut off.
const PAYLOAD_MAX: usize = 4096;

/// Returns the start of a payload, and the JSON key for it: `payload` for text, `payload_base64` for other data.
pub fn payload_preview(payload: &[u8]) -> (&'static str, Value) {
    payload_excerpt(&payload[..payload.len().min(PAYLOAD_MAX)], payload.len())
}

/// Returns the JSON key and value for `cut`, the start of a payload whose length is `payload_bytes`.
pub fn payload_excerpt(cut: &[u8], payload_bytes: usize) -> (&'static str, Value) {
    let text = match std::str::from_utf8(cut) {
        // The last character was cut in half, so it is omitted.
        Err(error) if cut.len() < payload_bytes && error.error_len().is_none() => {
            std::str::from_utf8(&cut[..error.valid_up_to()])
        }
        text => text,
    };
    match text {
        Ok(text) => ("payload", text.into()),
        Err(_) => ("payload_base64", BASE64_STANDARD.encode(cut).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_are_shown_as_text_if_possible_and_truncated() {
        assert_eq!(payload_preview("hé".as_bytes()), ("payload", "hé".into()));
        assert_eq!(
            payload_preview(&[0, 255]),
            ("payload_base64", "AP8=".into())
        );
        // `PAYLOAD_MAX` would cut a character in half, so that character is omitted.
        let long = format!("a{}", "é".repeat(PAYLOAD_MAX));
        let (key, text) = payload_preview(long.as_bytes());
        assert_eq!(
            (key, text.as_str().map(str::len)),
            ("payload", Some(PAYLOAD_MAX - 1))
        );
    }
}
