//! Values of the statement's parameters, encoded for the types that the server expects.

use std::{borrow::Cow, ops::Range};

use dunlin_postgres_client::wire::{self, Oid, Parameters};
use dunlin_sdk::template::{Input, Template, Value};

const BYTEA: Oid = 17;
const INT8: Oid = 20;
const INT2: Oid = 21;
const INT4: Oid = 23;
const JSON: Oid = 114;
const DATE: Oid = 1082;
const TIMESTAMP: Oid = 1114;
const TIMESTAMPTZ: Oid = 1184;
const JSONB: Oid = 3802;

/// 2000-01-01T00:00:00Z, from which PostgreSQL counts, in microseconds since 1970.
const EPOCH_MICROS: i64 = 946_684_800_000_000;
const MICROS_PER_DAY: i64 = 86_400_000_000;

/// Limit for times in milliseconds, at about 250,000 years. It keeps the microseconds within an `i64`.
const MAX_TIME_MS: f64 = 8e15;

/// Magnitude up to which an `f64` represents all integers exactly.
const MAX_EXACT_FLOAT: f64 = (1_u64 << 53) as f64;

#[derive(Clone, Copy)]
enum Format {
    Text = 0,
    Binary = 1,
}

/// Encoded parameters of consecutive rows.
pub struct Rows<'a> {
    templates: &'a [Template],
    types: &'a [Oid],
    formats: Vec<u8>,
    values: Vec<u8>,
    /// Offset in `values` at which each row starts, followed by the end of the last row.
    offsets: Vec<usize>,
    /// Index of each row's message in the batch.
    indexes: Vec<usize>,
}

/// Encoded parameters of one row, which can outlive its batch.
pub struct SavedRow {
    types: Vec<Oid>,
    formats: Vec<u8>,
    values: Vec<u8>,
}

impl<'a> Rows<'a> {
    /// `types` contains the type of each template, with domains replaced by their base types.
    pub fn new(templates: &'a [Template], types: &'a [Oid]) -> Self {
        debug_assert_eq!(templates.len(), types.len());
        Rows {
            templates,
            types,
            formats: Vec::new(),
            values: Vec::new(),
            offsets: vec![0],
            indexes: Vec::new(),
        }
    }

    /// Returns a list without rows that has the same templates and parameter types.
    pub fn empty_copy(&self) -> Self {
        Rows::new(self.templates, self.types)
    }

    /// Adds the row for a message, or returns the reason why the message is invalid.
    pub fn push(&mut self, index: usize, input: &Input<'_>) -> Result<(), String> {
        self.push_replacing(index, input, |_| false)
    }

    /// Adds the row for a message, with the value `1` in all parameters whose type `is_replaced` selects.
    pub fn push_replacing(
        &mut self,
        index: usize,
        input: &Input<'_>,
        is_replaced: impl Fn(Oid) -> bool,
    ) -> Result<(), String> {
        let (formats_end, values_end) = (self.formats.len(), self.values.len());
        for (template, &oid) in self.templates.iter().zip(self.types) {
            let format = if is_replaced(oid) {
                wire::put_value(&mut self.values, b"1");
                Ok(Format::Text)
            } else {
                encode(template, oid, input, &mut self.values)
            };
            match format {
                Ok(format) => self.formats.extend_from_slice(&[0, format as u8]),
                Err(reason) => {
                    self.formats.truncate(formats_end);
                    self.values.truncate(values_end);
                    return Err(reason);
                }
            }
        }
        self.offsets.push(self.values.len());
        self.indexes.push(index);
        Ok(())
    }

    pub fn count(&self) -> usize {
        self.indexes.len()
    }

    pub fn encoded_bytes(&self) -> usize {
        self.formats.len() + self.values.len()
    }

    /// Returns the index of a row's message in the batch.
    pub fn message_index(&self, row: usize) -> usize {
        self.indexes[row]
    }

    pub fn save(&self, row: usize) -> SavedRow {
        let Parameters { formats, values } = self.parameters(row..row + 1);
        SavedRow {
            types: self.types.to_vec(),
            formats: formats.to_vec(),
            values: values.to_vec(),
        }
    }

    /// Returns the parameters of a saved row, unless their types have changed.
    pub fn restore<'s>(&self, row: &'s SavedRow) -> Option<Parameters<'s>> {
        (row.types == self.types).then_some(Parameters {
            formats: &row.formats,
            values: &row.values,
        })
    }

    pub fn parameters(&self, rows: Range<usize>) -> Parameters<'_> {
        let width = 2 * self.types.len();
        Parameters {
            formats: &self.formats[rows.start * width..rows.end * width],
            values: &self.values[self.offsets[rows.start]..self.offsets[rows.end]],
        }
    }
}

fn encode(
    template: &Template,
    oid: Oid,
    input: &Input<'_>,
    values: &mut Vec<u8>,
) -> Result<Format, String> {
    let invalid = |reason: &str| format!("{}: {reason}", template.as_str());
    let value = match oid {
        JSON | JSONB => template.json_in(input)?,
        _ => template.value_in(input)?,
    };
    match (oid, &value) {
        (_, Value::Null) => wire::put_null(values),
        (BYTEA, _) => {
            wire::put_value(values, value.as_bytes());
            return Ok(Format::Binary);
        }
        (_, Value::Bytes(_)) => {
            return Err(invalid(
                "the value is not valid UTF-8, which only bytea can store",
            ));
        }
        (JSON | JSONB, Value::Text(text)) => {
            let quoted = serde_json::to_vec(text).map_err(|error| invalid(&error.to_string()))?;
            wire::put_value(values, &quoted);
        }
        (TIMESTAMP | TIMESTAMPTZ | DATE, Value::Number(number)) => {
            let micros =
                micros_since_2000(number).ok_or_else(|| invalid("the time is out of range"))?;
            if oid == DATE {
                // The number of days fits in 32 bits, because `MAX_TIME_MS` is less than 100 million days.
                wire::put_value(
                    values,
                    &(micros.div_euclid(MICROS_PER_DAY) as i32).to_be_bytes(),
                );
            } else {
                wire::put_value(values, &micros.to_be_bytes());
            }
            return Ok(Format::Binary);
        }
        (_, Value::Text(text)) if text.contains('\0') => {
            return Err(invalid(
                "the value contains a NUL byte, which only bytea can store",
            ));
        }
        (INT2 | INT4 | INT8, Value::Number(text) | Value::Text(text)) => {
            let integer = whole_number(text.trim_ascii());
            wire::put_value(values, integer.as_deref().unwrap_or(text).as_bytes());
        }
        _ => wire::put_value(values, value.as_bytes()),
    }
    Ok(Format::Text)
}

/// Converts a whole number in a form that the server refuses for integers, such as `21.0` or `1e3`.
fn whole_number(text: &str) -> Option<Cow<'_, str>> {
    if text.contains(['e', 'E']) {
        let number: f64 = text.parse().ok()?;
        let is_exact = number.fract() == 0.0 && number.abs() < MAX_EXACT_FLOAT;
        return is_exact.then(|| (number as i64).to_string().into());
    }
    let (whole, fraction) = text.split_once('.')?;
    let is_whole = whole.parse::<i64>().is_ok() && fraction.bytes().all(|digit| digit == b'0');
    is_whole.then_some(whole.into())
}

/// Converts a JSON number of milliseconds since 1970.
fn micros_since_2000(number: &str) -> Option<i64> {
    let millis = number
        .parse()
        .ok()
        .filter(|millis: &f64| millis.abs() < MAX_TIME_MS)?;
    Some(millis as i64 * 1000 + (millis.fract() * 1000.0).round() as i64 - EPOCH_MICROS)
}
