//! Checksummed records, for files that are appended to or can be partly salvaged.
//!
//! ```text
//! record = TAB crc32 SPACE content NEWLINE      the CRC-32 of the stored content, in 8 hexadecimal digits
//! ```
//!
//! Each record has both delimiters and its content has neither, so damage to one record never affects its neighbours, and
//! a record can follow a torn one. A tab, line break or ESC in the content is stored as ESC and that byte plus 64. Compact
//! JSON has none of the three, so it stays readable.

use std::io::{self, BufRead, ErrorKind, Write};
use std::ops::Range;

const ESCAPE: u8 = 0x1b;
const ESCAPED_BIT: u8 = 0x40;
/// Length of the checksum and the space.
const PREFIX_BYTES: usize = 9;

/// Writes one record. `out` should be buffered.
///
/// # Errors
/// `out` failed.
pub fn write_record(out: &mut (impl Write + ?Sized), content: &[u8]) -> io::Result<()> {
    let mut stored = Vec::with_capacity(content.len());
    for &byte in content {
        if is_delimiter(byte) || byte == ESCAPE {
            stored.extend([ESCAPE, byte ^ ESCAPED_BIT]);
        } else {
            stored.push(byte);
        }
    }
    write!(out, "\t{:08x} ", crc32fast::hash(&stored))?;
    out.write_all(&stored)?;
    out.write_all(b"\n")
}

/// A record, or a damaged part of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct Record {
    /// Position in the input, without the delimiters.
    pub range: Range<u64>,
    /// `None` if this part is damaged.
    pub content: Option<Vec<u8>>,
}

/// Iterator over the records of a file, with one record in memory at a time.
pub struct Records<R> {
    input: R,
    offset: u64,
    max_stored_bytes: usize,
}

impl<R: BufRead> Records<R> {
    /// Creates a reader that can read records with up to `max_bytes` of content. Larger ones may count as damaged.
    pub fn new(input: R, max_bytes: usize) -> Self {
        Records {
            input,
            offset: 0,
            // Escaping can double the length.
            max_stored_bytes: max_bytes.saturating_mul(2).saturating_add(PREFIX_BYTES),
        }
    }

    fn read(&mut self) -> io::Result<Option<Record>> {
        let mut stored = Vec::new();
        let mut range = self.offset..self.offset;
        loop {
            let buffer = match self.input.fill_buf() {
                Ok([]) => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                buffer => buffer?,
            };
            let delimiter = buffer.iter().position(|&byte| is_delimiter(byte));
            let count = delimiter.unwrap_or(buffer.len());
            // The checksum of a truncated record doesn't match.
            let room = self.max_stored_bytes - stored.len();
            stored.extend_from_slice(&buffer[..count.min(room)]);
            range.end += count as u64;
            let consumed = count + usize::from(delimiter.is_some());
            self.input.consume(consumed);
            self.offset += consumed as u64;
            if range.is_empty() {
                range = self.offset..self.offset;
            } else if delimiter.is_some() {
                break;
            }
        }
        if range.is_empty() {
            return Ok(None);
        }
        let content = decode(&stored);
        Ok(Some(Record { range, content }))
    }
}

impl<R: BufRead> Iterator for Records<R> {
    type Item = io::Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().transpose()
    }
}

fn is_delimiter(byte: u8) -> bool {
    matches!(byte, b'\t' | b'\n')
}

fn decode(record: &[u8]) -> Option<Vec<u8>> {
    let (prefix, stored) = record.split_at_checked(PREFIX_BYTES)?;
    let checksum = str::from_utf8(prefix).ok()?.strip_suffix(' ')?;
    if u32::from_str_radix(checksum, 16).ok()? != crc32fast::hash(stored) {
        return None;
    }
    let mut content = Vec::with_capacity(stored.len());
    let mut bytes = stored.iter();
    while let Some(&byte) = bytes.next() {
        if byte == ESCAPE {
            content.push(bytes.next()? ^ ESCAPED_BIT);
        } else {
            content.push(byte);
        }
    }
    Some(content)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encode(contents: &[impl AsRef<[u8]>]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for content in contents {
            write_record(&mut bytes, content.as_ref()).unwrap();
        }
        bytes
    }

    fn read(bytes: &[u8], max_bytes: usize) -> Vec<Record> {
        let records = Records::new(io::BufReader::with_capacity(5, bytes), max_bytes);
        records.map(Result::unwrap).collect()
    }

    fn intact(bytes: &[u8]) -> Vec<Vec<u8>> {
        let records = read(bytes, 100).into_iter();
        records.filter_map(|record| record.content).collect()
    }

    #[test]
    fn the_format_is_stable() {
        assert_eq!(encode(&["a", ""]), b"\te8b7be43 a\n\t00000000 \n");
        assert!(encode(&["\t\n\x1b"]).ends_with(b" \x1bI\x1bJ\x1b[\n"));
    }

    #[test]
    fn an_oversized_record_is_reported_and_skipped() {
        let records = read(&encode(&["long", "a"]), 1);
        let expected = [(1..14, None), (16..26, Some(b"a".to_vec()))];
        assert_eq!(
            records,
            expected.map(|(range, content)| Record { range, content })
        );
    }

    proptest! {
        #[test]
        fn a_damaged_byte_or_a_torn_write_costs_one_record(
            contents: [[u8; 20]; 3],
            at: prop::sample::Index,
            byte: u8,
        ) {
            let mut bytes = encode(&contents);
            let all = contents.map(Vec::from);
            prop_assert_eq!(&intact(&bytes), &all);
            let at = at.index(bytes.len());
            prop_assert!(intact(&[&bytes[..at], &bytes].concat()).ends_with(&all));
            bytes[at] = byte;
            let left = intact(&bytes);
            prop_assert!(left.len() >= 2 && left.iter().all(|content| all.contains(content)));
        }
    }
}
