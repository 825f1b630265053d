//! Rules of the plugin `builtin:rules` for editors. Their conditions have `value_text` in place of `value`, because the
//! JSON of a browser rounds large numbers.

use std::path::Path;

use dunlin_config::managed::{format_value, parse_toml};
use serde_json::{Map, Value};

/// Returns the rules of a plugin with `value_text`, or `None` for other objects.
pub fn rules_of(object: &Value) -> Option<Vec<Map<String, Value>>> {
    if object["path"] != "builtin:rules" {
        return None;
    }
    let rules = object["config"]["rules"].as_array().into_iter().flatten();
    let mut rules = Vec::from_iter(rules.filter_map(Value::as_object).cloned());
    for rule in &mut rules {
        for condition in conditions(rule) {
            if let Some(value) = condition.remove("value").filter(|value| !value.is_null()) {
                condition.insert("value_text".into(), format_value(&value).into());
            }
        }
    }
    Some(rules)
}

/// Replaces each `value_text` of a rule with its `value`.
///
/// # Errors
/// A text is not exactly one value, or its condition can never be true.
pub fn read_values(rule: &mut Map<String, Value>) -> Result<(), String> {
    for condition in conditions(rule) {
        let Some(text) = condition.remove("value_text") else {
            continue;
        };
        let text = text.as_str().ok_or("when: `value_text` must be a string")?;
        let value = parse(text.trim()).ok_or_else(|| {
            format!(
                "when: cannot read the value `{text}`; write a number such as 0.5 with up to 19 digits, true, false, or a text in quotes"
            )
        })?;
        let operator = condition.get("is").and_then(Value::as_str);
        let is_ordering = matches!(operator, Some("<" | "<=" | ">" | ">="));
        if is_ordering && (value.is_boolean() || value.is_array()) {
            return Err(format!(
                "when: nothing is less or greater than `{text}`; use = or !="
            ));
        }
        condition.insert("value".into(), value);
    }
    Ok(())
}

fn conditions(rule: &mut Map<String, Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    let list = rule.get_mut("when").and_then(Value::as_array_mut);
    list.into_iter().flatten().filter_map(Value::as_object_mut)
}

fn parse(text: &str) -> Option<Value> {
    // With an entry after the value, `30#5` is an error, and not a number with a comment.
    let table = parse_toml(Path::new(""), &format!("list = [{text}, 0]")).ok()?;
    let [value, _] = table["list"].as_array()?.as_slice() else {
        return None;
    };
    // Dates and `inf` would become texts.
    (value.is_string() == text.starts_with(['"', '\''])).then(|| value.clone())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(text: &str) -> Result<Value, String> {
        let mut rule = json!({ "when": [{ "is": ">", "value_text": text }] });
        read_values(rule.as_object_mut().unwrap()).map(|()| rule)
    }

    #[test]
    fn values_keep_their_digits() {
        for text in [
            "30",
            "-0.5",
            "9007199254740993",
            "18446744073709551615",
            "\"30,5\"",
        ] {
            let rule = read(text).expect(text);
            assert_eq!(rule["when"][0]["value"].to_string(), text);
            let plugin = json!({ "path": "builtin:rules", "config": { "rules": [rule] } });
            let shown = rules_of(&plugin).unwrap();
            assert_eq!(shown[0]["when"], json!([{ "is": ">", "value_text": text }]));
        }
    }

    #[test]
    fn nothing_is_rounded_or_becomes_a_text() {
        for text in [
            "89014103211118510720",
            "30,5",
            ".5",
            "30,",
            "30#5",
            "on",
            "inf",
            "",
            "true",
        ] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
