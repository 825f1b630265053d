//! Parser for templates.

use std::mem;

use super::{
    arithmetic::{MAX_DECIMALS, Number, Operation},
    error::ParseError,
    scope::Scope,
    syntax::{Filter, JsonContext, Part, Placeholder, Source, Step},
};
use crate::{connector::Metadata, scan};

/// Parses a template.
pub fn parts(text: &str, scope: Scope<'_>) -> Result<Vec<Part>, ParseError> {
    let mut parser = Parser { text, scope, at: 0 };
    let mut parts = Vec::new();
    let mut literal = String::new();
    let mut json = JsonContext::Value;
    while let Some(character) = parser.rest().chars().next() {
        let start = parser.at;
        parser.at += character.len_utf8();
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '#';
        if character != '{' || parser.eat("{") || !parser.rest().starts_with(is_name) {
            literal.push(character);
            json = json.after(character);
            continue;
        }
        let source = parser.source()?;
        let mut filters = Vec::new();
        while parser.eat("|") {
            filters.push(parser.filter()?);
        }
        parser.expect("}")?;
        let after_percent = matches!(literal.as_bytes(), [.., b'%'] | [.., b'%', _]);
        if !literal.is_empty() {
            parts.push(Part::Literal(mem::take(&mut literal)));
        }
        parts.push(Part::Placeholder(Placeholder {
            source,
            filters,
            span: start..parser.at,
            json,
            after_percent,
        }));
    }
    if !literal.is_empty() {
        parts.push(Part::Literal(literal));
    }
    Ok(parts)
}

struct Parser<'t> {
    text: &'t str,
    scope: Scope<'t>,
    at: usize,
}

impl<'t> Parser<'t> {
    fn source(&mut self) -> Result<Source, ParseError> {
        let start = self.at;
        if self.rest().starts_with(|c: char| !c.is_ascii_alphabetic()) {
            return self.wildcard();
        }
        Ok(match self.word() {
            "topic" if self.eat(".") => self.levels()?,
            "topic" => Source::Topic,
            "payload" if self.rest().starts_with(['.', '[']) => Source::Field(self.path()?),
            "payload" => Source::Payload,
            "timestamp" => Source::Timestamp,
            "qos" => Source::Qos,
            "retain" => Source::Retain,
            "content_type" => Source::ContentType,
            "response_topic" => Source::ResponseTopic,
            "correlation_data" => Source::CorrelationData,
            "property" if self.eat("[") => Source::Property(self.quoted_name()?),
            "property" => {
                self.expect(".")?;
                Source::Property(self.name("")?)
            }
            // A plugin's own placeholders take precedence over the built-in names in this `match`.
            word => match (self.scope.names.iter().position(|name| *name == word), word) {
                (Some(index), _) => Source::Named(index),
                (None, "message_id") => Source::Metadata(Metadata::MessageId),
                (None, "client_id") => Source::Metadata(Metadata::ClientId),
                (None, "username") => Source::Metadata(Metadata::Username),
                (None, "sparkplug") => Source::Sparkplug(self.path()?),
                (None, "item") if self.scope.has_item => Source::Item(self.path()?),
                (None, "index") if self.scope.has_item => Source::Index,
                (None, "key") if self.scope.has_item => Source::Key,
                (None, _) => return Err(self.unknown_placeholder(start)),
            },
        })
    }

    fn unknown_placeholder(&self, at: usize) -> ParseError {
        let Scope {
            names, has_item, ..
        } = self.scope;
        let names: String = names.iter().flat_map(|name| [name, ", "]).collect();
        let item = if has_item { "item, index, key, " } else { "" };
        let reason = format!(
            "unknown placeholder (expected {names}{item}topic, payload, sparkplug, timestamp, \
            message_id, client_id, username, qos, retain, content_type, response_topic, \
            correlation_data or property; write {{{{ for a literal {{)"
        );
        self.error(at, reason)
    }

    fn wildcard(&mut self) -> Result<Source, ParseError> {
        let start = self.at;
        let Some(filter) = self.scope.topic_filter else {
            let reason =
                "wildcard placeholders are not available here (use {topic.1} or {topic.2..})";
            return Err(self.error(start, reason));
        };
        let find = |wildcard, skipped| {
            let levels = filter.split('/').enumerate();
            let mut levels = levels.filter(|(_, level)| *level == wildcard);
            levels.nth(skipped).map(|(index, _)| index)
        };
        if self.eat("#") {
            let source = find("#", 0).map(Source::MultiWildcard);
            return source.ok_or_else(|| self.error(start, "the filter has no #"));
        }
        let number = self.number()?;
        let index = number.checked_sub(1).and_then(|index| find("+", index));
        let source = index.map(Source::SingleWildcard);
        source.ok_or_else(|| self.error(start, format!("the filter has no + for {{{number}}}")))
    }

    fn levels(&mut self) -> Result<Source, ParseError> {
        let from_end = self.eat("-");
        let start = self.at;
        let index = self.number()?.checked_sub(1);
        let index = index.ok_or_else(|| self.error(start, "topic levels are numbered from 1"))?;
        Ok(if from_end {
            Source::LevelFromEnd(index)
        } else if self.eat("..") {
            Source::Levels(index)
        } else {
            Source::Level(index)
        })
    }

    fn path(&mut self) -> Result<Vec<Step>, ParseError> {
        let mut path = Vec::new();
        loop {
            if self.eat(".") {
                path.push(Step::Member(self.name(".[]")?));
            } else if !self.eat("[") {
                break;
            } else if self.rest().starts_with('"') {
                path.push(Step::Member(self.quoted_name()?));
            } else {
                path.push(Step::Element(self.number()?));
                self.expect("]")?;
            }
        }
        Ok(path)
    }

    fn filter(&mut self) -> Result<Filter, ParseError> {
        let start = self.at;
        Ok(match self.word() {
            "base64" => Filter::Base64,
            "from_base64" => Filter::FromBase64,
            "hex" => Filter::Hex,
            "urlencode" => Filter::UrlEncode,
            "from_seconds" => Filter::FromSeconds,
            "from_rfc3339" => Filter::FromRfc3339,
            "rfc3339" => Filter::Rfc3339,
            "date" => Filter::Date,
            "seconds" => Filter::Seconds,
            "add" => Filter::Calculate(Operation::Add(self.operand()?)),
            "subtract" => Filter::Calculate(Operation::Subtract(self.operand()?)),
            "multiply" => Filter::Calculate(Operation::Multiply(self.operand()?)),
            "divide" => match self.operand()? {
                zero if zero.to_float() == 0.0 => return Err(self.error(start, "division by zero")),
                divisor => Filter::Calculate(Operation::Divide(divisor)),
            },
            "round" => Filter::Calculate(Operation::Round(self.decimals()?)),
            "levels" => Filter::Levels,
            "default" => {
                self.expect(":")?;
                Filter::Default(self.json()?.to_owned())
            }
            _ => {
                let reason = "unknown filter (expected base64, from_base64, hex, urlencode, default, rfc3339, date, \
                    seconds, from_seconds, from_rfc3339, add, subtract, multiply, divide, round or levels)";
                return Err(self.error(start, reason));
            }
        })
    }

    /// Parses a colon and the number after it.
    fn operand(&mut self) -> Result<Number, ParseError> {
        self.expect(":")?;
        let start = self.at;
        let number = Number::parse(self.take(|c| !"|}".contains(c)));
        number.ok_or_else(|| self.error(start, "expected a number, such as 32 or -1.8"))
    }

    /// Parses the optional argument of `round`.
    fn decimals(&mut self) -> Result<u32, ParseError> {
        if !self.eat(":") {
            return Ok(0);
        }
        let start = self.at;
        match self.take(|c| !"|}".contains(c)).trim_ascii().parse() {
            Ok(decimals @ ..=MAX_DECIMALS) => Ok(decimals),
            _ => Err(self.error(start, format!("expected 0 to {MAX_DECIMALS} decimals"))),
        }
    }

    /// Parses an unquoted name, which also ends at any of the given characters.
    fn name(&mut self, ends: &str) -> Result<String, ParseError> {
        match self.take(|c| !(c.is_whitespace() || "{}|\"".contains(c) || ends.contains(c))) {
            "" => Err(self.error(self.at, "expected a name")),
            name => Ok(name.to_owned()),
        }
    }

    /// Parses a JSON string and the closing bracket after it.
    fn quoted_name(&mut self) -> Result<String, ParseError> {
        if !self.rest().starts_with('"') {
            return Err(self.error(self.at, "expected a name in double quotes"));
        }
        let name = scan::unquote(self.json()?).into_owned();
        self.expect("]")?;
        Ok(name)
    }

    fn json(&mut self) -> Result<&'t str, ParseError> {
        let start = scan::skip_space(self.text.as_bytes(), self.at);
        let end = scan::validate(self.text.as_bytes(), start);
        self.at = end.map_err(|invalid| {
            let (at, reason) =
                invalid.explain("expected a JSON value, such as \"text\", 0 or null");
            self.error(at, reason)
        })?;
        Ok(&self.text[start..self.at])
    }

    fn number(&mut self) -> Result<usize, ParseError> {
        let start = self.at;
        // Parses a `u32` instead of a `usize`, so that the allowed range is the same on all
        // platforms.
        let number = self.take(|c| c.is_ascii_digit()).parse::<u32>();
        let number = number.map_err(|_| self.error(start, "expected a number"))?;
        Ok(number as usize)
    }

    fn word(&mut self) -> &'t str {
        self.take(|c| c.is_ascii_alphanumeric() || c == '_')
    }

    fn take(&mut self, accept: impl Fn(char) -> bool) -> &'t str {
        let rest = self.rest();
        let length = rest.find(|c| !accept(c)).unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }

    fn expect(&mut self, token: &str) -> Result<(), ParseError> {
        if self.eat(token) {
            Ok(())
        } else {
            Err(self.error(self.at, format!("expected `{token}`")))
        }
    }

    fn eat(&mut self, token: &str) -> bool {
        let found = self.rest().starts_with(token);
        if found {
            self.at += token.len();
        }
        found
    }

    fn rest(&self) -> &'t str {
        &self.text[self.at..]
    }

    fn error(&self, at: usize, reason: impl Into<String>) -> ParseError {
        ParseError::new(self.text, at, reason)
    }
}
