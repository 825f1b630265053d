//! Converts configurations to TOML.

use crate::Config;
use crate::schema::setting::Setting;
use crate::schema::tree::{MASK, Node, Value};

/// Formats a configuration as TOML. Keys with default values are omitted, and secrets are masked.
/// Without secrets, the TOML parses to the same configuration.
pub fn to_toml(config: &Config) -> String {
    let mut out = String::new();
    if let Some(Value::Table(entries)) = config.value() {
        table(&entries, "", &mut out);
    }
    out
}

/// Like [`to_toml`], but lists every listener with its address, even if that is the default.
pub fn to_toml_with_addresses(config: &Config) -> String {
    let listeners = config.listeners.iter().map(|listener| {
        let address = Node::from_value(Value::Text(listener.address.to_string()));
        let mut keys = vec![("address".to_owned(), address)];
        if let Some(Value::Table(others)) = listener.value() {
            keys.extend(others.into_iter().filter(|(key, _)| key != "address"));
        }
        Node::from_value(Value::Table(keys))
    });
    let listeners = Node::from_value(Value::List(listeners.collect()));
    let mut entries = vec![("listeners".to_owned(), listeners)];
    if let Some(Value::Table(others)) = config.value() {
        entries.extend(others.into_iter().filter(|(key, _)| key != "listeners"));
    }
    let mut out = String::new();
    table(&entries, "", &mut out);
    out
}

/// Writes the entries of a table: first scalars, as TOML requires, then nested tables with their
/// headers.
pub(crate) fn table(entries: &[(String, Node)], path: &str, out: &mut String) {
    let (tables, scalars): (Vec<_>, Vec<_>) = entries
        .iter()
        .partition(|(_, node)| has_header(&node.value));
    for (key, node) in scalars {
        out.push_str(&format!("{} = {}\n", key_text(key), inline(&node.value)));
    }
    for (key, node) in tables {
        let path = if path.is_empty() {
            key_text(key)
        } else {
            format!("{path}.{}", key_text(key))
        };
        match &node.value {
            Value::Table(entries) => section(entries, &path, &format!("[{path}]"), out),
            Value::List(rows) => {
                for row in rows {
                    if let Value::Table(entries) = &row.value {
                        section(entries, &path, &format!("[[{path}]]"), out);
                    }
                }
            }
            _ => {}
        }
    }
}

fn section(entries: &[(String, Node)], path: &str, header: &str, out: &mut String) {
    // The headers of nested tables imply the table around them.
    let has_only_tables =
        !entries.is_empty() && entries.iter().all(|(_, node)| has_header(&node.value));
    if has_only_tables && !header.starts_with("[[") {
        return table(entries, path, out);
    }
    if !out.is_empty() {
        out.push('\n');
    }
    out.push_str(header);
    out.push('\n');
    table(entries, path, out);
}

fn has_header(value: &Value) -> bool {
    match value {
        Value::Table(_) => true,
        Value::List(rows) => {
            let is_table = |row: &Node| matches!(row.value, Value::Table(_));
            !rows.is_empty() && rows.iter().all(is_table)
        }
        _ => false,
    }
}

pub(crate) fn inline(value: &Value) -> String {
    match value {
        Value::Text(text) | Value::Raw(text) => quote(text),
        Value::Integer(number) => number.to_string(),
        Value::Bool(yes) => yes.to_string(),
        Value::Literal(text) => text.clone(),
        Value::Secret(_) => quote(MASK),
        Value::List(entries) => {
            let entries: Vec<_> = entries.iter().map(|node| inline(&node.value)).collect();
            format!("[{}]", entries.join(", "))
        }
        Value::Table(entries) => {
            let entry = |(key, node): &(String, Node)| {
                format!("{} = {}", key_text(key), inline(&node.value))
            };
            let entries: Vec<_> = entries.iter().map(entry).collect();
            format!("{{ {} }}", entries.join(", "))
        }
    }
}

/// Quotes a key if TOML requires it. Keys in plugin settings may contain any text.
pub(crate) fn key_text(key: &str) -> String {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if !key.is_empty() && key.bytes().all(fits) {
        key.to_owned()
    } else {
        quote(key)
    }
}

/// Formats text as a TOML basic string.
fn quote(text: &str) -> String {
    let mut out = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            control if control.is_control() => {
                out.push_str(&format!("\\u{:04X}", u32::from(control)));
            }
            other => out.push(other),
        }
    }
    out.push('"');
    out
}
