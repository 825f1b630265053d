//! Durations as operators and clients write them, such as `10s` or `1h30m`.

use std::time::Duration;

/// Units with their milliseconds, starting with the largest.
const UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Parses one or more whole numbers with units. Returns `None` if the text is anything else, or the sum is too large.
///
/// `humantime` would read `5M` as months and `1 5s` as 15 seconds, and panics at the largest duration.
pub fn parse(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    let mut total: u64 = 0;
    loop {
        let digits = rest.find(|c: char| !c.is_ascii_digit())?;
        let number: u64 = rest[..digits].parse().ok()?;
        rest = rest[digits..].trim_start();
        let letters = rest
            .find(|c: char| !c.is_ascii_alphabetic())
            .unwrap_or(rest.len());
        let (_, unit) = UNITS.iter().find(|(name, _)| *name == &rest[..letters])?;
        total = total.checked_add(number.checked_mul(*unit)?)?;
        rest = rest[letters..].trim_start();
        if rest.is_empty() {
            return Some(Duration::from_millis(total));
        }
    }
}

/// Formats milliseconds exactly, in the largest unit that divides them.
pub fn format_millis(millis: u64) -> String {
    let fits = |unit: u64| millis > 0 && millis.is_multiple_of(unit);
    match UNITS.iter().find(|(_, unit)| fits(*unit)) {
        Some((name, unit)) => format!("{}{name}", millis / unit),
        None => "0s".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_with_units_are_added() {
        for (text, millis) in [
            ("0s", 0),
            ("5m", 300_000),
            ("5ms", 5),
            (" 1h 30 m ", 5_400_000),
        ] {
            assert_eq!(parse(text), Some(Duration::from_millis(millis)), "{text}");
            assert_eq!(parse(&format_millis(millis)), parse(text), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_oversized_durations_are_refused() {
        for text in [
            "",
            "0",
            "5M",
            "1 5s",
            "1.000s",
            "1h3",
            "18446744073709551615s1000ms",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
