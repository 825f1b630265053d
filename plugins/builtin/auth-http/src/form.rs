//! Encoding of HTML forms and queries.

use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

/// Content type of a form.
pub const CONTENT_TYPE: &str = "application/x-www-form-urlencoded";

/// Appends `text` with the percent-encoding of HTML forms.
pub fn encode(body: &mut String, text: &str) {
    body.extend(form_urlencoded::byte_serialize(text.as_bytes()));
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
    // The library would keep a `%` without two digits as text.
    let has_digits = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(has_digits) {
        return None;
    }
    let spaced = text.replace('+', " ");
    let decoded = percent_decode_str(&spaced).decode_utf8().ok()?;
    Some(decoded.into_owned())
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
