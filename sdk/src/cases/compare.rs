//! Comparison of a plugin's answer with the expected one.

use serde_json::Value;

use super::read::decode;

/// Returns whether the answer `found` contains everything in `expected`.
///
/// Objects in `found` may have additional fields, but arrays must have the same length. `"next"`
/// is short for `{"next": true}`, and binary data may be a string or base64.
pub fn matches(expected: &Value, found: &Value) -> bool {
    match (expected, found) {
        (Value::Object(fields), _) if fields.len() == 1 && decode(expected).is_some() => {
            decode(expected) == decode(found)
        }
        (Value::Object(fields), Value::Object(_)) => fields.iter().all(|(name, value)| {
            name == "next" && found[name] == true || matches(value, &found[name])
        }),
        (Value::Array(expected), Value::Array(found)) => {
            let mut pairs = expected.iter().zip(found);
            expected.len() == found.len() && pairs.all(|(expected, found)| matches(expected, found))
        }
        (Value::String(next), Value::Object(found)) if next == "next" => found.contains_key("next"),
        _ => expected == found,
    }
}

/// Removes the reason from each error or outcome in a connector's answer for which the test case
/// accepts any reason.
pub fn generalize(mut answer: Value, expected: &Value) -> Value {
    if expected["error"] == true && answer["error"].is_string() {
        answer["error"] = true.into();
    }
    let outcomes = answer.get_mut("outcomes").and_then(Value::as_array_mut);
    for (index, outcome) in outcomes.into_iter().flatten().enumerate() {
        if let Some(kind) = expected["outcomes"][index].as_str()
            && outcome.get(kind).is_some()
        {
            *outcome = kind.into();
        }
    }
    answer
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cases::write::bytes;

    #[test]
    fn only_expected_fields_are_compared() {
        let actual = json!({"granted": {"username": "bob", "attributes": [["a", "b"]],
            "data": "hi", "expires_in": null}});
        for expected in [
            json!({}),
            json!({"granted": {}}),
            json!({"granted": {"username": "bob"}}),
            json!({"granted": {"attributes": [["a", "b"]], "expires_in": null}}),
            json!({"granted": {"data": {"base64": "aGk="}}}),
        ] {
            assert!(matches(&expected, &actual), "{expected}");
        }
        for expected in [
            json!({"denied": "bad-credentials"}),
            json!({"granted": {"username": "eve"}}),
            json!({"granted": {"attributes": []}}),
            json!({"granted": {"expires_in": 1}}),
            json!({"granted": {"data": {"base64": "aGg="}}}),
            json!("next"),
            json!({"next": true}),
            json!([]),
        ] {
            assert!(!matches(&expected, &actual), "{expected}");
        }
        for expected in [json!("next"), json!({"next": true}), json!({"next": null})] {
            assert!(matches(&expected, &json!({"next": true})), "{expected}");
        }
        let binary = json!({"base64": "/w=="});
        assert!(matches(&binary, &bytes(&[0xff])));
        assert!(!matches(&binary, &bytes(b"")));
    }
}
