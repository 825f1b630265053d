//! Prints the output of commands, and formats values for it.

use std::io::{self, Write};

use dunlin_api::cluster::Node;
use dunlin_metrics::MAX_QUANTILE_MS;
use dunlin_text::printable::printable;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::table::shorten;
use crate::arguments::ApiOptions;
use crate::error::{Context, Result};

/// Maximum length of client IDs and user names in tables, in characters. `--json` prints them
/// completely.
const NAME_WIDTH: usize = 60;
/// Maximum length of topics in tables, in characters.
pub const TOPIC_WIDTH: usize = 120;

/// Prints to standard output. Exits the process if the reader has closed the pipe.
///
/// # Errors
/// The text cannot be written.
pub fn print(text: &str) -> Result<()> {
    write_or_exit(text.as_bytes())
}

/// Like [`print`], but a closed pipe only discards the text. For commands that may still fail or have work left.
///
/// # Errors
/// The text cannot be written.
pub fn print_and_continue(text: &str) -> Result<()> {
    write(text.as_bytes()).map(drop)
}

/// Prints any bytes like [`print`], with a line break unless they end with one.
///
/// # Errors
/// The bytes cannot be written.
pub fn print_line(mut line: Vec<u8>) -> Result<()> {
    if !line.ends_with(b"\n") {
        line.push(b'\n');
    }
    write_or_exit(&line)
}

fn write_or_exit(bytes: &[u8]) -> Result<()> {
    if !write(bytes)? {
        std::process::exit(0);
    }
    Ok(())
}

/// Returns false if the reader of the output, such as `head`, has closed the pipe.
fn write(bytes: &[u8]) -> Result<bool> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        written => written.map(|()| true).context("standard output"),
    }
}

/// Reads a response of the API.
///
/// # Errors
/// A known field has another type than expected.
pub fn parse<T: DeserializeOwned>(answer: &Value) -> Result<T> {
    T::deserialize(answer).context("unexpected response of the broker")
}

/// Prints a response as `describe` formats it. With `--json`, prints it unchanged, including unknown fields.
///
/// # Errors
/// The response cannot be read, or the text cannot be written.
pub fn show<T: DeserializeOwned>(
    options: &ApiOptions,
    answer: &Value,
    describe: impl FnOnce(T) -> String,
) -> Result<()> {
    if options.json {
        return print_and_continue(&format!("{answer}\n"));
    }
    print_and_continue(&describe(parse(answer)?))
}

/// Formats a text or a number for a table, and `None` as `-`.
pub fn cell(value: impl Serialize) -> String {
    match json!(value) {
        Value::Null => "-".into(),
        Value::String(text) => printable(&text).into_owned(),
        other => other.to_string(),
    }
}

/// Formats the state of a node with the words of `dunlin cluster status`.
pub fn node_state_cell(node: &Node) -> String {
    cell(node.status.as_ref().unwrap_or(&node.state))
}

/// Formats a client ID or user name for a table, with at most [`NAME_WIDTH`] characters.
pub fn name_cell(value: impl Serialize) -> String {
    shorten(cell(value), NAME_WIDTH)
}

/// Formats a topic for a table, with at most [`TOPIC_WIDTH`] characters.
pub fn topic_cell(value: impl Serialize) -> String {
    shorten(cell(value), TOPIC_WIDTH)
}

/// Formats a rate for a table, with one decimal place if it is small, or as `-` if it is missing.
pub fn rate_cell(rate: impl Into<Option<f64>>) -> String {
    match rate.into() {
        None => "-".into(),
        Some(rate) if rate < 10.0 => rate.to_string(),
        Some(rate) => format!("{rate:.0}"),
    }
}

/// Describes a delivery time in milliseconds with a larger unit, such as `19 min`. Returns `None` for less than 10 s.
pub fn describe_long_delay(milliseconds: f64) -> Option<String> {
    // Allows 1 ms of tolerance, because the history stores `MAX_QUANTILE_MS` with less precision.
    if milliseconds > MAX_QUANTILE_MS - 1.0 {
        return Some(format!("over {:.1} h", MAX_QUANTILE_MS / 3.6e6));
    }
    (milliseconds >= 10_000.0).then(|| age((milliseconds / 1e3) as u64))
}

/// Formats a list of names.
pub fn names(list: &[String]) -> String {
    list.iter().map(cell).collect::<Vec<_>>().join(", ")
}

/// Returns a line that lists the `missing` nodes, which sent no `what` (such as "response"). Empty if no node is
/// missing.
pub fn missing_nodes(what: &str, missing: &[String]) -> String {
    match missing {
        [] => String::new(),
        nodes => format!("No {what} from {}.\n", names(nodes)),
    }
}

/// Returns a line that lists the `missing` nodes, on which a change is not yet in effect. Empty if no node is missing.
pub fn pending_nodes(missing: &[String]) -> String {
    match missing {
        [] => String::new(),
        nodes => format!("Not yet in effect on {}.\n", names(nodes)),
    }
}

/// Returns one line for each warning.
pub fn warning_lines(warnings: &[String]) -> String {
    let lines = warnings
        .iter()
        .map(|warning| format!("Warning: {}\n", cell(warning)));
    lines.collect()
}

/// Formats a number of seconds in one unit, such as `5 min`.
pub fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} d", seconds / 86_400),
    }
}

/// Formats a number with a noun, such as `1 session` or `2 sessions`.
pub fn count(number: usize, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(cell("a\x1b[2J\nb"), r"a\u{1b}[2J\nb");
        assert_eq!(cell("\u{202e}7-pmup"), r"\u{202e}7-pmup");
    }
}
