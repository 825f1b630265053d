//! Checks the syntax of a JSON file without keeping it in memory.

use std::io::{self, BufReader, ErrorKind, Read};

use dunlin_log::FileReader;
use serde::de::IgnoredAny;

/// Returns whether a file contains one JSON value in UTF-8.
pub fn is_json(file: FileReader) -> bool {
    // Parsing into `IgnoredAny` doesn't validate the encoding of strings.
    let text = BufReader::new(Utf8(file, Vec::new()));
    serde_json::from_reader::<_, IgnoredAny>(text).is_ok()
}

/// Reader that fails at invalid UTF-8. The vector has the start of a character that continues in the next read.
struct Utf8<R>(R, Vec<u8>);

impl<R: Read> Read for Utf8<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Utf8(input, unchecked) = self;
        let count = input.read(into)?;
        unchecked.extend_from_slice(&into[..count]);
        let valid = match str::from_utf8(unchecked) {
            Ok(text) => text.len(),
            Err(error) if error.error_len().is_none() => error.valid_up_to(),
            Err(_) => return Err(ErrorKind::InvalidData.into()),
        };
        unchecked.drain(..valid);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_may_span_reads() {
        let read = |second: &[u8]| {
            let mut text = Utf8(b"\xc3".chain(second), Vec::new());
            text.read_to_end(&mut Vec::new())
        };
        assert!(read(b"\xa4").is_ok());
        assert!(read(b"a").is_err());
    }
}
