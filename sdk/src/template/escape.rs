//! Escaping of values, so that a message can't change the structure of the result.

use percent_encoding::percent_encode;

use super::{
    error::Reason,
    syntax::{Filter, JsonContext, Placeholder, Source},
    value::Value,
};
use crate::{encoding::PERCENT_ENCODED, scan};

/// Maximum size of a result, unless its kind has a lower limit.
pub const MAX_OUTPUT_BYTES: usize = 16 << 20;

/// Maximum size of a URL or a header value. Common HTTP servers refuse longer lines.
const MAX_HTTP_BYTES: usize = 8 << 10;

/// Maximum size of a topic name (MQTT 5, 4.7.3).
const MAX_TOPIC_BYTES: usize = 65_535;

pub const IN_ESCAPE_SEQUENCE: &str = "a placeholder cannot be part of an escape sequence";

/// Kind of result, which determines how values are escaped. Literal text is never changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Escape {
    /// Values are copied, including binary payloads. At most 16 MiB.
    None,
    /// Within a JSON string, a value is escaped text. Elsewhere, it is one JSON value without line
    /// breaks. At most 16 MiB.
    Json,
    /// Values are percent-encoded, and can't form a path segment that is empty, `.` or `..`. At most
    /// 8 KiB.
    Url,
    /// Values must not contain control characters. At most 8 KiB.
    Header,
    /// MQTT topic name. Values must not contain wildcards or U+0000, or start the topic with `$`.
    /// Only values from the message's topic, from the plugin's own placeholders and with the filter
    /// `levels` may contain slashes. `levels` also percent-encodes wildcards. `null` is a missing value.
    Topic,
}

/// Result that is being appended to a buffer.
pub struct Output<'b> {
    buffer: &'b mut Vec<u8>,
    start: usize,
    limit: usize,
    escape: Escape,
    /// Offset at which a placeholder's value was inserted into the URL's path. The path segment
    /// around it must still be checked for being empty, `.` or `..`.
    unchecked_segment: Option<usize>,
}

impl<'b> Output<'b> {
    pub fn new(buffer: &'b mut Vec<u8>, escape: Escape) -> Self {
        Output {
            start: buffer.len(),
            buffer,
            limit: match escape {
                Escape::None | Escape::Json => MAX_OUTPUT_BYTES,
                Escape::Url | Escape::Header => MAX_HTTP_BYTES,
                Escape::Topic => MAX_TOPIC_BYTES,
            },
            escape,
            unchecked_segment: None,
        }
    }

    pub fn literal(&mut self, text: &str) -> Result<(), Reason> {
        self.push(text.as_bytes())?;
        if self.unchecked_segment.is_some() && text.contains(['/', '?', '#']) {
            self.check_segment()?;
        }
        Ok(())
    }

    pub fn value(&mut self, placeholder: &Placeholder, value: &Value<'_>) -> Result<(), Reason> {
        let text = || value.as_str().ok_or(Reason::NotUtf8);
        match (self.escape, placeholder.json) {
            (Escape::None, _) => self.push(value.as_bytes()),
            (Escape::Json, JsonContext::Value) => self.json_value(value),
            (Escape::Json, JsonContext::String) => self.json_text(text()?),
            (Escape::Url, _) if !placeholder.after_percent => self.url(value.as_bytes()),
            (Escape::Json | Escape::Url, _) => Err(Reason::Forbidden(IN_ESCAPE_SEQUENCE)),
            (Escape::Header, _) if text()?.contains(char::is_control) => Err(Reason::Forbidden(
                "a header must not contain control characters",
            )),
            (Escape::Header, _) => self.push(value.as_bytes()),
            (Escape::Topic, _) if *value == Value::Null && !placeholder.has_default() => {
                Err(Reason::Missing)
            }
            (Escape::Topic, _)
                if placeholder.filters.contains(&Filter::Levels)
                    && text()?.contains(['+', '#']) =>
            {
                let encoded = text()?.replace('+', "%2B").replace('#', "%23");
                self.topic(placeholder, &encoded)
            }
            (Escape::Topic, _) => self.topic(placeholder, text()?),
        }
    }

    /// Removes the slash before a `{#}` that matches no levels.
    pub fn remove_slash(&mut self) {
        if self.written().ends_with(b"/") {
            self.buffer.pop();
        }
    }

    pub fn finish(mut self) -> Result<(), Reason> {
        if self.escape == Escape::Topic && self.written().is_empty() {
            return Err(Reason::Forbidden("the topic must not be empty"));
        }
        self.check_segment()
    }

    fn written(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    fn push(&mut self, bytes: &[u8]) -> Result<(), Reason> {
        if self.buffer.len() - self.start + bytes.len() > self.limit {
            return Err(Reason::TooLong(self.limit));
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    fn json_value(&mut self, value: &Value<'_>) -> Result<(), Reason> {
        match value {
            Value::Bytes(_) => Err(Reason::NotUtf8),
            Value::Text(text) => {
                self.push(b"\"")?;
                self.json_text(text)?;
                self.push(b"\"")
            }
            // Valid JSON has line breaks only between tokens.
            Value::Json(json) => {
                let mut lines = json.as_bytes().split(|byte| matches!(byte, b'\n' | b'\r'));
                lines.try_for_each(|line| self.push(line))
            }
            _ => self.push(value.as_bytes()),
        }
    }

    fn json_text(&mut self, text: &str) -> Result<(), Reason> {
        let mut rest = text.as_bytes();
        while let at = scan::skip_plain_text(rest, 0)
            && at < rest.len()
        {
            self.push(&rest[..at])?;
            match rest[at] {
                b'\n' => self.push(b"\\n"),
                b'\r' => self.push(b"\\r"),
                b'\t' => self.push(b"\\t"),
                byte @ (b'"' | b'\\') => self.push(&[b'\\', byte]),
                byte => self.push(format!("\\u{byte:04x}").as_bytes()),
            }?;
            rest = &rest[at + 1..];
        }
        self.push(rest)
    }

    fn url(&mut self, bytes: &[u8]) -> Result<(), Reason> {
        if !self.written().iter().any(|b| matches!(b, b'?' | b'#')) {
            let offset = self.written().len();
            self.unchecked_segment.get_or_insert(offset);
        }
        percent_encode(bytes, PERCENT_ENCODED).try_for_each(|part| self.push(part.as_bytes()))
    }

    /// Refuses a URL path segment with an inserted value if it is empty, `.` or `..`, because
    /// servers normalize such segments, which changes the path. They do so even if the dots are
    /// percent-encoded.
    fn check_segment(&mut self) -> Result<(), Reason> {
        let Some(offset) = self.unchecked_segment.take() else {
            return Ok(());
        };
        let url = self.written();
        let before = url.iter().take(offset).rposition(|byte| *byte == b'/');
        let rest = &url[before.map_or(0, |slash| slash + 1)..];
        let mut segments = rest.split(|byte| matches!(byte, b'/' | b'?' | b'#'));
        let mut segment = segments.next().unwrap_or_default();
        for _ in 0..2 {
            if let [b'.', rest @ ..] | [b'%', b'2', b'e' | b'E', rest @ ..] = segment {
                segment = rest;
            }
        }
        if segment.is_empty() {
            let reason = "a value must not form a path segment that is empty, `.` or `..`";
            return Err(Reason::Forbidden(reason));
        }
        Ok(())
    }

    fn topic(&mut self, placeholder: &Placeholder, text: &str) -> Result<(), Reason> {
        let source = &placeholder.source;
        let has_levels = matches!(
            source,
            Source::Topic | Source::Levels(_) | Source::MultiWildcard(_) | Source::Named(_)
        ) || placeholder.filters.contains(&Filter::Levels);
        // `{1}` and `{#}` may start the topic with `$`, because the configured topic filter
        // restricts their values.
        let is_wildcard = matches!(source, Source::SingleWildcard(_) | Source::MultiWildcard(_));
        let reason = if text.bytes().any(|byte| matches!(byte, b'+' | b'#' | 0)) {
            "a topic must not contain wildcards or U+0000"
        } else if !has_levels && text.bytes().any(|byte| byte == b'/') {
            "a topic level must not contain a slash"
        } else if !is_wildcard && text.starts_with('$') && self.written().is_empty() {
            "a value must not start a topic with $"
        } else {
            return self.push(text.as_bytes());
        };
        Err(Reason::Forbidden(reason))
    }
}
