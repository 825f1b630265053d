//! Sizes and durations with units.

use std::time::Duration;

use dunlin_text::durations;

use super::scalar::Scalar;
use super::tree::Value;

/// Number of bytes, written as a number or with a unit, such as `"256 KiB"`.
///
/// Supports `B`, `KiB`, `MiB`, `GiB` (powers of 1024) and `kB`, `MB`, `GB` (powers of 1000).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

impl ByteSize {
    const UNITS: [(&'static str, u64); 7] = [
        ("GiB", 1 << 30),
        ("MiB", 1 << 20),
        ("KiB", 1 << 10),
        ("GB", 1_000_000_000),
        ("MB", 1_000_000),
        ("kB", 1_000),
        ("B", 1),
    ];

    /// Converts from mebibytes (1024 * 1024 bytes).
    pub const fn mib(count: u64) -> Self {
        ByteSize(count << 20)
    }
}

impl Scalar for ByteSize {
    const EXPECTED: &'static str = "a size, such as 65536 or \"64 KiB\"";
    const WORD_FOR_NONE: Option<&'static str> = Some("unlimited");

    fn from_text(text: &str) -> Option<Self> {
        let end = text.find(|c: char| !c.is_ascii_digit())?;
        let (number, unit) = (text[..end].parse::<u64>().ok()?, text[end..].trim());
        let (_, factor) = Self::UNITS
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(unit))?;
        number.checked_mul(*factor).map(ByteSize)
    }

    fn from_integer(number: i64) -> Option<Self> {
        number.try_into().ok().map(ByteSize)
    }

    fn to_value(&self) -> Value {
        Value::Text(Self::format_amount(self.0))
    }

    fn amount(&self) -> Option<u64> {
        Some(self.0)
    }

    fn format_amount(bytes: u64) -> String {
        let binary = &Self::UNITS[..3];
        match binary
            .iter()
            .find(|(_, unit)| bytes > 0 && bytes.is_multiple_of(*unit))
        {
            Some((name, unit)) => format!("{} {name}", bytes / unit),
            None => format!("{bytes} B"),
        }
    }
}

impl Scalar for Duration {
    const EXPECTED: &'static str =
        "a duration, such as \"500ms\", \"10s\", \"5m\", \"12h\" or \"7d\"";
    const WORD_FOR_NONE: Option<&'static str> = Some("unlimited");

    fn from_text(text: &str) -> Option<Self> {
        durations::parse(text)
    }

    fn to_value(&self) -> Value {
        Value::Text(Self::format_amount(self.amount().unwrap_or(u64::MAX)))
    }

    fn amount(&self) -> Option<u64> {
        u64::try_from(self.as_millis()).ok()
    }

    fn format_amount(milliseconds: u64) -> String {
        durations::format_millis(milliseconds)
    }
}
