//! Prints the output of commands, and formats values for it.

use std::io::{self, Write};

use dunlin_metrics::MAX_QUANTILE_MS;
use dunlin_text::printable::printable;
use serde_json::Value;

use super::table::shorten;

/// Maximum length of client IDs and user names in tables, in characters. `--json` prints them
/// completely.
const NAME_WIDTH: usize = 60;
/// Maximum length of topics in tables, in characters.
pub const TOPIC_WIDTH: usize = 120;

/// Prints to standard output. Exits the process if the reader has closed the pipe.
///
/// # Errors
/// The text cannot be written.
pub fn print(text: &str) -> Result<(), String> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        // The reader of the output, such as `head`, has closed the pipe.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        written => written.map_err(|error| format!("standard output: {error}")),
    }
}

/// Formats a JSON value for a table.
pub fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => printable(text).into_owned(),
        other => other.to_string(),
    }
}

/// Formats the state of a node with the words of `dunlin cluster status`. Brokers of version 0.1 have only `state`.
pub fn node_state_cell(node: &Value) -> String {
    cell(node.get("status").unwrap_or(&node["state"]))
}

/// Formats a client ID or user name for a table, with at most [`NAME_WIDTH`] characters.
pub fn name_cell(value: &Value) -> String {
    shorten(cell(value), NAME_WIDTH)
}

/// Formats a topic for a table, with at most [`TOPIC_WIDTH`] characters.
pub fn topic_cell(value: &Value) -> String {
    shorten(cell(value), TOPIC_WIDTH)
}

/// Formats a rate for a table, with one decimal place if it is small, or as `-` if it is missing.
pub fn rate_cell(value: &Value) -> String {
    match value.as_f64() {
        None => "-".into(),
        Some(rate) if rate < 10.0 => rate.to_string(),
        Some(rate) => format!("{rate:.0}"),
    }
}

/// Describes a delivery time in milliseconds that is too long for the broker to measure. Returns `None` for others.
pub fn unmeasured_delay(milliseconds: f64) -> Option<String> {
    // The history has less precision than the bound.
    (milliseconds > MAX_QUANTILE_MS - 0.1).then(|| format!("over {:.0} s", MAX_QUANTILE_MS / 1e3))
}

/// Returns a line with the nodes that did not respond, or an empty string if all did.
pub fn missing_nodes(answer: &Value) -> String {
    let missing = answer["missing"].as_array().into_iter().flatten();
    let missing: Vec<_> = missing.map(cell).collect();
    if missing.is_empty() {
        String::new()
    } else {
        format!("No response from {}.\n", missing.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(cell(&json!("a\x1b[2J\nb")), r"a\u{1b}[2J\nb");
        assert_eq!(cell(&json!("\u{202e}7-pmup")), r"\u{202e}7-pmup");
    }
}
