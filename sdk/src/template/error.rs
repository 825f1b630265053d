//! Errors in templates, and in messages that don't fit a template.

use std::{error::Error, fmt};

use crate::{scan::TOO_DEEP, sparkplug};

/// Number of characters that an error shows before and after its position.
const EXCERPT_CHARS: usize = 60;

/// Error in the text of a template. Displayed with an excerpt, and a caret below the position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    /// Description of the error.
    pub reason: String,
    /// Line in the template, from 1.
    pub line: usize,
    /// Character in the line, from 1.
    pub column: usize,
    excerpt: String,
}

impl ParseError {
    /// Creates an error at a byte offset of the template.
    pub(super) fn new(template: &str, offset: usize, reason: impl Into<String>) -> Self {
        let (mut line, mut column, mut line_start) = (1, 1, 0);
        for (index, character) in template.char_indices() {
            if index >= offset {
                break;
            }
            if character == '\n' {
                (line, column, line_start) = (line + 1, 1, index + 1);
            } else {
                column += 1;
            }
        }
        let indent = EXCERPT_CHARS.min(column - 1);
        let text = template[line_start..].lines().next().unwrap_or_default();
        let shown = text.chars().skip(column - 1 - indent);
        let shown = shown.map(|c| if c.is_control() { ' ' } else { c });
        let shown: String = shown.take(indent + EXCERPT_CHARS).collect();
        ParseError {
            reason: reason.into(),
            line,
            column,
            excerpt: format!("  {shown}\n  {}^", " ".repeat(indent)),
        }
    }

    /// Returns the reason and the position without the excerpt, for templates that may contain
    /// secrets.
    pub fn summary(&self) -> String {
        match self.line {
            1 => format!("{} at column {}", self.reason, self.column),
            line => format!("{} at line {line}, column {}", self.reason, self.column),
        }
    }
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:\n{}\n", self.summary(), self.excerpt)
    }
}

impl Error for ParseError {}

impl From<ParseError> for String {
    fn from(error: ParseError) -> Self {
        error.to_string()
    }
}

/// Error for a message that doesn't fit a template. Contains nothing from the message, and none of
/// the template's literal text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenderError {
    /// Text of the placeholder that failed. `None` if the result as a whole is invalid.
    pub placeholder: Option<String>,
    /// Cause of the error.
    pub reason: Reason,
}

/// Cause of a [`RenderError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The message doesn't have the topic level, field or property.
    Missing,
    /// The payload is not JSON.
    NotJson,
    /// The payload is nested more than 128 levels deep.
    TooDeep,
    /// Binary data is used as text.
    NotUtf8,
    /// The input of a time filter is not an integer in the range of the years 1970 to 9999, or
    /// looks like a time in seconds.
    NotTime,
    /// The input of the filter `from_seconds` is not a number in the range of the years 1970 to 9999.
    NotSeconds,
    /// The input of the filter `from_rfc3339` is not a time with a zone, or is before 1970.
    NotRfc3339,
    /// The input of the filter `from_base64` is not Base64.
    NotBase64,
    /// The input of an arithmetic filter is not a number.
    NotNumber,
    /// The result of an arithmetic filter exceeds the range of floating-point numbers.
    Overflow,
    /// The payload can't be decoded as Sparkplug B.
    Sparkplug(sparkplug::Error),
    /// The value is an object or array in a decoded Sparkplug payload. It borrows from the
    /// [`Input`](super::Input), so the called method can't return it. Use `Template::value_in` or
    /// `Template::json_in` instead.
    BorrowsInput,
    /// The [`Input`](super::Input) was created without the ID and the publisher of the message.
    NoMetadata,
    /// The value to split is not an array or an object.
    NotSplittable,
    /// The value to split has more than this number of elements or members.
    TooManyItems(usize),
    /// The result exceeds this number of bytes.
    TooLong(usize),
    /// The value could change the structure of the result. Contains a description.
    Forbidden(&'static str),
}

impl From<Reason> for RenderError {
    fn from(reason: Reason) -> Self {
        RenderError {
            placeholder: None,
            reason,
        }
    }
}

impl fmt::Display for RenderError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(placeholder) = &self.placeholder {
            write!(f, "{placeholder}: ")?;
        }
        match self.reason {
            Reason::Missing => f.write_str("the value is missing"),
            Reason::NotJson => f.write_str("the payload is not valid JSON"),
            Reason::NotUtf8 => f.write_str("the value is not valid UTF-8"),
            Reason::TooDeep => f.write_str(TOO_DEEP),
            Reason::NotTime => f.write_str(
                "the value is not a time in milliseconds since 1970; for seconds, apply from_seconds first",
            ),
            Reason::NotSeconds => f.write_str("the value is not a time in seconds since 1970"),
            Reason::NotRfc3339 => f.write_str(
                "the value is not an RFC 3339 time since 1970 with a zone, such as 2026-03-01T12:30:00Z",
            ),
            Reason::NotBase64 => f.write_str("the value is not valid Base64"),
            Reason::NotNumber => f.write_str("the value is not a number"),
            Reason::Overflow => f.write_str("the result of the calculation is too large"),
            Reason::Sparkplug(error) => error.fmt(f),
            Reason::BorrowsInput => f.write_str(
                "the plugin doesn't support objects and arrays from Sparkplug, which need Template::value_in or Template::json_in",
            ),
            Reason::NoMetadata => f.write_str(
                "the plugin doesn't support this placeholder, which needs Input::from_batch",
            ),
            Reason::NotSplittable => f.write_str("the value is not an array or an object"),
            Reason::TooManyItems(limit) => write!(f, "the value has more than {limit} items"),
            Reason::TooLong(limit) => write!(f, "the result is longer than {limit} bytes"),
            Reason::Forbidden(description) => f.write_str(description),
        }
    }
}

impl Error for RenderError {}

impl From<RenderError> for String {
    fn from(error: RenderError) -> Self {
        error.to_string()
    }
}
