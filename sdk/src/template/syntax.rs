//! Parsed form of a template.

use std::ops::Range;

use super::arithmetic::Operation;
use crate::connector::Metadata;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    Literal(String),
    Placeholder(Placeholder),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placeholder {
    pub source: Source,
    pub filters: Vec<Filter>,
    /// Position in the text of the template, including the braces.
    pub span: Range<usize>,
    /// Position in the result, if the result is JSON.
    pub json: JsonContext,
    /// Whether the preceding text ends with an incomplete `%XX`, if the result is a URL.
    pub after_percent: bool,
}

impl Placeholder {
    pub fn has_default(&self) -> bool {
        self.filters
            .iter()
            .any(|filter| matches!(filter, Filter::Default(_)))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Topic,
    /// Topic level. All indexes of levels start at 0.
    Level(usize),
    LevelFromEnd(usize),
    /// Topic levels from an index to the end.
    Levels(usize),
    /// Topic level that matches a `+` of the filter.
    SingleWildcard(usize),
    /// Topic levels that match the `#` of the filter.
    MultiWildcard(usize),
    Payload,
    /// Value within a JSON payload.
    Field(Vec<Step>),
    /// Value within the JSON for a Sparkplug B payload.
    Sparkplug(Vec<Step>),
    /// Value within the current element of an array that the plugin splits.
    Item(Vec<Step>),
    /// Position of the current element in its array, from 0.
    Index,
    /// Key of the current key-value pair, if the plugin splits a JSON object to render the template
    /// once per pair.
    Key,
    Timestamp,
    Metadata(Metadata),
    Qos,
    Retain,
    ContentType,
    ResponseTopic,
    CorrelationData,
    Property(String),
    /// Value that the plugin provides, by the index of its name.
    Named(usize),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Member(String),
    Element(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    Base64,
    FromBase64,
    Hex,
    UrlEncode,
    /// Replacement for a missing value, as valid JSON.
    Default(String),
    Rfc3339,
    Date,
    Seconds,
    FromSeconds,
    FromRfc3339,
    Calculate(Operation),
    /// Template filter for values that are inserted into a topic. It lets the value contain `/`,
    /// and so span several levels, and replaces `+` and `#` with `%2B` and `%23`.
    Levels,
}

/// State of a JSON parser after the literal text so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonContext {
    Value,
    String,
    Backslash,
    /// Within `\uXXXX`, with the number of missing digits.
    Unicode(u8),
}

impl JsonContext {
    /// Returns the state after a character.
    pub fn after(self, character: char) -> Self {
        match (self, character) {
            (Self::Value, '"') => Self::String,
            (Self::Value, _) | (Self::String, '"') => Self::Value,
            (Self::String, '\\') => Self::Backslash,
            (Self::Backslash, 'u') => Self::Unicode(4),
            (Self::Unicode(missing @ 2..), _) => Self::Unicode(missing - 1),
            _ => Self::String,
        }
    }
}
