//! Formats log lines as text or JSON. When many clients reconnect at once, each one is logged, so the code mostly
//! avoids `std::fmt`.

use std::borrow::Cow;
use std::fmt::{self, Debug, Write};
use std::time::{SystemTime, UNIX_EPOCH};

use dunlin_config::LogFormat;
use dunlin_text::printable::{all_bytes, printable};
use serde_json::Value as Json;
use tracing::Event;
use tracing::field::{Field, Visit};

use crate::node_identity::{add_names_to_node_ids, name_of_node};

/// Format of log lines.
#[derive(Clone, Copy, Debug)]
pub struct LineFormat {
    pub format: LogFormat,
    pub timestamps: bool,
}

impl LineFormat {
    /// Formats an event as a log line, including the line end.
    pub fn line(self, event: &Event<'_>, now: SystemTime) -> String {
        let mut line = String::with_capacity(256);
        let level = event.metadata().level().as_str();
        match self.format {
            LogFormat::Text => {
                if self.timestamps {
                    push_timestamp(&mut line, now);
                    line.push(' ');
                }
                line.push_str(&"     "[level.len()..]);
                line.push_str(level);
                event.record(&mut TextVisitor(&mut line));
            }
            LogFormat::Json => {
                line.push('{');
                if self.timestamps {
                    line.push_str(r#""timestamp":""#);
                    push_timestamp(&mut line, now);
                    line.push_str(r#"","#);
                }
                line.push_str(r#""level":""#);
                line.push_str(level);
                line.push('"');
                event.record(&mut JsonVisitor(&mut line));
                line.push('}');
            }
        }
        line.push('\n');
        line
    }

    /// Adds a field to the end of a line that [`LineFormat::line`] has returned.
    pub fn append_field(self, line: &mut String, name: &str, value: &str) {
        line.pop();
        // Writing to a string cannot fail.
        let _ = match self.format {
            LogFormat::Text => writeln!(line, " {name}={value:?}"),
            LogFormat::Json => {
                line.pop();
                writeln!(line, r#","{name}":{}}}"#, Json::from(value))
            }
        };
    }
}

/// Log fields whose values are chosen by clients.
const CLIENT_FIELDS: [&str; 4] = ["client_id", "user", "topic", "value"];
/// Maximum length in bytes of a logged value that a client has chosen. MQTT allows 65,535.
const MAX_CLIENT_VALUE_BYTES: usize = 256;
/// Maximum length in bytes of a log message, and of logged values that clients can't choose.
const MAX_FIELD_BYTES: usize = 8 * 1024;

/// Log fields that contain the ID of a node. The log shows the node's name, and the ID in a field with the suffix `_id`.
const NODE_FIELDS: [&str; 2] = ["node", "sender"];
/// Log fields with errors, which may mention nodes by their ID.
const ERROR_FIELDS: [&str; 2] = ["error", "reason"];
/// Log fields that contain a list of strings. JSON logs show them as arrays.
const LIST_FIELDS: [&str; 4] = ["addresses", "missing", "seeds", "waiting_for"];

/// Returns the name and the ID of the node in a field, if the field contains a known node.
fn named_node(field: &Field, value: &dyn Debug) -> Option<(String, String)> {
    let id = NODE_FIELDS
        .contains(&field.name())
        .then(|| format!("{value:?}"))?;
    Some((name_of_node(&id)?, id))
}

fn max_bytes(field: &Field) -> usize {
    if CLIENT_FIELDS.contains(&field.name()) {
        MAX_CLIENT_VALUE_BYTES
    } else {
        MAX_FIELD_BYTES
    }
}

fn truncated(text: &str, max_bytes: usize) -> Cow<'_, str> {
    if text.len() > max_bytes {
        format!("{}...", &text[..text.floor_char_boundary(max_bytes)]).into()
    } else {
        text.into()
    }
}

/// Appends a time in UTC according to RFC 3339.
fn push_timestamp(line: &mut String, now: SystemTime) {
    // The library panics for times before 1970.
    let time = humantime::format_rfc3339_micros(now.max(UNIX_EPOCH));
    let _ = write!(line, "{time}");
}

/// Writes the log message, then ` key=value` for each field. Strings are quoted.
struct TextVisitor<'a>(&'a mut String);

impl TextVisitor<'_> {
    fn name(&mut self, field: &Field) {
        self.0.push(' ');
        if field.name() != "message" {
            self.0.push_str(field.name());
            self.0.push('=');
        }
    }
}

impl Visit for TextVisitor<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.name(field);
        let value = &*truncated(value, max_bytes(field));
        let is_plain = |byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
        if all_bytes(value, is_plain) {
            self.0.push('"');
            self.0.push_str(value);
            self.0.push('"');
        } else {
            let _ = write!(self.0, "{value:?}");
        }
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.name(field);
        self.0.push_str(if value { "true" } else { "false" });
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if let Some((name, id)) = named_node(field, value) {
            self.record_str(field, &name);
            let _ = write!(self.0, " {}_id={id}", field.name());
            return;
        }
        self.name(field);
        let line = &mut *self.0;
        let start = line.len();
        let mut out = BoundedWriter {
            line,
            end: start + max_bytes(field),
        };
        let written = if ERROR_FIELDS.contains(&field.name()) {
            out.write_str(&add_names_to_node_ids(&format!("{value:?}")))
        } else {
            write!(out, "{value:?}")
        };
        // The value has no quotes, so characters that could end the line or control a terminal must be escaped.
        if let Cow::Owned(escaped) = printable(&line[start..]) {
            line.replace_range(start.., &escaped);
        }
        if written.is_err() {
            line.push_str("...");
        }
    }
}

/// Appends to a line up to a maximum length, and fails if more is written.
struct BoundedWriter<'a> {
    line: &'a mut String,
    /// Maximum length of the line in bytes.
    end: usize,
}

impl Write for BoundedWriter<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let remaining = self.end - self.line.len();
        if text.len() <= remaining {
            self.line.push_str(text);
            return Ok(());
        }
        self.line
            .push_str(&text[..text.floor_char_boundary(remaining)]);
        self.end = self.line.len();
        Err(fmt::Error)
    }
}

/// Writes `,"key":value` for each field of an event.
struct JsonVisitor<'a>(&'a mut String);

impl JsonVisitor<'_> {
    fn field(&mut self, field: &Field, value: impl Into<Json>) {
        let _ = write!(self.0, r#","{}":{}"#, field.name(), value.into());
    }
}

impl Visit for JsonVisitor<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.field(field, &*truncated(value, max_bytes(field)));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.field(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.field(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.field(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.field(field, value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if let Some((name, id)) = named_node(field, value) {
            self.record_str(field, &name);
            let _ = write!(self.0, r#","{}_id":"{id}""#, field.name());
            return;
        }
        let text = format!("{value:?}");
        // The debug format of a list of printable strings is valid JSON.
        if LIST_FIELDS.contains(&field.name())
            && text.len() <= MAX_FIELD_BYTES
            && let Ok(list) = serde_json::from_str::<Vec<String>>(&text)
        {
            self.field(field, list);
        } else if ERROR_FIELDS.contains(&field.name()) {
            self.record_str(field, &add_names_to_node_ids(&text));
        } else {
            self.record_str(field, &text);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    use tracing::level_filters::LevelFilter;

    use super::super::subscriber;
    use super::*;

    /// Returns the log output of a function at 2026-02-03 04:05:06.000007.
    fn logged(format: LogFormat, log: impl FnOnce()) -> String {
        let lines: Arc<Mutex<String>> = Arc::default();
        let written = lines.clone();
        let subscriber = subscriber(LevelFilter::INFO, move |event| {
            let format = LineFormat {
                format,
                timestamps: true,
            };
            let now = UNIX_EPOCH + Duration::from_micros(1_770_091_506_000_007);
            written.lock().unwrap().push_str(&format.line(event, now));
        });
        tracing::subscriber::with_default(subscriber, log);
        lines.lock().unwrap().clone()
    }

    #[test]
    fn a_field_can_be_appended_in_both_formats() {
        let appended = |format| {
            let mut line = logged(format, || tracing::info!("ready"));
            let timestamps = true;
            LineFormat { format, timestamps }.append_field(&mut line, "name", "a \"b\"");
            line
        };
        assert!(appended(LogFormat::Text).ends_with("ready name=\"a \\\"b\\\"\"\n"));
        let json: Json = serde_json::from_str(&appended(LogFormat::Json)).unwrap();
        assert_eq!(json["name"], "a \"b\"");
    }

    #[test]
    fn text_starts_with_the_message_and_quotes_strings() {
        let text = logged(LogFormat::Text, || {
            let error = std::io::Error::other("broken \x1b[2J");
            tracing::warn!(client_id = "a \"b\"\n", user = None::<&str>, %error, keep_alive = 60, "gone");
            tracing::debug!("not this one");
        });
        let expected = r#"2026-02-03T04:05:06.000007Z  WARN gone client_id="a \"b\"\n" error=broken \u{1b}[2J keep_alive=60"#;
        assert_eq!(text, format!("{expected}\n"));
    }

    #[test]
    fn json_keeps_numbers_and_booleans() {
        let text = logged(LogFormat::Json, || {
            tracing::info!(client_id = "a \"b\"\n", clean = true, n = 7, at = ?Some(1), "here");
        });
        let expected = r#"{"timestamp":"2026-02-03T04:05:06.000007Z","level":"INFO","message":"here","client_id":"a \"b\"\n","clean":true,"n":7,"at":"Some(1)"}"#;
        assert_eq!(text, format!("{expected}\n"));
    }

    #[test]
    fn json_has_arrays_for_lists() {
        let missing = vec!["a: \"b\"".to_owned(), "c".to_owned()];
        let text = logged(LogFormat::Json, || tracing::info!(?missing, "here"));
        let line: Json = serde_json::from_str(&text).unwrap();
        assert_eq!(line["missing"], Json::from(missing));
    }

    #[test]
    fn values_cannot_start_a_new_line() {
        let forged = "x\n2026-12-24T09:00:00.000000Z ERROR the disk failed\r\u{2028}";
        let text = logged(LogFormat::Text, || {
            tracing::info!(
                value = forged,
                shown = %forged,
                debugged = ?Some(forged),
                array = ?forged.as_bytes(),
                "said {forged}"
            );
        });
        assert_eq!(text.matches('\n').count(), 1, "{text}");
        assert!(
            !text.contains(['\r', '\u{2028}']) && text.contains(r"shown=x\n2026"),
            "{text}"
        );
        let text = logged(
            LogFormat::Json,
            || tracing::info!(shown = %forged, "said {forged}"),
        );
        let line: Json = serde_json::from_str(&text).unwrap();
        assert_eq!(line["shown"], forged);
        assert_eq!(line["message"], format!("said {forged}"));
    }

    #[test]
    fn long_fields_are_truncated() {
        let long = "\u{e4}".repeat(30_000);
        for format in [LogFormat::Text, LogFormat::Json] {
            let text = logged(
                format,
                || tracing::info!(client_id = long, user = %long, topic = ?long, "here"),
            );
            assert!(text.len() < 1000, "{text}");
            assert_eq!(text.matches("...").count(), 3, "{text}");
            let text = logged(format, || {
                tracing::info!(cause = long, error = %long, "{long}");
            });
            assert!(text.len() < 3 * MAX_FIELD_BYTES + 200, "{}", text.len());
            assert_eq!(text.matches("...").count(), 3);
            let text = logged(format, || {
                tracing::info!(cause = &long[..MAX_FIELD_BYTES], "here")
            });
            assert!(text.contains(&long[..MAX_FIELD_BYTES]) && !text.contains("..."));
        }
    }
}
