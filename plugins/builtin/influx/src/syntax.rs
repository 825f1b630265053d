//! Names and values in line protocol.
//!
//! The servers parse some input differently. Only text that all of them read in the same way is
//! written, and other text is an error.

use std::io::Write;

use dunlin_sdk::template::Value;

use crate::config::FieldType;

/// Maximum length of a measurement, tag or field key: InfluxDB's limit for a whole series key.
const MAX_NAME_BYTES: usize = 65_535;

/// Maximum length of a string value before escaping.
const MAX_STRING_BYTES: usize = 2 << 20;

/// Numbers without an exponent that are shorter than this cannot overflow a float.
const MAX_DIGITS_WITHOUT_FLOAT_OVERFLOW: usize = 300;

/// Magnitude up to which an `f64` represents all integers exactly.
const MAX_EXACT_FLOAT: f64 = (1_u64 << 53) as f64;

/// Kind of name in line protocol, which determines how it is escaped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Name {
    Measurement,
    /// Key or value of a tag.
    Tag,
    FieldKey,
}

/// Appends an escaped name.
pub fn name(line: &mut Vec<u8>, kind: Name, text: &str) -> Result<(), &'static str> {
    let bytes = text.as_bytes();
    match bytes {
        [] => return Err("is empty"),
        [b'#', ..] if kind == Name::Measurement => return Err("starts with #, like a comment"),
        _ if bytes.len() > MAX_NAME_BYTES => return Err("is too long"),
        _ => {}
    }
    let mut copied = 0;
    for (index, &byte) in bytes.iter().enumerate() {
        match byte {
            b'=' if kind == Name::Measurement => {}
            b' ' | b',' | b'=' => {
                line.extend_from_slice(&bytes[copied..index]);
                line.push(b'\\');
                copied = index;
            }
            // InfluxDB 1 and 2 cannot escape a backslash, so it would escape the next character.
            b'\\'
                if matches!(
                    bytes.get(index + 1),
                    None | Some(b' ' | b',' | b'=' | b'"' | b'\\')
                ) =>
            {
                return Err("has a backslash at its end or before a special character");
            }
            // VictoriaMetrics would read a double quote in a field key as the start of a string.
            b'"' if kind == Name::FieldKey => return Err("contains a double quote"),
            0..0x20 | 0x7f => return Err("contains a control character"),
            _ => {}
        }
    }
    line.extend_from_slice(&bytes[copied..]);
    Ok(())
}

/// Appends a field value. Without a type, numbers are floats, so that 21 and 21.5 fit one field.
pub fn append_field_value(
    line: &mut Vec<u8>,
    kind: Option<FieldType>,
    value: &Value<'_>,
) -> Result<(), &'static str> {
    let text = value.as_str().ok_or("is not valid UTF-8")?;
    let numeric = || match value {
        Value::Bool(true) => "1",
        Value::Bool(false) => "0",
        _ => text.trim_ascii(),
    };
    // Writing to a vector cannot fail.
    let _ = match (kind, value) {
        (None | Some(FieldType::Float), Value::Number(_))
            if is_number_valid_without_reformatting(text) =>
        {
            line.write_all(text.as_bytes())
        }
        (Some(FieldType::Float), _) | (None, Value::Number(_)) => {
            write!(
                line,
                "{}",
                float(numeric()).ok_or("is not a finite number")?
            )
        }
        (Some(FieldType::Integer), _) => {
            write!(
                line,
                "{}i",
                integer::<i64>(numeric()).ok_or("is not a 64-bit integer")?
            )
        }
        (Some(FieldType::Unsigned), _) => {
            write!(
                line,
                "{}u",
                integer::<u64>(numeric()).ok_or("is not an unsigned 64-bit integer")?
            )
        }
        (Some(FieldType::Boolean), _) | (None, Value::Bool(_)) => match numeric() {
            "1" | "true" => line.write_all(b"true"),
            "0" | "false" => line.write_all(b"false"),
            _ => return Err("is not a boolean"),
        },
        _ => return string(line, text),
    };
    Ok(())
}

/// Returns whether a JSON number can be copied without parsing it.
fn is_number_valid_without_reformatting(number: &str) -> bool {
    number.len() < MAX_DIGITS_WITHOUT_FLOAT_OVERFLOW
        && !number.bytes().any(|byte| matches!(byte, b'e' | b'E'))
}

fn float(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Parses an integer, also in a form such as `21.0`.
fn integer<T: TryFrom<i128>>(text: &str) -> Option<T> {
    let exact = |number: &f64| number.fract() == 0.0 && number.abs() < MAX_EXACT_FLOAT;
    let whole = || float(text).filter(exact).map(|number| number as i128);
    text.parse().ok().or_else(whole)?.try_into().ok()
}

fn string(line: &mut Vec<u8>, text: &str) -> Result<(), &'static str> {
    if text.len() > MAX_STRING_BYTES {
        return Err("is longer than 2 MiB");
    }
    line.push(b'"');
    let mut rest = text.as_bytes();
    while let Some(index) = rest
        .iter()
        .position(|byte| matches!(byte, b'"' | b'\\' | b'\n' | b'\r'))
    {
        line.extend_from_slice(&rest[..index]);
        line.extend_from_slice(match rest[index] {
            b'"' => br#"\""#,
            b'\\' => br"\\",
            // Line protocol has no line breaks in values. The server stores a backslash and a letter.
            b'\n' => br"\\n",
            _ => br"\\r",
        });
        rest = &rest[index + 1..];
    }
    line.extend_from_slice(rest);
    line.push(b'"');
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(write: impl FnOnce(&mut Vec<u8>) -> Result<(), &'static str>) -> Option<String> {
        let mut line = Vec::new();
        write(&mut line)
            .ok()
            .map(|()| String::from_utf8(line).unwrap())
    }

    #[test]
    fn names_are_escaped_or_refused() {
        for (kind, text, expected) in [
            (Name::Measurement, "a b,c=d", Some(r"a\ b\,c=d")),
            (Name::Measurement, "#a", None),
            (Name::Tag, r#"#a b,c="ä\n"#, Some(r#"#a\ b\,c\="ä\n"#)),
            (Name::Tag, r"a\", None),
            (Name::Tag, r"a\,b=c", None),
            (Name::Tag, r"a\\b", None),
            (Name::Tag, "a\nb", None),
            (Name::Tag, "a\0", None),
            (Name::FieldKey, "a\"", None),
            (Name::FieldKey, "", None),
        ] {
            assert_eq!(
                written(|line| name(line, kind, text)).as_deref(),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn values_are_converted_or_refused() {
        use FieldType::{Boolean, Float, Integer, Unsigned};
        let number = |text: &'static str| Value::Number(text.into());
        let text = |text: &'static str| Value::Text(text.into());
        for (kind, input, expected) in [
            (None, number("21"), Some("21")),
            (None, number("-1.5E+3"), Some("-1500")),
            (None, number("1e999"), None),
            (None, Value::Bool(true), Some("true")),
            (None, text("a\"\\\r\n"), Some(r#""a\"\\\\r\\n""#)),
            (None, Value::Bytes(b"\xff".into()), None),
            (Some(Float), text(" +1.50\n"), Some("1.5")),
            (Some(Float), text("NaN"), None),
            (Some(Float), text("-inf"), None),
            (Some(Float), text("1,x=2"), None),
            (Some(Float), Value::Bool(true), Some("1")),
            (
                Some(Integer),
                number("9223372036854775807"),
                Some("9223372036854775807i"),
            ),
            (Some(Integer), number("9223372036854775808"), None),
            (Some(Integer), number("21.0"), Some("21i")),
            (Some(Integer), number("21.5"), None),
            (
                Some(Unsigned),
                number("18446744073709551615"),
                Some("18446744073709551615u"),
            ),
            (Some(Unsigned), number("-1"), None),
            (Some(Boolean), number("0"), Some("false")),
            (Some(Boolean), text("on"), None),
            (Some(FieldType::String), number("1.0"), Some("\"1.0\"")),
        ] {
            assert_eq!(
                written(|line| append_field_value(line, kind, &input)).as_deref(),
                expected,
                "{input:?}"
            );
        }
    }
}
