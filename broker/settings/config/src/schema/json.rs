//! Converts between untyped configuration values and JSON.

use serde_json::{Number, Value as Json};

use super::tree::{MASK, Node, Origin, Secret, Value};

/// Converts JSON to a tree. Keys with the value `null` are left out.
pub fn to_node(json: &Json, origin: &Origin) -> Node {
    let value = match json {
        Json::String(text) => Value::Text(text.clone()),
        Json::Bool(flag) => Value::Bool(*flag),
        Json::Array(entries) => {
            Value::List(entries.iter().map(|entry| to_node(entry, origin)).collect())
        }
        Json::Object(entries) => {
            let given = entries.iter().filter(|(_, value)| !value.is_null());
            Value::Table(
                given
                    .map(|(key, value)| (key.clone(), to_node(value, origin)))
                    .collect(),
            )
        }
        Json::Number(_) | Json::Null => json
            .as_i64()
            .map_or_else(|| Value::Literal(json.to_string()), Value::Integer),
    };
    Node {
        value,
        origin: origin.clone(),
    }
}

/// Converts a value to JSON, in which each [`Value::Secret`] is masked.
pub fn from_value(value: &Value) -> Json {
    from_value_with(value, |_| MASK)
}

/// Converts a value to JSON, in which `show` gives the text of each [`Value::Secret`].
pub fn from_value_with(value: &Value, show: fn(&Secret) -> &str) -> Json {
    let convert = |node: &Node| from_value_with(&node.value, show);
    match value {
        Value::Text(text) | Value::Raw(text) => text.as_str().into(),
        Value::Secret(secret) => show(secret).into(),
        Value::Integer(number) => (*number).into(),
        Value::Bool(flag) => (*flag).into(),
        Value::Literal(text) => from_literal(text),
        Value::List(nodes) => nodes.iter().map(convert).collect(),
        Value::Table(entries) => entries
            .iter()
            .map(|(key, node)| (key.clone(), convert(node)))
            .collect(),
    }
}

/// Converts a float or a large integer to a number. Dates have no JSON type and become strings.
fn from_literal(text: &str) -> Json {
    if let Ok(integer) = text.parse::<u64>() {
        return integer.into();
    }
    let number = text.parse().ok().and_then(Number::from_f64);
    number.map_or_else(|| text.into(), Json::Number)
}
