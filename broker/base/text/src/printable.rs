//! Escapes text chosen by clients for log lines and terminals.

use std::borrow::Cow;

/// Whether a character could start a new line, control a terminal, or reorder the surrounding text. The last is
/// possible with the bidirectional controls of Unicode (UAX #9, section 2).
fn is_unsafe(c: char) -> bool {
    let is_bidirectional = matches!(
        c,
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    );
    let is_separator = matches!(c, '\u{2028}' | '\u{2029}');
    c.is_control() || is_bidirectional || is_separator
}

/// Returns whether all bytes of a text pass a test. Doesn't stop at the first that fails, so that the compiler can test
/// many bytes at once.
#[inline]
pub fn all_bytes(text: &str, test: impl Fn(u8) -> bool) -> bool {
    text.bytes().fold(true, |all, byte| all & test(byte))
}

/// Escapes control characters, line separators and bidirectional controls like in a Rust string literal.
pub fn printable(text: &str) -> Cow<'_, str> {
    if all_bytes(text, |byte| matches!(byte, b' '..=b'~')) || !text.contains(is_unsafe) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    push_printable(&mut escaped, text);
    escaped.into()
}

/// Appends text, escaped as by [`printable`].
pub fn push_printable(out: &mut String, mut text: &str) {
    while let Some(at) = text.find(is_unsafe) {
        out.push_str(&text[..at]);
        let mut rest = text[at..].chars();
        out.extend(rest.next().into_iter().flat_map(char::escape_default));
        text = rest.as_str();
    }
    out.push_str(text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_and_bidirectional_controls_are_escaped() {
        for (text, expected) in [
            ("pump 7 \u{e4}\u{5e9}\\\"", "pump 7 \u{e4}\u{5e9}\\\""),
            ("a\nb\r\tc", r"a\nb\r\tc"),
            ("\x1b[2J\u{85}", r"\u{1b}[2J\u{85}"),
            ("x\u{2028}\u{202e}y\u{2066}", r"x\u{2028}\u{202e}y\u{2066}"),
        ] {
            assert_eq!(printable(text), expected);
        }
    }
}
