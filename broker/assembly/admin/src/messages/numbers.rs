//! Finds the numbers in a payload, for charts.

use dunlin_api::messages::Payload;
use dunlin_api::topics::PayloadNumber;
use dunlin_sdk::template::Value;
use serde::de::IgnoredAny;

/// Maximum number of fields that a response lists for a message or a chart.
pub const MAX_FIELDS: usize = 50;
/// Maximum size of the name of a field. Numbers with a longer path are ignored.
const MAX_FIELD_BYTES: usize = 256;
/// Maximum size of a number that keeps its published text.
const MAX_TEXT_BYTES: usize = 64;
/// Field of a payload that is a plain number.
const WHOLE_PAYLOAD: &str = "payload";
/// Maximum number of nested JSON objects and arrays around a number.
const MAX_DEPTH: usize = 4;
/// Size from which the distance between two numbers could overflow.
const MAX_MAGNITUDE: f64 = 1e300;

/// Returns the first numbers in a payload of `payload_bytes`, or `None` if it has none or was cut off.
pub fn list(content: &Payload, payload_bytes: usize) -> Option<Vec<PayloadNumber>> {
    let payload = content
        .payload
        .as_deref()
        .filter(|text| text.len() == payload_bytes)?;
    let mut numbers = Vec::new();
    for_each(payload.as_bytes(), |field, value, text| {
        if numbers.len() < MAX_FIELDS {
            numbers.push(PayloadNumber {
                field: field.into(),
                value,
                text: text.into(),
            });
        }
    });
    (!numbers.is_empty()).then_some(numbers)
}

/// Calls `visit` with the field, the value and the text of each number.
pub fn for_each(payload: &[u8], mut visit: impl FnMut(&str, f64, &str)) {
    let text = str::from_utf8(payload).unwrap_or_default().trim();
    let value = if text.starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok()
    {
        Value::Json(text)
    } else {
        Value::Number(text.into())
    };
    walk(&value, &mut String::new(), 0, &mut visit);
}

fn walk(
    value: &Value<'_>,
    path: &mut String,
    depth: usize,
    visit: &mut impl FnMut(&str, f64, &str),
) {
    if let Value::Number(text) = value
        && let Ok(number) = text.parse::<f64>()
        && number.abs() < MAX_MAGNITUDE
        && path.len() <= MAX_FIELD_BYTES
    {
        let field = if path.is_empty() {
            WHOLE_PAYLOAD
        } else {
            path.as_str()
        };
        if text.len() <= MAX_TEXT_BYTES {
            visit(field, number, text);
        } else {
            visit(field, number, &format!("{number:e}"));
        }
    }
    if depth == MAX_DEPTH {
        return;
    }
    let length = path.len();
    let mut descend = |key: &str, inner: &Value<'_>| {
        if depth > 0 {
            path.push('.');
        }
        path.push_str(key);
        walk(inner, path, depth + 1, visit);
        path.truncate(length);
    };
    for (name, inner) in value.members().into_iter().flatten() {
        descend(&name, &inner);
    }
    for (index, inner) in value.elements().into_iter().flatten().enumerate() {
        descend(&index.to_string(), &inner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_their_text_and_get_their_path() {
        for (payload, expected) in [
            (" 21.50\n", "payload=21.50"),
            ("-.5e1", "payload=-.5e1"),
            (
                r#"{"a": 1.10, "m": {"rpm": [5, null, 7]}}"#,
                "a=1.10 m.rpm.0=5 m.rpm.2=7",
            ),
            (r#"{"\u00b0C": 3, "text": "4", "on": true}"#, "°C=3"),
            ("[[[[1, [2]]]]]", "0.0.0.0=1"),
            (r#"{"a": 1"#, ""),
            ("1e400", ""),
            ("NaN", ""),
            ("30,5", ""),
            ("", ""),
        ] {
            let mut found = Vec::new();
            for_each(payload.as_bytes(), |field, _, text| {
                found.push(format!("{field}={text}"));
            });
            assert_eq!(found.join(" "), expected, "{payload}");
        }
    }

    #[test]
    fn lists_are_bounded_and_need_the_whole_payload() {
        let text = format!("[1.5{}{}]", "0".repeat(100), ",7".repeat(100));
        let content = Payload {
            payload: Some(text.clone()),
            ..Payload::default()
        };
        let numbers = list(&content, text.len()).expect("numbers");
        assert_eq!(numbers.len(), MAX_FIELDS);
        assert_eq!(numbers[0].text, "1.5e0");
        assert_eq!(list(&content, text.len() + 1), None);
    }
}
