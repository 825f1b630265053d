//! Decodes text files as editors on different systems save them.

use std::borrow::Cow;

const BYTE_ORDER_MARK: char = '\u{FEFF}';

/// Characters of Windows-1252 for the bytes 0x80 to 0x9F, which Latin-1 uses for control characters.
const WINDOWS_1252: [char; 32] = [
    '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8D}', 'Ž', '\u{8F}',
    '\u{90}', '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9D}', 'ž', 'Ÿ',
];

/// Contents of a text file.
#[derive(Debug, PartialEq, Eq)]
pub struct DecodedText {
    /// Text without byte order marks. Every line break is `\n`.
    pub text: String,
    /// Number of the first line that was read as Latin-1 and is not a `#` comment. Callers warn about it, because
    /// other 8-bit encodings cannot be told from Latin-1.
    pub latin_1_line: Option<usize>,
}

impl DecodedText {
    /// Text of the warning about a [line that was read as Latin-1](Self::latin_1_line). It follows the file name and
    /// line number.
    pub const LATIN_1_WARNING: &str = "is not UTF-8 and was read as Windows-1252; check its special characters, and save the file as UTF-8";

    /// Decodes UTF-8 or UTF-16, with LF, CRLF or CR as line breaks. Lines that are not UTF-8 are read as Latin-1
    /// (Windows-1252). Returns `None` for binary data.
    pub fn decode(bytes: &[u8]) -> Option<DecodedText> {
        let bytes = match bytes {
            [0xFF, 0xFE, ..] | [1..=0x7F, 0, 1..=0xFF, 0, ..] => utf_16(bytes, u16::from_le_bytes)?,
            [0xFE, 0xFF, ..] | [0, 1..=0x7F, 0, 1..=0xFF, ..] => utf_16(bytes, u16::from_be_bytes)?,
            _ => Cow::Borrowed(bytes),
        };
        let mut text = String::with_capacity(bytes.len());
        let mut latin_1_line = None;
        for (number, line) in (1..).zip(lines(&bytes)) {
            if number > 1 {
                text.push('\n');
            }
            // Removes the byte order mark from every line, because concatenated files have one at the start of each
            // part.
            let mut mark = [0; 3];
            let mark = BYTE_ORDER_MARK.encode_utf8(&mut mark).as_bytes();
            let line = line.trim_prefix(mark);
            if let Ok(line) = str::from_utf8(line) {
                text.push_str(line);
                continue;
            }
            if line.iter().any(|byte| *byte < b' ' && *byte != b'\t') {
                return None;
            }
            if !line.trim_ascii_start().starts_with(b"#") {
                latin_1_line.get_or_insert(number);
            }
            text.extend(line.iter().copied().map(windows_1252));
        }
        Some(DecodedText { text, latin_1_line })
    }
}

/// Converts UTF-16 to UTF-8. Returns `None` if the data is invalid, or contains NUL as UTF-32 does.
fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<Cow<'static, [u8]>> {
    let (pairs, rest) = bytes.as_chunks();
    let units = pairs.iter().copied().map(unit);
    let text: String = char::decode_utf16(units).collect::<Result<_, _>>().ok()?;
    (rest.is_empty() && !text.contains('\0')).then(|| text.into_bytes().into())
}

/// Splits text at LF, CRLF and CR. After a final line break, the last line is empty.
fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(bytes);
    std::iter::from_fn(move || {
        let text = rest.take()?;
        let Some(end) = text.iter().position(|byte| b"\r\n".contains(byte)) else {
            return Some(text);
        };
        let (line, after) = text.split_at(end);
        rest = Some(after.strip_prefix(b"\r\n").unwrap_or(&after[1..]));
        Some(line)
    })
}

fn windows_1252(byte: u8) -> char {
    match byte {
        0x80..=0x9F => WINDOWS_1252[usize::from(byte - 0x80)],
        _ => byte.into(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TEXT: &str = "# Küche\nuser jörg\n\ntopic 5€/#\n";

    fn decode(bytes: &[u8]) -> Option<String> {
        DecodedText::decode(bytes).map(|decoded| decoded.text)
    }

    #[test]
    fn all_unicode_forms_and_line_breaks_give_the_same_text() {
        for mark in ["", "\u{FEFF}"] {
            for line_break in ["\n", "\r\n", "\r"] {
                let text = format!("{mark}{}", TEXT.replace('\n', line_break));
                let little = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
                let big = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
                for bytes in [text.clone().into_bytes(), little, big] {
                    let decoded = DecodedText::decode(&bytes).unwrap();
                    assert_eq!((&*decoded.text, decoded.latin_1_line), (TEXT, None));
                }
            }
        }
        assert_eq!(decode("a\n\u{FEFF}b".as_bytes()).unwrap(), "a\nb");
    }

    #[test]
    fn only_lines_that_are_not_utf_8_are_read_as_latin_1() {
        let bytes = b"# K\xFCche\ruser j\xC3\xB6rg\r\rtopic 5\x80/#\r";
        let decoded = DecodedText::decode(bytes).unwrap();
        assert_eq!((&*decoded.text, decoded.latin_1_line), (TEXT, Some(4)));
    }

    #[test]
    fn binary_data_is_rejected() {
        let utf_32 = b"\xFF\xFE\0\0a\0\0\0";
        let (truncated, surrogate) = (b"\xFF\xFEa\0b", b"\xFF\xFE\0\xD8");
        for bytes in [&b"\0\xB5\0mosquitto db"[..], utf_32, truncated, surrogate] {
            assert_eq!(decode(bytes), None, "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn no_carriage_return_remains(bytes: Vec<u8>) {
            prop_assert!(decode(&bytes).is_none_or(|text| !text.contains('\r')));
        }
    }
}
