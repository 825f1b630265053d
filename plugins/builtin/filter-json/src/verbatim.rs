//! JSON values that keep the original notation of numbers. `serde_json` would round long numbers and write `1e3` as
//! `1000.0`.

use std::fmt::{self, Write};

use serde_json::{Number, Value};

use crate::path::{self, JsonPath};

/// JSON value in which each number is replaced by an index into `numbers`.
pub struct Verbatim {
    json: Value,
    numbers: Numbers,
}

/// Original text of each number.
#[derive(Default)]
pub struct Numbers(Vec<String>);

impl Verbatim {
    /// Parses a JSON payload. Returns `None` if it is invalid.
    pub fn parse(payload: &str) -> Option<Self> {
        let mut numbers = Numbers::default();
        let mut indexed = String::with_capacity(payload.len());
        let mut rest = payload;
        while let Some(at) = rest.find(|c: char| matches!(c, '"' | '-' | '0'..='9')) {
            let (before, token) = rest.split_at(at);
            let length = if token.starts_with('"') {
                string_length(token)?
            } else {
                let end = |c: char| !matches!(c, '0'..='9' | '-' | '+' | '.' | 'e' | 'E');
                token.find(end).unwrap_or(token.len())
            };
            let (token, after) = token.split_at(length);
            indexed.push_str(before);
            if token.starts_with('"') {
                indexed.push_str(token);
            } else {
                indexed.push_str(&numbers.add(token.to_owned()).to_string());
            }
            rest = after;
        }
        indexed.push_str(rest);
        let json = serde_json::from_str(&indexed).ok()?;
        Some(Verbatim { json, numbers })
    }

    /// Removes all values except those at the given paths.
    pub fn remove_all_except(&mut self, paths: &[JsonPath]) {
        self.json = path::keep(&self.json, paths);
    }

    /// Replaces each value at a path with the result of `new`, which receives the value with its original numbers.
    pub fn replace(&mut self, at: &JsonPath, new: impl Fn(&Value) -> Value) {
        let numbers = &mut self.numbers;
        at.change(&mut self.json, &mut |value| {
            let mut changed = new(&numbers.restore(value));
            numbers.store_numbers(&mut changed);
            *value = changed;
        });
    }
}

/// Returns the length in bytes of the string literal at the start of `text`, including the quotation marks.
fn string_length(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    let end = text.bytes().skip(1).position(|byte| {
        let ends = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        ends
    });
    end.map(|end| end + 2)
}

impl Numbers {
    fn add(&mut self, text: String) -> Number {
        self.0.push(text);
        Number::from(self.0.len() - 1)
    }

    fn text(&self, index: &Number) -> &str {
        let index = index.as_u64().and_then(|index| usize::try_from(index).ok());
        index
            .and_then(|index| self.0.get(index))
            .map_or("null", String::as_str)
    }

    /// Returns a copy of `indexed` with real numbers. In `indexed`, each JSON number is only an index into this list of
    /// number texts.
    fn restore(&self, indexed: &Value) -> Value {
        match indexed {
            Value::Number(index) => serde_json::from_str(self.text(index)).unwrap_or_default(),
            Value::Array(values) => values.iter().map(|value| self.restore(value)).collect(),
            Value::Object(fields) => {
                let fields = fields.iter();
                fields
                    .map(|(name, value)| (name.clone(), self.restore(value)))
                    .collect()
            }
            other => other.clone(),
        }
    }

    /// Stores the numbers of a value and replaces them with their indexes.
    fn store_numbers(&mut self, value: &mut Value) {
        match value {
            Value::Number(number) => *number = self.add(number.to_string()),
            Value::Array(values) => values
                .iter_mut()
                .for_each(|value| self.store_numbers(value)),
            Value::Object(fields) => fields
                .values_mut()
                .for_each(|value| self.store_numbers(value)),
            _ => {}
        }
    }

    fn write(&self, value: &Value, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match value {
            Value::Number(index) => f.write_str(self.text(index)),
            Value::Array(values) => {
                f.write_char('[')?;
                for (at, value) in values.iter().enumerate() {
                    f.write_str(if at > 0 { "," } else { "" })?;
                    self.write(value, f)?;
                }
                f.write_char(']')
            }
            Value::Object(fields) => {
                f.write_char('{')?;
                for (at, (name, value)) in fields.iter().enumerate() {
                    f.write_str(if at > 0 { "," } else { "" })?;
                    write!(f, "{}:", Value::from(name.as_str()))?;
                    self.write(value, f)?;
                }
                f.write_char('}')
            }
            other => write!(f, "{other}"),
        }
    }
}

/// Formats the value as compact JSON with fields sorted by name.
impl fmt::Display for Verbatim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.numbers.write(&self.json, f)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_kept_verbatim() {
        for (payload, expected) in [
            ("1e3", "1e3"),
            (
                r#"{ "b": [1.10, -0, 1E+5], "a": "7 \" 8\\" }"#,
                r#"{"a":"7 \" 8\\","b":[1.10,-0,1E+5]}"#,
            ),
            (
                r#"{"12": 123456789012345678901234567890, "x": [true, null, {}, []]}"#,
                r#"{"12":123456789012345678901234567890,"x":[true,null,{},[]]}"#,
            ),
        ] {
            assert_eq!(Verbatim::parse(payload).unwrap().to_string(), expected);
        }
        for payload in ["", "\"open", "[1"] {
            assert!(Verbatim::parse(payload).is_none(), "{payload}");
        }
    }

    #[test]
    fn replacement_keeps_its_own_numbers() {
        let mut json = Verbatim::parse(r#"{"a":[5.0,6.50],"b":7.70}"#).unwrap();
        json.replace(&JsonPath::try_from("/a".to_owned()).unwrap(), |value| {
            assert_eq!(*value, json!([5.0, 6.5]));
            json!({ "was": value[0], "is": 3 })
        });
        assert_eq!(json.to_string(), r#"{"a":{"is":3,"was":5.0},"b":7.70}"#);
    }
}
