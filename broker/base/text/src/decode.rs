//! Turns the bytes of a file that a user has written into text.
//!
//! A file is UTF-8, unless it begins with the byte order mark of UTF-16. Nothing is guessed or replaced, because that
//! could silently change a password or a topic.

use encoding_rs::DecoderResult;
pub use encoding_rs::{Encoding, UTF_8};

/// Reason why bytes are not text. The message names the line and the remedy, but not the file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error(
        "line {line} is not {encoding}; save the file as UTF-8, or convert it from its encoding, as in \
         `iconv -f WINDOWS-1252 -t UTF-8 FILE > NEW`"
    )]
    Malformed { line: usize, encoding: &'static str },
    /// Converting the whole file would garble the rest, and a garbled rule no longer denies anything.
    #[error(
        "line {line} is not UTF-8, but other text in the file is; retype that line, and do not convert the file"
    )]
    Mixed { line: usize },
    #[error(
        "line {line} has a NUL character, as in binary files and in UTF-16 without a byte order mark; save the file \
         as UTF-8, or convert it, as in `iconv -f UTF-16LE -t UTF-8 FILE > NEW`"
    )]
    Nul { line: usize },
}

/// Decodes a text file. Each line break becomes `\n`.
///
/// # Errors
/// The bytes are neither UTF-8 nor UTF-16 with a byte order mark, or contain NUL.
pub fn decode(bytes: &[u8]) -> Result<String, DecodeError> {
    decode_as(bytes, UTF_8)
}

/// Like [`decode`], but a file without a byte order mark has this encoding.
///
/// # Errors
/// The bytes are invalid in their encoding, or contain NUL.
pub fn decode_as(bytes: &[u8], encoding: &'static Encoding) -> Result<String, DecodeError> {
    decode_verbatim(bytes, encoding).map(normalize_lines)
}

/// Like [`decode_as`], but keeps the line breaks as they are, which a secret needs.
///
/// # Errors
/// The bytes are invalid in their encoding, or contain NUL.
pub fn decode_verbatim(bytes: &[u8], encoding: &'static Encoding) -> Result<String, DecodeError> {
    let (encoding, mark_bytes) = Encoding::for_bom(bytes).unwrap_or((encoding, 0));
    let bytes = &bytes[mark_bytes..];
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(capacity.expect("callers limit the size of a file"));
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);

    // UTF-16 without a byte order mark can be valid UTF-8, with a NUL beside each letter.
    if let Some(position) = text.find('\0') {
        text.truncate(position);
        let line = last_line(text);
        return Err(DecodeError::Nul { line });
    }
    if result == DecoderResult::InputEmpty {
        return Ok(text);
    }
    let line = last_line(text);
    if encoding == UTF_8 && bytes.utf8_chunks().any(|chunk| !chunk.valid().is_ascii()) {
        return Err(DecodeError::Mixed { line });
    }
    let encoding = encoding.name();
    Err(DecodeError::Malformed { line, encoding })
}

/// Replaces CRLF and CR by LF, and removes the byte order marks with which the parts of a joined file begin.
fn normalize_lines(mut text: String) -> String {
    for line_break in ["\r\n", "\r", "\n\u{FEFF}"] {
        if text.contains(line_break) {
            text = text.replace(line_break, "\n");
        }
    }
    text
}

/// Returns the number of the line in which a text ends.
fn last_line(text: String) -> usize {
    normalize_lines(text).matches('\n').count() + 1
}

#[cfg(test)]
mod tests {
    use encoding_rs::{SHIFT_JIS, UTF_16LE, WINDOWS_1252};

    use super::*;

    const TEXT: &str = "# Küche\nuser jörg\n\ntopic 5€/🔑\n";

    fn little_endian(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    fn big_endian(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_be_bytes).collect()
    }

    #[test]
    fn all_unicode_forms_and_line_breaks_give_the_same_text() {
        for line_break in ["\n", "\r\n", "\r", "\r\n\u{FEFF}"] {
            let text = TEXT.replace('\n', line_break);
            assert_eq!(decode(text.as_bytes()).unwrap(), TEXT);
            let marked = format!("\u{FEFF}{text}");
            for bytes in [little_endian(&marked), big_endian(&marked), marked.into()] {
                assert_eq!(decode(&bytes).unwrap(), TEXT);
                assert_eq!(decode_verbatim(&bytes, UTF_8).unwrap(), text);
                // The mark wins over the named encoding.
                assert_eq!(decode_as(&bytes, WINDOWS_1252).unwrap(), TEXT);
            }
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn a_named_encoding_is_used() {
        assert_eq!(decode_as(b"5\x80\r", WINDOWS_1252).unwrap(), "5€\n");
        assert_eq!(decode_as(b"\x82\xA0", SHIFT_JIS).unwrap(), "あ");
        assert_eq!(decode_as(&little_endian(TEXT), UTF_16LE).unwrap(), TEXT);
    }

    #[test]
    fn invalid_bytes_are_refused_with_their_line() {
        for (bytes, line, encoding) in [
            (&b"# K\xFCche"[..], 1, "UTF-8"),
            (b"a\r\nb\rc\n\xFC", 4, "UTF-8"),
            (b"a\n\xC3", 2, "UTF-8"),
            (b"\xFF\xFEa\0\n\0b", 2, "UTF-16LE"),
            (b"\xFE\xFF\xD8\0", 1, "UTF-16BE"),
        ] {
            let expected = DecodeError::Malformed { line, encoding };
            assert_eq!(decode(bytes), Err(expected));
        }
    }

    #[test]
    fn a_partly_valid_file_is_not_to_be_converted() {
        for (bytes, line) in [(b"b\xC3\xBCro\n#\xFC", 2), (b"#\xFC\nb\xC3\xBCro", 1)] {
            assert_eq!(decode(bytes), Err(DecodeError::Mixed { line }));
        }
    }

    #[test]
    fn utf_16_without_a_mark_and_binary_data_are_refused() {
        let utf_32 = b"\xFF\xFE\0\0a\0\0\0";
        for (bytes, line) in [
            (little_endian("ada:secret\n"), 1),
            (big_endian("ada:secret\n"), 1),
            (little_endian(TEXT), 1),
            (utf_32.to_vec(), 1),
            (b"a\nb\0".to_vec(), 2),
        ] {
            assert_eq!(decode(&bytes), Err(DecodeError::Nul { line }));
        }
    }
}
