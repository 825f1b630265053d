//! Conditions in the configuration of a plugin, such as `{"at": "/celsius", "is": ">", "value": 30}`.

use std::{borrow::Borrow, cmp::Ordering, fmt};

use serde::Deserialize;
use serde_json::{Number, Value};

use crate::log;

/// Comparison with the values at a place in a message. The condition is true if any of them matches.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Condition<At> {
    /// Expression that selects the values to compare from a message, such as a JSON pointer, or a
    /// template that is rendered for the message.
    pub at: At,
    is: Comparison,
    /// Value to compare with. `None` for `present` and `absent`.
    pub value: Option<Value>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
enum Comparison {
    #[serde(rename = "=")]
    Equal,
    #[serde(rename = "!=")]
    NotEqual,
    #[serde(rename = "<")]
    Less,
    #[serde(rename = "<=")]
    LessOrEqual,
    #[serde(rename = ">")]
    Greater,
    #[serde(rename = ">=")]
    GreaterOrEqual,
    #[serde(rename = "present")]
    Present,
    #[serde(rename = "absent")]
    Absent,
}

impl<At: fmt::Display> Condition<At> {
    /// Checks that the condition has a value if its operator requires one. Logs a warning if a
    /// less-than or greater-than comparison has a quoted number such as `"10"`, which is compared
    /// as text.
    ///
    /// # Errors
    /// If the value is missing or not allowed.
    pub fn check(&self) -> Result<(), String> {
        let unary = matches!(self.is, Comparison::Present | Comparison::Absent);
        let equality = matches!(self.is, Comparison::Equal | Comparison::NotEqual);
        match &self.value {
            None if !unary => Err(format!("{self}: the value is missing")),
            Some(_) if unary => Err(format!("{self} does not use a value")),
            Some(Value::String(text)) if !equality && text.parse::<Number>().is_ok() => {
                log::warn(format!(
                    "the condition {self} compares text in alphabetical order; to compare numbers, write `value = {text}` without quotes"
                ));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the condition is `!= ""`.
    pub fn excludes_empty_text(&self) -> bool {
        let text = self.value.as_ref().and_then(Value::as_str);
        self.is == Comparison::NotEqual && text == Some("")
    }

    /// Returns whether the condition is true for `found`, the values that [`at`](Self::at) has
    /// selected from a message.
    pub fn holds(&self, found: &[&Value]) -> bool {
        self.holds_for(found, |value| *value)
    }

    /// Like [`holds`](Self::holds), but converts only the values that it has to compare to JSON.
    pub fn holds_for<T, V: Borrow<Value>>(&self, found: &[T], to_json: impl Fn(&T) -> V) -> bool {
        let expected = self.value.as_ref().unwrap_or(&Value::Null);
        let values = || found.iter().map(&to_json);
        let any = |fits: fn(Ordering) -> bool| {
            values().any(|value| order(value.borrow(), expected).is_some_and(fits))
        };
        match self.is {
            Comparison::Present => !found.is_empty(),
            Comparison::Absent => found.is_empty(),
            Comparison::Equal => values().any(|value| equal(value.borrow(), expected)),
            Comparison::NotEqual => {
                found.is_empty() || values().any(|value| !equal(value.borrow(), expected))
            }
            Comparison::Less => any(Ordering::is_lt),
            Comparison::LessOrEqual => any(Ordering::is_le),
            Comparison::Greater => any(Ordering::is_gt),
            Comparison::GreaterOrEqual => any(Ordering::is_ge),
        }
    }
}

/// Compares two JSON values. Numbers are compared by value, so 1 equals 1.0.
fn equal(one: &Value, other: &Value) -> bool {
    one == other || order(one, other) == Some(Ordering::Equal)
}

/// Compares two numbers or two strings. Returns `None` for other types.
fn order(one: &Value, other: &Value) -> Option<Ordering> {
    match (one, other) {
        (Value::String(one), Value::String(other)) => Some(one.cmp(other)),
        (Value::Number(one), Value::Number(other)) => {
            match (one.as_i128(), other.as_i128()) {
                // Compares integers exactly, since floats have only 53 bits of precision.
                (Some(one), Some(other)) => Some(one.cmp(&other)),
                _ => one.as_f64()?.partial_cmp(&other.as_f64()?),
            }
        }
        _ => None,
    }
}

impl<At: fmt::Display> fmt::Display for Condition<At> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = match self.is {
            Comparison::Equal => "=",
            Comparison::NotEqual => "!=",
            Comparison::Less => "<",
            Comparison::LessOrEqual => "<=",
            Comparison::Greater => ">",
            Comparison::GreaterOrEqual => ">=",
            Comparison::Present => "is present",
            Comparison::Absent => "is absent",
        };
        write!(f, "{} {word}", self.at)?;
        match &self.value {
            Some(value) => write!(f, " {value}"),
            None => Ok(()),
        }
    }
}
