//! Conditions for dropping messages.

use dunlin_sdk::document::Node;

use crate::path::JsonPath;

/// Comparison with the values at a path.
pub type Condition = dunlin_sdk::condition::Condition<JsonPath>;

/// Returns whether a condition is true for a payload.
pub fn holds(condition: &Condition, json: Node<'_>) -> bool {
    condition.holds_for(&condition.at.find(json), |found| found.to_value())
}

#[cfg(test)]
mod tests {
    use dunlin_sdk::document::Document;
    use serde_json::{Value, json};

    use super::*;

    fn condition(at: &str, is: &str, value: Option<Value>) -> Condition {
        let mut json = json!({"at": at, "is": is});
        if let Some(value) = value {
            json["value"] = value;
        }
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn condition_applies_to_any_value_type() {
        let json = json!({
            "n": 5, "s": "m", "list": [1, 9], "null": null, "big": 9007199254740993_u64,
        })
        .to_string();
        let document = Document::parse(json.as_bytes()).unwrap();
        let json = document.root();
        for (at, is, value, expected) in [
            ("/n", "=", json!(5.0), true),
            ("/n", "=", json!("5"), false),
            ("/n", "!=", json!("5"), true),
            ("/n", ">", json!(4.5), true),
            ("/n", ">", json!(5), false),
            ("/n", ">=", json!(5), true),
            ("/n", "<", json!("9"), false),
            ("/s", "<", json!("n"), true),
            ("/list/*", ">", json!(8), true),
            ("/list/*", ">", json!(9), false),
            ("/null", "=", json!(null), true),
            ("/big", "=", json!(9007199254740992_u64), false),
            ("/x", "=", json!(null), false),
            ("/x", "!=", json!(1), true),
            ("/x", "<=", json!(1), false),
        ] {
            let condition = condition(at, is, Some(value));
            assert_eq!(holds(&condition, json), expected, "{condition}");
        }
        for (at, is, expected) in [
            ("/n", "present", true),
            ("/null", "present", true),
            ("/x", "present", false),
            ("/x", "absent", true),
            ("/n", "absent", false),
        ] {
            assert_eq!(holds(&condition(at, is, None), json), expected, "{at} {is}");
        }
    }

    #[test]
    fn comparison_requires_a_value() {
        assert!(condition("/a", "=", None).check().is_err());
        assert!(condition("/a", "present", Some(json!(1))).check().is_err());
        assert!(condition("/a", "<", Some(json!(1))).check().is_ok());
    }
}
