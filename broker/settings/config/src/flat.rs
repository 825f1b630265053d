//! Values of a configuration by the full names of their keys.

use std::collections::BTreeMap;

use crate::Config;
use crate::schema::setting::Setting;
use crate::schema::tree::{Node, Value};

/// Configuration values by key, such as `listeners[0].address`. Non-empty tables are split into
/// their keys.
pub type FlatConfig = BTreeMap<String, Value>;

/// Returns the values of all configuration keys that differ from their default.
pub fn flatten(config: &Config) -> FlatConfig {
    fn walk(value: &Value, path: &str, out: &mut FlatConfig) {
        let is_table = |entry: &Node| matches!(entry.value, Value::Table(_));
        match value {
            Value::Table(entries) if path.is_empty() || !entries.is_empty() => {
                for (key, node) in entries {
                    let dot = if path.is_empty() { "" } else { "." };
                    walk(&node.value, &format!("{path}{dot}{key}"), out);
                }
            }
            Value::List(entries) if entries.iter().any(is_table) => {
                for (index, entry) in entries.iter().enumerate() {
                    walk(&entry.value, &format!("{path}[{index}]"), out);
                }
            }
            value => {
                out.insert(path.to_owned(), value.clone());
            }
        }
    }
    let mut out = FlatConfig::new();
    if let Some(value) = config.value() {
        walk(&value, "", &mut out);
    }
    out
}

/// Formats a configuration value as in TOML.
pub fn format_value(value: &Value) -> String {
    match value {
        Value::List(entries) => {
            let entries = entries.iter().map(|entry| entry.value.to_string());
            format!("[{}]", entries.collect::<Vec<_>>().join(", "))
        }
        Value::Table(_) => "{}".into(),
        value => value.to_string(),
    }
}
