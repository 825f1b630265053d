//! Settings with a single value: booleans, numbers, texts, paths and addresses.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use super::setting::{Reader, Setting};
use super::tree::{Node, Secret, Value};

/// Setting that is written as a single word, number or boolean.
pub trait Scalar: Clone {
    /// Description of the accepted values, for errors and the configuration reference.
    const EXPECTED: &'static str;
    /// Word that stands for a missing value if the key is optional, such as `"unlimited"`.
    const WORD_FOR_NONE: Option<&'static str> = None;
    /// Whether invalid values may contain secrets, which errors must not show.
    const IS_SECRET: bool = false;
    /// Bounds of the type, which apply to keys that declare none.
    const DEFAULT_BOUNDS: Option<RangeInclusive<u64>> = None;

    /// Converts a string from the configuration. Returns `None` if it is not a valid value.
    fn from_text(_text: &str) -> Option<Self> {
        None
    }

    /// Converts an integer from the configuration. Returns `None` if it is not a valid value.
    fn from_integer(_number: i64) -> Option<Self> {
        None
    }

    /// Converts a boolean from the configuration. Returns `None` if it is not a valid value.
    fn from_bool(_yes: bool) -> Option<Self> {
        None
    }

    /// Converts the setting back to a value as written in TOML.
    fn to_value(&self) -> Value;

    /// Returns the number that the bounds of a key apply to, such as the bytes of a size or the
    /// milliseconds of a duration. `None` if the type has no bounds.
    fn amount(&self) -> Option<u64> {
        None
    }

    /// Formats a bound as written in TOML, such as 1000 milliseconds as `1s`.
    fn format_amount(amount: u64) -> String {
        amount.to_string()
    }
}

impl<T: Scalar> Setting for T {
    const WORD_FOR_NONE: Option<&'static str> = <T as Scalar>::WORD_FOR_NONE;
    const IS_SECRET: bool = <T as Scalar>::IS_SECRET;
    const DEFAULT_BOUNDS: Option<RangeInclusive<u64>> = <T as Scalar>::DEFAULT_BOUNDS;

    fn expected() -> String {
        T::EXPECTED.into()
    }

    fn read(node: &Node, reader: &mut Reader) -> Option<Self> {
        let value = match &node.value {
            Value::Text(text) => T::from_text(text),
            Value::Raw(text) => from_raw(text),
            Value::Integer(number) => T::from_integer(*number),
            Value::Bool(yes) => T::from_bool(*yes),
            Value::List(_) | Value::Table(_) | Value::Literal(_) | Value::Secret(_) => None,
        };
        if value.is_none() {
            let advice = match &node.value {
                Value::Text(text) | Value::Raw(text) | Value::Literal(text) => {
                    advice_for_fraction::<T>(text)
                }
                _ => None,
            };
            reader.report_invalid_with_advice(node, T::EXPECTED, advice);
        }
        value
    }

    fn value(&self) -> Option<Value> {
        Some(self.to_value())
    }

    fn number_for_bounds_check(&self) -> Option<u64> {
        self.amount()
    }

    fn format_magnitude(number_for_bounds_check: u64) -> String {
        T::format_amount(number_for_bounds_check)
    }
}

/// Converts text from an environment variable or option, which may represent a number, boolean or
/// string.
fn from_raw<T: Scalar>(text: &str) -> Option<T> {
    let number = text.parse().ok().and_then(T::from_integer);
    let yes = || text.parse().ok().and_then(T::from_bool);
    number.or_else(yes).or_else(|| T::from_text(text))
}

/// Returns advice for a value such as `1.5GiB`, which is invalid only because of its fraction. Fractions can't simply be
/// accepted, because nodes of the previous release must be able to read all managed settings and queues.
fn advice_for_fraction<T: Scalar>(text: &str) -> Option<String> {
    let (before, after) = text.split_once(['.', ','])?;
    let digits = after.bytes().take_while(u8::is_ascii_digit).count();
    if digits == 0 || after.contains(['.', ',']) {
        return None;
    }
    let scaled = from_raw::<T>(&format!("{before}{after}"))?;
    // A comma may also separate thousands, and in `1h1.5m`, the fraction applies to only one of the numbers.
    let is_plain = text.contains('.')
        && text.chars().filter(char::is_ascii_digit).count() == before.len() + digits;
    let is_plain = is_plain && before.bytes().all(|byte| byte.is_ascii_digit());
    let divisor = u32::try_from(digits)
        .ok()
        .and_then(|digits| 10_u64.checked_pow(digits));
    Some(match scaled.amount().zip(divisor) {
        Some((amount, divisor)) if is_plain && amount.is_multiple_of(divisor) => {
            format!(
                "the number must be whole: write {}",
                T::format_amount(amount / divisor)
            )
        }
        _ => "the number must be whole".into(),
    })
}

/// Joins words to a literal such as `"a" or "b" or "c"`.
macro_rules! one_of {
    ($first:literal $(, $word:literal)*) => {
        concat!("\"", $first, "\"" $(, " or \"", $word, "\"")*)
    };
}

pub(crate) use one_of;

impl Scalar for bool {
    const EXPECTED: &'static str = "true or false";

    fn from_bool(yes: bool) -> Option<Self> {
        Some(yes)
    }

    fn to_value(&self) -> Value {
        Value::Bool(*self)
    }
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Scalar for $type {
            const EXPECTED: &'static str = "a number";
            const WORD_FOR_NONE: Option<&'static str> = Some("unlimited");
            const DEFAULT_BOUNDS: Option<RangeInclusive<u64>> = Some(0..=<$type>::MAX as u64);

            fn from_integer(number: i64) -> Option<Self> {
                number.try_into().ok()
            }

            fn to_value(&self) -> Value {
                Value::Integer(i64::from(*self))
            }

            fn amount(&self) -> Option<u64> {
                Some(u64::from(*self))
            }
        }
    )*};
}

integers!(u8, u16, u32);

impl Scalar for String {
    const EXPECTED: &'static str = "text";
    const WORD_FOR_NONE: Option<&'static str> = Some("");

    fn from_text(text: &str) -> Option<Self> {
        Some(text.to_owned())
    }

    fn to_value(&self) -> Value {
        Value::Text(self.clone())
    }
}

impl Scalar for Secret {
    const EXPECTED: &'static str = "text";
    const WORD_FOR_NONE: Option<&'static str> = Some("");
    const IS_SECRET: bool = true;

    fn from_text(text: &str) -> Option<Self> {
        Some(Secret::new(text))
    }

    fn to_value(&self) -> Value {
        Value::Secret(self.clone())
    }
}

impl Scalar for PathBuf {
    const EXPECTED: &'static str = "a path";
    const WORD_FOR_NONE: Option<&'static str> = Some("");

    fn from_text(text: &str) -> Option<Self> {
        Some(PathBuf::from(text))
    }

    /// Converts the path to text without loss, because configured paths are always valid UTF-8.
    fn to_value(&self) -> Value {
        Value::Text(self.to_string_lossy().into_owned())
    }
}

impl Scalar for IpAddr {
    const EXPECTED: &'static str = "an IP address without a port, such as \"192.0.2.7\"";
    const WORD_FOR_NONE: Option<&'static str> = Some("any");

    fn from_text(text: &str) -> Option<Self> {
        text.parse().ok()
    }

    fn to_value(&self) -> Value {
        Value::Text(self.to_string())
    }
}

impl Scalar for SocketAddr {
    const EXPECTED: &'static str = "an address, such as \"127.0.0.1:9883\" or \"[::1]:9883\"";
    const WORD_FOR_NONE: Option<&'static str> = Some("off");

    fn from_text(text: &str) -> Option<Self> {
        text.parse().ok()
    }

    fn to_value(&self) -> Value {
        Value::Text(self.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked() {
        let secret = Secret::from_text("hunter2").expect("any text is valid");
        assert_eq!(secret.reveal(), "hunter2");
        let value = secret.to_value();
        let shown = format!("{secret:?} {value} {value:?}");
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}
