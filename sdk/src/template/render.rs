//! Parsed templates and their rendering.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, de};

use super::{
    check,
    error::{ParseError, Reason, RenderError},
    escape::{Escape, MAX_OUTPUT_BYTES, Output},
    evaluate::{Evaluated, Expected, evaluate, evaluate_detached, is_absent},
    input::Input,
    parse,
    scope::Scope,
    syntax::{JsonContext, Part, Placeholder, Source},
    value::{Item, Value},
};

/// Parsed template. Can be deserialized from a string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    text: String,
    parts: Vec<Part>,
}

/// Part of a text that [`split`] has divided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Segment {
    /// Text between placeholders, in which `{{` has become `{`.
    Literal(String),
    /// Template that consists of one placeholder.
    Placeholder(Template),
}

/// Divides a text into literals and placeholders, for example to make the placeholders parameters
/// of an SQL statement.
///
/// # Errors
/// If a placeholder is invalid.
pub fn split(text: &str) -> Result<Vec<Segment>, ParseError> {
    let segment = |part| match part {
        Part::Literal(literal) => Ok(Segment::Literal(literal)),
        Part::Placeholder(Placeholder { span, .. }) => {
            Template::parse(&text[span]).map(Segment::Placeholder)
        }
    };
    parse::parts(text, Scope::default())?
        .into_iter()
        .map(segment)
        .collect()
}

impl Template {
    /// Parses a template.
    ///
    /// # Errors
    /// If a placeholder is invalid.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        Self::parse_in(text, Scope::default())
    }

    /// Parses a template for messages that match a topic filter. `{1}` stands for the level that
    /// matches the first `+`, and `{#}` for the levels that match the `#`.
    ///
    /// # Errors
    /// If a placeholder is invalid, or the filter doesn't have the wildcard.
    pub fn parse_with_filter(text: &str, filter: &str) -> Result<Self, ParseError> {
        Self::parse_in(text, Scope::default().with_filter(filter))
    }

    /// Parses a template with additional placeholders, such as `{key}` for the key of a received
    /// record. [`Input::with_named`] provides their values.
    ///
    /// ```
    /// use dunlin_sdk::template::{Fields, Input, Template};
    ///
    /// let template = Template::parse_with_names("{key}/{shard|default:0}", &["key", "shard"])?;
    /// let values = [Some("a/b".as_bytes()), None];
    /// let input = Input::from(Fields::default()).with_named(&values);
    /// assert_eq!(template.text(&input)?, "a/b/0");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// If a placeholder is invalid.
    pub fn parse_with_names(text: &str, names: &[&str]) -> Result<Self, ParseError> {
        Self::parse_in(text, Scope::default().with_names(names))
    }

    /// Parses a template with the additional placeholders of a scope.
    ///
    /// # Errors
    /// If a placeholder is invalid.
    pub fn parse_in(text: &str, scope: Scope<'_>) -> Result<Self, ParseError> {
        Ok(Template {
            parts: parse::parts(text, scope)?,
            text: text.to_owned(),
        })
    }

    /// Checks that the literal text fits a kind of result. Call it when loading the configuration.
    ///
    /// # Errors
    /// For example, if the result wouldn't be JSON, or a topic contains a wildcard.
    pub fn check(&self, escape: Escape) -> Result<(), ParseError> {
        check::check(&self.text, &self.parts, escape)
    }

    /// Checks that the template can be used for messages that have no timestamp, and therefore no
    /// [`Metadata`](crate::connector::Metadata) either.
    ///
    /// # Errors
    /// If it contains `{timestamp}`, or fails [`Template::check_no_metadata`].
    pub fn check_no_timestamp(&self) -> Result<(), ParseError> {
        let reason = "{timestamp} is only available in connectors and webhooks";
        self.refuse_placeholders(|source| *source == Source::Timestamp, reason)?;
        self.check_no_metadata()
    }

    /// Checks that the template can be used for messages without an ID and a publisher, such as
    /// those from a remote system.
    ///
    /// # Errors
    /// If it contains `{message_id}`, `{client_id}` or `{username}`.
    pub fn check_no_metadata(&self) -> Result<(), ParseError> {
        let reason =
            "this placeholder is only available for messages that connectors and webhooks send";
        self.refuse_placeholders(|source| matches!(source, Source::Metadata(_)), reason)
    }

    fn refuse_placeholders(
        &self,
        is_refused: fn(&Source) -> bool,
        reason: &str,
    ) -> Result<(), ParseError> {
        match self.placeholders().find(|it| is_refused(&it.source)) {
            Some(Placeholder { span, .. }) => Err(ParseError::new(&self.text, span.start, reason)),
            None => Ok(()),
        }
    }

    /// Returns the kind of result for a destination that takes any bytes: [`Escape::Json`] if the
    /// template looks like an object, an array or a string, and otherwise [`Escape::None`].
    pub fn implied_escape(&self) -> Escape {
        let is_blank = |c: char| c.is_whitespace() || c == '\u{feff}';
        let text = self.text.trim_matches(is_blank);
        let is_json = match text.as_bytes() {
            // A placeholder.
            [b'{', next, ..] if next.is_ascii_alphanumeric() => false,
            // A literal brace, which may be written as `{{`.
            [b'{', ..] => text.contains(['"', ':']),
            [b'[', ..] => true,
            // A JSON string, but only if the template is valid JSON: a CSV line such as `"a","b"`
            // also starts and ends with a quote.
            [b'"', .., b'"'] => self.check(Escape::Json).is_ok(),
            _ => false,
        };
        if is_json { Escape::Json } else { Escape::None }
    }

    /// Returns the text from which the template was parsed.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether the template has no placeholders.
    pub fn is_constant(&self) -> bool {
        self.placeholders().next().is_none()
    }

    /// Returns whether the template contains `{item}`, `{index}` or `{key}`.
    pub fn uses_item(&self) -> bool {
        let mut sources = self.placeholders().map(|placeholder| &placeholder.source);
        sources.any(|source| matches!(source, Source::Item(_) | Source::Index | Source::Key))
    }

    /// Returns whether the template contains `{timestamp}`.
    pub fn uses_timestamp(&self) -> bool {
        let mut placeholders = self.placeholders();
        placeholders.any(|placeholder| placeholder.source == Source::Timestamp)
    }

    /// Returns whether the value of any placeholder is missing or `null` when the payload is read
    /// as JSON. The fields of a plain payload such as `ON` count as missing. Those of damaged JSON
    /// don't, because they may be present but unreadable.
    pub fn lacks_value(&self, input: &Input<'_>) -> bool {
        self.placeholders()
            .any(|placeholder| is_absent(placeholder, input))
    }

    /// Appends the result for a message to a buffer.
    ///
    /// # Errors
    /// If a value is missing or not allowed, or the result is too long. The buffer is then unchanged.
    pub fn render(
        &self,
        input: &Input<'_>,
        escape: Escape,
        buffer: &mut Vec<u8>,
    ) -> Result<(), RenderError> {
        let start = buffer.len();
        let result = self.write(input, escape, Expected::Any, buffer);
        result.inspect_err(|_| buffer.truncate(start))
    }

    /// Returns the result as text without escaping. Borrows it if possible.
    ///
    /// # Errors
    /// If a value is missing or binary, or the result is too long.
    pub fn text<'a, 'm: 'a>(&'a self, input: &Input<'m>) -> Result<Cow<'a, str>, RenderError> {
        Ok(match self.detached_value(input, Expected::Text)? {
            Value::Text(text) | Value::Number(text) => text,
            Value::Json(json) => json.into(),
            Value::Bool(true) => "true".into(),
            Value::Bool(false) => "false".into(),
            Value::Null => "null".into(),
            Value::Bytes(_) => return Err(Reason::NotUtf8.into()),
        })
    }

    /// Returns the typed value if the template is one placeholder, and otherwise the text.
    /// `{payload}` is [`Value::Text`] or [`Value::Bytes`].
    ///
    /// # Errors
    /// If a value is missing, or the result is too long. Objects and arrays in `{sparkplug}` need
    /// [`Template::value_in`].
    pub fn value<'a, 'm: 'a>(&'a self, input: &Input<'m>) -> Result<Value<'a>, RenderError> {
        self.detached_value(input, Expected::Any)
    }

    /// Returns the value like [`Template::value`], but parses `{payload}` as JSON.
    ///
    /// # Errors
    /// If a value is missing or binary, the payload is not JSON, or the result is too long. Objects
    /// and arrays in `{sparkplug}` need [`Template::json_in`].
    pub fn json<'a, 'm: 'a>(&'a self, input: &Input<'m>) -> Result<Value<'a>, RenderError> {
        self.detached_value(input, Expected::Json)
    }

    /// Returns the value like [`Template::value`], but borrows the input, which owns the objects and
    /// arrays in `{sparkplug}`.
    ///
    /// # Errors
    /// If a value is missing, or the result is too long.
    pub fn value_in<'a>(&'a self, input: &'a Input<'_>) -> Result<Value<'a>, RenderError> {
        self.typed_value(input, |it| evaluate(it, input, Expected::Any))
    }

    /// Returns the value like [`Template::value_in`], but parses `{payload}` as JSON.
    ///
    /// # Errors
    /// If a value is missing or binary, the payload is not JSON, or the result is too long.
    pub fn json_in<'a>(&'a self, input: &'a Input<'_>) -> Result<Value<'a>, RenderError> {
        self.typed_value(input, |it| evaluate(it, input, Expected::Json))
    }

    /// Returns the items of the array or object that the template selects, for [`Input::for_item`].
    ///
    /// # Errors
    /// If [`Template::json_in`] fails, or the value has another type or more than 10,000 items.
    pub fn items_in<'a>(&'a self, input: &'a Input<'_>) -> Result<Vec<Item<'a>>, RenderError> {
        let items = self.json_in(input)?.items();
        items.map_err(|reason| match self.placeholders().next() {
            Some(placeholder) => self.error(placeholder, reason),
            None => reason.into(),
        })
    }

    fn detached_value<'a, 'm: 'a>(
        &'a self,
        input: &Input<'m>,
        expected: Expected,
    ) -> Result<Value<'a>, RenderError> {
        self.typed_value(input, |it| evaluate_detached(it, input, expected))
    }

    fn typed_value<'a>(
        &'a self,
        input: &Input<'_>,
        evaluate: impl FnOnce(&'a Placeholder) -> Result<Evaluated<'a>, Reason>,
    ) -> Result<Value<'a>, RenderError> {
        match self.parts.as_slice() {
            [Part::Literal(text)] => Ok(Value::Text(text.into())),
            [Part::Placeholder(placeholder)] => {
                let error = |reason| self.error(placeholder, reason);
                let value = evaluate(placeholder).map_err(error)?.into_value();
                if value.as_bytes().len() > MAX_OUTPUT_BYTES {
                    return Err(error(Reason::TooLong(MAX_OUTPUT_BYTES)));
                }
                Ok(value)
            }
            _ => {
                let mut buffer = Vec::with_capacity(self.text.len());
                self.write(input, Escape::None, Expected::Text, &mut buffer)?;
                let text = String::from_utf8(buffer).map_err(|_| Reason::NotUtf8)?;
                Ok(Value::Text(text.into()))
            }
        }
    }

    /// Appends the rendered template to `buffer`. `unescaped` is the kind of value that
    /// placeholders may have with `Escape::None` and `Escape::Url`, which can accept binary data.
    fn write(
        &self,
        input: &Input<'_>,
        escape: Escape,
        unescaped: Expected,
        buffer: &mut Vec<u8>,
    ) -> Result<(), RenderError> {
        let mut output = Output::new(buffer, escape);
        for part in &self.parts {
            let placeholder = match part {
                Part::Literal(text) => {
                    output.literal(text)?;
                    continue;
                }
                Part::Placeholder(placeholder) => placeholder,
            };
            let expected = match (escape, placeholder.json) {
                (Escape::None | Escape::Url, _) => unescaped,
                (Escape::Json, JsonContext::Value) => Expected::Json,
                _ => Expected::Text,
            };
            let written = match evaluate(placeholder, input, expected) {
                Ok(value) => value.with_value(|value| output.value(placeholder, value)),
                Err(Reason::Missing) if matches!(placeholder.source, Source::MultiWildcard(_)) => {
                    output.remove_slash();
                    Ok(())
                }
                Err(reason) => Err(reason),
            };
            written.map_err(|reason| self.error(placeholder, reason))?;
        }
        Ok(output.finish()?)
    }

    fn placeholders(&self) -> impl Iterator<Item = &Placeholder> {
        self.parts.iter().filter_map(|part| match part {
            Part::Placeholder(placeholder) => Some(placeholder),
            Part::Literal(_) => None,
        })
    }

    fn error(&self, placeholder: &Placeholder, reason: Reason) -> RenderError {
        RenderError {
            placeholder: Some(self.text[placeholder.span.clone()].to_owned()),
            reason,
        }
    }
}

impl<'de> Deserialize<'de> for Template {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Template::parse(&String::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}
