//! Parsing of access rules and attributes from JSON, for example from tokens or web services.

use serde_json::Value;

use crate::{Permission, Property, Rule, topic};

/// Parses access rules in one of two formats:
///
/// - an array of objects with `permission` (`deny`, `read`, `write` or `read-write`) and `filter`;
/// - an object with arrays of filters under `pub`, `sub`, `all` and `deny`.
///
/// # Errors
/// If any part is invalid. Invalid parts are never skipped, because they might be denials.
pub fn rules(json: &Value) -> Result<Vec<Rule>, String> {
    match json {
        Value::Array(rules) => rules.iter().map(rule).collect(),
        Value::Object(lists) => {
            let mut rules = Vec::new();
            for (name, filters) in lists {
                let permission = match name.as_str() {
                    "pub" => Permission::Write,
                    "sub" => Permission::Read,
                    "all" => Permission::ReadWrite,
                    "deny" => Permission::Deny,
                    _ => return Err(format!("{name:?} is not pub, sub, all or deny")),
                };
                let filters = filters.as_array().ok_or("filters must be an array")?;
                for found in filters {
                    let filter = filter(found)?;
                    rules.push(Rule { permission, filter });
                }
            }
            Ok(rules)
        }
        _ => Err("rules must be an array or an object".into()),
    }
}

fn rule(json: &Value) -> Result<Rule, String> {
    let word = json["permission"].as_str().unwrap_or_default();
    let permission = Permission::from_name(word);
    Ok(Rule {
        permission: permission.ok_or_else(|| format!("{word:?} is not a permission"))?,
        filter: filter(&json["filter"])?,
    })
}

fn filter(json: &Value) -> Result<String, String> {
    match json.as_str() {
        Some(filter) if topic::is_filter(filter) => Ok(filter.to_owned()),
        _ => Err(format!("{json} is not a topic filter")),
    }
}

/// Adds an attribute for each value in `json`.
///
/// Arrays add one attribute per element. Strings, numbers and booleans add one attribute. Other
/// values are ignored, except for `tenant`: it gets an empty value, for which the broker refuses the
/// client. Without the attribute, the client would get the topics outside the tenants.
pub fn attribute(attributes: &mut Vec<Property>, name: &str, json: &Value) {
    if name == "tenant" && texts(json).next().is_none() {
        attributes.push((name.to_owned(), String::new()));
    }
    attributes.extend(texts(json).map(|value| (name.to_owned(), value)));
}

/// Returns the values of a string, number, boolean, or array of them as text.
pub fn texts(json: &Value) -> impl Iterator<Item = String> {
    let values = match json {
        Value::Array(values) => values.as_slice(),
        value => std::slice::from_ref(value),
    };
    values.iter().filter_map(|value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(value) => Some(value.to_string()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Grant;

    #[test]
    fn rules_have_two_formats() {
        let expected = Grant::anonymous()
            .rule("deny", "a/x")
            .rule("write", "a/#")
            .rule("read", "b/+");
        let one = json!([
            {"permission": "deny", "filter": "a/x"},
            {"permission": "write", "filter": "a/#"},
            {"permission": "read", "filter": "b/+"},
        ]);
        let other = json!({"deny": ["a/x"], "pub": ["a/#"], "sub": ["b/+"]});
        assert_eq!(rules(&one).ok(), expected.rules);
        assert_eq!(rules(&other).ok(), expected.rules);
    }

    #[test]
    fn invalid_rules_are_errors() {
        for json in [
            json!("#"),
            json!([{"permission": "all", "filter": "a"}]),
            json!([{"permission": "deny", "filter": "a/#/b"}]),
            json!({"deny": "a"}),
            json!({"denied": ["a"]}),
            json!({"pub": [1]}),
        ] {
            assert!(rules(&json).is_err(), "{json}");
        }
    }

    #[test]
    fn attributes_are_converted_to_text() {
        let mut attributes = Vec::new();
        attribute(&mut attributes, "a", &json!(["x", 1, true, null, {}]));
        attribute(&mut attributes, "b", &json!("y"));
        attribute(&mut attributes, "c", &Value::Null);
        attribute(&mut attributes, "tenant", &Value::Null);
        let expected = [
            ("a", "x"),
            ("a", "1"),
            ("a", "true"),
            ("b", "y"),
            ("tenant", ""),
        ];
        assert_eq!(
            attributes,
            expected.map(|(a, b)| (a.to_owned(), b.to_owned()))
        );
    }
}
