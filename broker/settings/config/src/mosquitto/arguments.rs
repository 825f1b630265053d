//! Arguments of Mosquitto's directives.

use super::lines::Line;
use crate::schema::tree::Value;

/// Type of a directive's argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgumentKind {
    /// Boolean argument.
    Bool,
    /// Text argument, which extends to the end of the line.
    Text,
    /// Path argument, which extends to the end of the line.
    Path,
    /// Argument that must be one of several words.
    Choice(&'static [Word]),
    /// Integer argument.
    Integer,
    /// Integer argument, where 0 or less means unlimited.
    Limit,
    /// Number of bytes, where 0 means unlimited and negative numbers are invalid.
    Bytes,
    /// Argument in seconds.
    Seconds,
}

/// Word in a mosquitto.conf, with Dunlin's equivalent or the reason why there is none.
pub type Word = (&'static str, Result<&'static str, &'static str>);

/// Error for a directive without an argument.
pub const MISSING_VALUE: &str = "needs a value";

/// Parses a boolean like Mosquitto does: `true`, `false`, `1` or `0`.
pub fn parse_bool(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(format!("needs true or false, not {text:?}")),
    }
}

/// Parses an integer.
pub fn parse_integer(text: &str) -> Result<i64, String> {
    text.parse()
        .map_err(|_| format!("needs a whole number, not {text:?}"))
}

/// Converts the argument of a directive to a configuration value.
pub fn parse_value(line: &Line, argument: ArgumentKind) -> Result<Value, String> {
    let (word, text) = (line.first_word(), line.argument.as_str());
    let limit = |number: i64| match number {
        ..=0 => Value::Text("unlimited".into()),
        number => Value::Integer(number),
    };
    match argument {
        ArgumentKind::Bool => parse_bool(word).map(Value::Bool),
        ArgumentKind::Integer => parse_integer(word).map(Value::Integer),
        ArgumentKind::Limit => parse_integer(word).map(limit),
        ArgumentKind::Bytes => match parse_integer(word)? {
            ..0 => Err(format!(
                "needs a number of bytes, or 0 for no limit, not {word}"
            )),
            bytes => Ok(limit(bytes)),
        },
        ArgumentKind::Seconds => {
            parse_integer(word).map(|seconds| Value::Text(format!("{seconds}s")))
        }
        ArgumentKind::Choice(words) => {
            parse_choice(word, words).map(|word| Value::Text(word.into()))
        }
        ArgumentKind::Text | ArgumentKind::Path if text.is_empty() => Err(MISSING_VALUE.into()),
        ArgumentKind::Text | ArgumentKind::Path => Ok(Value::Text(text.into())),
    }
}

/// Returns Dunlin's equivalent of a word in a mosquitto.conf.
fn parse_choice(word: &str, words: &[Word]) -> Result<&'static str, String> {
    if let Some((_, equivalent)) = words.iter().find(|(name, _)| *name == word) {
        return equivalent.map_err(str::to_owned);
    }
    let supported = words.iter().filter(|(_, equivalent)| equivalent.is_ok());
    let supported: Vec<_> = supported.map(|(name, _)| *name).collect();
    let (last, others) = supported.split_last().ok_or(MISSING_VALUE)?;
    Err(format!(
        "needs {} or {last}, not {word:?}",
        others.join(", ")
    ))
}
