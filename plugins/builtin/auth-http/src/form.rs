//! Encoding of HTML forms and queries.

use serde_json::{Map, Value};

/// Content type of a form.
pub const CONTENT_TYPE: &str = "application/x-www-form-urlencoded";

/// Appends `text` with the percent-encoding of HTML forms.
pub fn encode(body: &mut String, text: &str) {
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'*' => {
                body.push(char::from(byte));
            }
            b' ' => body.push('+'),
            _ => body.push_str(&format!("%{byte:02X}")),
        }
    }
}

/// Parses a form into fields with string values.
///
/// # Errors
/// If the encoding is invalid, or a field is repeated.
pub fn parse(body: &[u8]) -> Result<Map<String, Value>, String> {
    let mut fields = Map::new();
    let body = str::from_utf8(body).map_err(|_| "the form is not UTF-8")?;
    for field in body.split('&').filter(|field| !field.is_empty()) {
        let (name, value) = field.split_once('=').unwrap_or((field, ""));
        let decoded = decode(name).zip(decode(value));
        let (name, value) = decoded.ok_or("the form has an invalid percent-encoding")?;
        if fields.contains_key(&name) {
            return Err(format!("the form repeats the field `{name:.64}`"));
        }
        fields.insert(name, value.into());
    }
    Ok(fields)
}

fn decode(text: &str) -> Option<String> {
    let mut decoded = Vec::new();
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        decoded.push(match byte {
            b'+' => b' ',
            b'%' => u8::try_from(digit()? * 16 + digit()?).ok()?,
            byte => byte,
        });
    }
    String::from_utf8(decoded).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_values_are_decoded() {
        let mut body = String::from("flag&a=");
        encode(&mut body, "é &=%+");
        let fields = parse(body.as_bytes()).unwrap();
        assert_eq!(
            Value::from(fields),
            serde_json::json!({"flag": "", "a": "é &=%+"})
        );
    }

    #[test]
    fn ambiguous_forms_are_errors() {
        for body in ["a=%", "a=%4", "a=%+1", "a=%FF", "a=1&a=2"] {
            assert!(parse(body.as_bytes()).is_err(), "{body}");
        }
    }
}
