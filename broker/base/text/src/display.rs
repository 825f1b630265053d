//! Formats words and numbers for operators.

/// Converts the first letter of a text to upper case.
pub fn capitalize(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().into_iter().flat_map(char::to_uppercase);
    first.chain(letters).collect()
}

/// Formats a number with commas as thousands separators.
pub fn format_thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a size approximately, such as `1.5 MiB` or `128 MiB`.
pub fn format_bytes(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["bytes", "KiB", "MiB", "GiB", "TiB"];
    if bytes == 1 {
        return "1 byte".into();
    }
    let power = (bytes.max(1).ilog2() as usize / 10).min(UNITS.len() - 1);
    let size = format!("{:.1}", bytes as f64 / (1_u64 << (10 * power)) as f64);
    format!("{} {}", size.trim_end_matches(".0"), UNITS[power])
}

/// Describes a failover instance by the names of the failed node and of the node that runs it.
pub fn instance_label(failed: &str, parent: &str) -> String {
    format!("replica of {failed} on {parent}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sentence_begins_with_a_capital_letter() {
        assert_eq!(capitalize("publish denied"), "Publish denied");
        assert_eq!(capitalize(""), "");
    }

    #[test]
    fn numbers_are_grouped_by_thousands() {
        for (number, expected) in [
            (0, "0"),
            (999, "999"),
            (1000, "1,000"),
            (1234567, "1,234,567"),
        ] {
            assert_eq!(format_thousands(number), expected);
        }
    }
}
