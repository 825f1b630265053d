//! Lookup of a placeholder's value, and filters.

use std::ops::Range;

use super::{
    arithmetic::{Number, Operation},
    error::Reason,
    escape::MAX_OUTPUT_BYTES,
    format::{MAX_TIME_MS, ShortText},
    input::Input,
    path::find,
    syntax::{Filter, Placeholder, Source, Step},
    value::Value,
};
use crate::{encoding, rfc3339};

/// Timestamps that are probably in seconds by mistake: they mean the years 1973 to 5138 in seconds,
/// but a time before 1974 in milliseconds.
const PROBABLY_SECONDS: Range<u64> = 100_000_000..100_000_000_000;

/// Kind of value that the destination of a placeholder accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    Any,
    /// The value must not be binary data.
    Text,
    /// The caller needs a placeholder's value as JSON: binary data is an error, and `{payload}` is
    /// parsed as JSON.
    Json,
}

/// Value of a placeholder. Computed numbers and times stay on the stack.
pub enum Evaluated<'a> {
    Value(Value<'a>),
    Number(ShortText),
    Time(ShortText),
}

impl<'a> Evaluated<'a> {
    pub fn with_value<T>(&self, apply: impl FnOnce(&Value<'_>) -> T) -> T {
        match self {
            Evaluated::Value(value) => apply(value),
            Evaluated::Number(text) => apply(&Value::Number(text.as_str().into())),
            Evaluated::Time(text) => apply(&Value::Text(text.as_str().into())),
        }
    }

    pub fn into_value(self) -> Value<'a> {
        match self {
            Evaluated::Value(value) => value,
            Evaluated::Number(text) => Value::Number(text.as_str().to_owned().into()),
            Evaluated::Time(text) => Value::Text(text.as_str().to_owned().into()),
        }
    }
}

/// Returns the value of a placeholder after its filters.
pub fn evaluate<'a>(
    placeholder: &'a Placeholder,
    input: &'a Input<'_>,
    expected: Expected,
) -> Result<Evaluated<'a>, Reason> {
    evaluate_with(placeholder, input, expected, &|path| {
        input.sparkplug_field(path)
    })
}

/// Returns the value like [`evaluate`], but copies decoded values, so that it can outlive the input.
pub fn evaluate_detached<'a, 'm: 'a>(
    placeholder: &'a Placeholder,
    input: &Input<'m>,
    expected: Expected,
) -> Result<Evaluated<'a>, Reason> {
    evaluate_with(
        placeholder,
        input,
        expected,
        &|path| match input.sparkplug_field(path)? {
            Value::Json(json) if expected == Expected::Text => {
                Ok(Value::Text(json.to_owned().into()))
            }
            value => value.into_owned().ok_or(Reason::BorrowsInput),
        },
    )
}

/// Function that returns the value at a path in the decoded Sparkplug payload.
type SparkplugLookup<'f, 'a> = &'f dyn Fn(&[Step]) -> Result<Value<'a>, Reason>;

fn evaluate_with<'a, 'm: 'a>(
    placeholder: &'a Placeholder,
    input: &Input<'m>,
    expected: Expected,
    sparkplug: SparkplugLookup<'_, 'a>,
) -> Result<Evaluated<'a>, Reason> {
    let filters = &placeholder.filters;
    // Filters that encode or convert work on the original bytes.
    let converted = filters
        .iter()
        .any(|f| !matches!(f, Filter::Default(_) | Filter::Levels));
    let original = if converted { Expected::Any } else { expected };
    let mut result = lookup(&placeholder.source, input, original, sparkplug);
    if let Err(reason) = result
        && !may_use_default(reason, &placeholder.source, input)
    {
        return Err(reason);
    }
    let time = |value: &Evaluated<'_>| time_in_ms(value, placeholder);
    for filter in filters {
        result = match (filter, result) {
            (Filter::Default(json), Err(_) | Ok(Evaluated::Value(Value::Null))) => {
                Ok(Evaluated::Value(Value::from_json(json)))
            }
            (Filter::Default(_) | Filter::Levels, result)
            | (_, result @ (Err(_) | Ok(Evaluated::Value(Value::Null)))) => result,
            (Filter::Base64, Ok(value)) => Ok(encode(&value, encoding::base64)?),
            (Filter::FromBase64, Ok(value)) => decode_base64(&value),
            (Filter::Hex, Ok(value)) => Ok(encode(&value, encoding::hex)?),
            (Filter::UrlEncode, Ok(value)) => Ok(encode(&value, encoding::percent)?),
            (Filter::Calculate(operation), Ok(value)) => calculate(&value, *operation),
            (Filter::FromSeconds, Ok(value)) => {
                time_in_seconds(&value).map(|ms| Evaluated::Number(ShortText::integer(ms)))
            }
            (Filter::FromRfc3339, Ok(value)) => {
                time_in_rfc3339(&value).map(|ms| Evaluated::Number(ShortText::integer(ms)))
            }
            (Filter::Rfc3339, Ok(value)) => {
                time(&value).map(ShortText::rfc3339).map(Evaluated::Time)
            }
            (Filter::Date, Ok(value)) => time(&value).map(ShortText::date).map(Evaluated::Time),
            (Filter::Seconds, Ok(value)) => {
                // Doesn't refuse values that look like seconds, because the value may be a
                // duration, such as an uptime.
                milliseconds(&value).map(|ms| Evaluated::Number(ShortText::integer(ms / 1_000)))
            }
        };
    }
    match result {
        Ok(Evaluated::Value(Value::Bytes(_))) if expected != Expected::Any => Err(Reason::NotUtf8),
        result => result,
    }
}

/// Returns whether a message certainly has no value for a placeholder, or only `null`.
pub fn is_absent(placeholder: &Placeholder, input: &Input<'_>) -> bool {
    match evaluate(placeholder, input, Expected::Json) {
        Ok(Evaluated::Value(Value::Null)) | Err(Reason::Missing) => true,
        Err(Reason::NotJson) => !resembles_json(&placeholder.source, input),
        _ => false,
    }
}

/// Returns whether a default may replace a value whose lookup has failed. It must not hide a value
/// that the message may have, such as a field of a damaged JSON object.
fn may_use_default(reason: Reason, source: &Source, input: &Input<'_>) -> bool {
    match (reason, source) {
        (Reason::NoMetadata | Reason::Sparkplug(_) | Reason::BorrowsInput, _) => false,
        (Reason::NotJson | Reason::TooDeep, Source::Field(_)) => !resembles_json(source, input),
        _ => true,
    }
}

/// Returns whether the payload starts like the object or array that a source needs. A payload such
/// as `ON` has no fields.
fn resembles_json(source: &Source, input: &Input<'_>) -> bool {
    let openings: &[u8] = match source {
        Source::Field(path) if matches!(path.first(), Some(Step::Element(_))) => b"[",
        Source::Field(_) => b"{",
        _ => b"[{",
    };
    let first = input.json_bytes().trim_ascii_start().first();
    first.is_some_and(|byte| openings.contains(byte))
}

fn lookup<'a, 'm: 'a>(
    source: &Source,
    input: &Input<'m>,
    expected: Expected,
    sparkplug: SparkplugLookup<'_, 'a>,
) -> Result<Evaluated<'a>, Reason> {
    let fields = &input.fields;
    let text = |text: Option<&'a str>| Ok(Value::Text(text.ok_or(Reason::Missing)?.into()));
    let bytes = |bytes: &'a [u8]| match Value::from_bytes(bytes) {
        Value::Bytes(_) if expected != Expected::Any => Err(Reason::NotUtf8),
        value => Ok(value),
    };
    let integer = |number| Evaluated::Number(ShortText::integer(number));
    let value = match source {
        Source::Topic => text(Some(fields.topic)),
        Source::Level(index) | Source::SingleWildcard(index) => {
            text(fields.topic.split('/').nth(*index))
        }
        Source::LevelFromEnd(index) => text(fields.topic.rsplit('/').nth(*index)),
        Source::Levels(index) | Source::MultiWildcard(index) => text(
            fields
                .topic
                .splitn(index.saturating_add(1), '/')
                .nth(*index),
        ),
        Source::Payload if expected == Expected::Json => input.document().map(Value::from_json),
        Source::Payload => bytes(fields.payload),
        Source::Field(path) => input.field(path),
        Source::Sparkplug(path) => sparkplug(path),
        Source::Item(path) => match input.item.ok_or(Reason::Missing)?.value {
            Value::Json(json) => find(json, path)
                .map(Value::from_json)
                .ok_or(Reason::Missing),
            scalar if path.is_empty() => Ok(scalar.clone()),
            _ => Err(Reason::Missing),
        },
        Source::Key => text(input.item.and_then(|item| item.key)),
        Source::Index => return Ok(integer(input.item.ok_or(Reason::Missing)?.index as u64)),
        Source::Timestamp => return fields.timestamp_ms.map(integer).ok_or(Reason::Missing),
        Source::Metadata(field) => input.metadata(*field).map(Value::Text),
        Source::Qos => return Ok(integer(fields.qos as u64)),
        Source::Retain => Ok(Value::Bool(fields.retain)),
        Source::ContentType => text(fields.content_type),
        Source::ResponseTopic => text(fields.response_topic),
        Source::CorrelationData => bytes(fields.correlation_data.ok_or(Reason::Missing)?),
        Source::Named(index) => {
            let value = input.named.get(*index).copied().flatten();
            bytes(value.ok_or(Reason::Missing)?)
        }
        Source::Property(name) => {
            text(fields.user_properties.and_then(|all| all.first_value(name)))
        }
    };
    value.map(Evaluated::Value)
}

fn encode(
    value: &Evaluated<'_>,
    encode: fn(&[u8]) -> String,
) -> Result<Evaluated<'static>, Reason> {
    value.with_value(|value| {
        if value.as_bytes().len() > MAX_OUTPUT_BYTES {
            return Err(Reason::TooLong(MAX_OUTPUT_BYTES));
        }
        let text = encode(value.as_bytes());
        Ok(Evaluated::Value(Value::Text(text.into())))
    })
}

fn decode_base64(value: &Evaluated<'_>) -> Result<Evaluated<'static>, Reason> {
    let bytes = value.with_value(|value| match value {
        Value::Text(text) => encoding::from_base64(text.as_bytes()),
        _ => None,
    });
    let decoded = match String::from_utf8(bytes.ok_or(Reason::NotBase64)?) {
        Ok(text) => Value::Text(text.into()),
        Err(binary) => Value::Bytes(binary.into_bytes().into()),
    };
    Ok(Evaluated::Value(decoded))
}

fn calculate(value: &Evaluated<'_>, operation: Operation) -> Result<Evaluated<'static>, Reason> {
    let number = value.with_value(|value| Number::parse(value.as_str()?));
    let result = operation.apply(number.ok_or(Reason::NotNumber)?);
    let text = result.ok_or(Reason::Overflow)?.to_string();
    Ok(Evaluated::Value(Value::Number(text.into())))
}

fn milliseconds(value: &Evaluated<'_>) -> Result<u64, Reason> {
    let ms = value.with_value(|value| value.as_str()?.parse().ok());
    ms.filter(|ms| *ms <= MAX_TIME_MS).ok_or(Reason::NotTime)
}

/// Reads milliseconds since 1970. Refuses what looks like seconds, unless the unit is known.
fn time_in_ms(value: &Evaluated<'_>, placeholder: &Placeholder) -> Result<u64, Reason> {
    let ms = milliseconds(value)?;
    let sets_unit = |filter: &Filter| {
        matches!(
            filter,
            Filter::FromSeconds | Filter::FromRfc3339 | Filter::Calculate(Operation::Multiply(_))
        )
    };
    let has_unit =
        placeholder.source == Source::Timestamp || placeholder.filters.iter().any(sets_unit);
    if PROBABLY_SECONDS.contains(&ms) && !has_unit {
        return Err(Reason::NotTime);
    }
    Ok(ms)
}

/// Converts a time in the format of RFC 3339 to whole milliseconds since 1970.
fn time_in_rfc3339(value: &Evaluated<'_>) -> Result<u64, Reason> {
    let time = value.with_value(|value| rfc3339::parse(value.as_str()?));
    Ok(time.ok_or(Reason::NotRfc3339)?.as_millis() as u64)
}

/// Converts seconds since 1970, which may have a fraction, to the nearest millisecond.
fn time_in_seconds(value: &Evaluated<'_>) -> Result<u64, Reason> {
    let seconds = value.with_value(|value| value.as_str()?.parse::<f64>().ok());
    let ms = seconds.map(|seconds| (seconds * 1_000.0).round());
    let ms = ms.filter(|ms| (0.0..=MAX_TIME_MS as f64).contains(ms));
    ms.map(|ms| ms as u64).ok_or(Reason::NotSeconds)
}
