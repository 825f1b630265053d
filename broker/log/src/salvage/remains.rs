//! Finds the valid batches of a file, even without its header.

use std::io;

use crate::error::OpenError;
use crate::format::{
    Frame, HEADER_BYTES, HeaderError, SegmentHeader, SegmentKind, VALID_NUMBERS, file_name,
    split_records,
};

const HEADER: usize = HEADER_BYTES as usize;
/// Offset of the version in the header of a segment.
const VERSION_AT: usize = 8;
/// Highest version that counts as a newer format instead of random bytes.
const MAX_VERSION: u32 = 64;

/// The valid parts of a segment.
pub(super) struct Remains<'a> {
    bytes: &'a [u8],
    pub header: Option<SegmentHeader>,
    pub batches: Vec<Batch<'a>>,
}

/// A batch or marker with valid checksums.
pub(super) struct Batch<'a> {
    pub offset: usize,
    pub frame: Frame,
    tag: u64,
    body: &'a [u8],
}

impl<'a> Remains<'a> {
    /// Fails if the file has a newer format.
    pub fn of(number: u64, bytes: &'a [u8]) -> io::Result<Self> {
        let header = read_header(number, bytes)?;
        let own_header = header.filter(|header| header.segment == number);
        let tag = match (own_header, header) {
            (Some(header), _) => Some(header.tag),
            // The batches that came with the header of another segment aren't part of this one.
            (None, Some(foreign)) => find_tag(bytes).filter(|tag| *tag != foreign.tag),
            (None, None) => find_tag(bytes),
        };
        let mut batches = tag.map_or_else(Vec::new, |tag| find_batches(bytes, Some(tag)));
        batches.retain(|batch| batch.frame.oldest <= number);
        remove_misplaced(&mut batches);
        Ok(Remains {
            bytes,
            header: own_header,
            batches,
        })
    }

    /// Returns the end of the last batch.
    pub fn end(&self) -> usize {
        self.batches.last().map_or(HEADER, Batch::end)
    }

    /// Returns the length of the data after the last batch, without preallocated space.
    pub fn trailing_bytes(&self) -> usize {
        written_bytes(self.bytes).saturating_sub(self.end())
    }

    /// Returns the offset of the first invalid byte and the number of all invalid bytes, if there are any.
    pub fn invalid_bytes(&self, ignores_end: bool) -> Option<(u64, u64)> {
        let mut parts = Vec::new();
        let mut end = HEADER;
        for batch in &self.batches {
            parts.push(end..batch.offset);
            end = batch.end();
        }
        if !ignores_end {
            parts.push(end..end + self.trailing_bytes());
        }
        parts.retain(|part| !part.is_empty());
        let bytes: usize = parts.iter().map(ExactSizeIterator::len).sum();
        Some((parts.first()?.start as u64, bytes as u64))
    }

    /// Returns whether nothing shows that the file has records. The content of an attachment must not be taken for one.
    pub fn may_be_attachment(&self) -> bool {
        let mut records = self.batches.iter().flat_map(Batch::records);
        let has_one = records.next().is_some();
        let has_version = self.bytes.get(VERSION_AT) == Some(&(SegmentKind::Records as u8));
        !(has_one && has_version) && records.next().is_none()
    }
}

impl<'a> Batch<'a> {
    pub fn records(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        split_records(self.body, self.frame.records)
            .into_iter()
            .flatten()
    }

    fn end(&self) -> usize {
        self.offset + HEADER + self.body.len()
    }
}

fn read_header(number: u64, bytes: &[u8]) -> io::Result<Option<SegmentHeader>> {
    let Some(header) = bytes.first_chunk::<HEADER>() else {
        return Ok(None);
    };
    match SegmentHeader::decode(header) {
        Err(HeaderError::Newer(version @ ..=MAX_VERSION)) => {
            let file = file_name(number);
            Err(io::Error::other(OpenError::Newer { file, version }))
        }
        decoded => Ok(decoded.ok()),
    }
}

/// Returns the tag of a file without a header. A client can put a batch into a message, so only the last and the first batch
/// of the file are trusted.
fn find_tag(bytes: &[u8]) -> Option<u64> {
    let batches = find_batches(bytes, None);
    let last = batches
        .last()
        .filter(|last| last.end() >= written_bytes(bytes));
    let first = batches.first().filter(|first| first.offset == HEADER);
    Some(last.or(first)?.tag)
}

/// Returns the valid batches with this tag, or with any.
fn find_batches(bytes: &[u8], tag: Option<u64>) -> Vec<Batch<'_>> {
    let written = written_bytes(bytes);
    let mut batches = Vec::new();
    let mut offset = HEADER;
    while offset < written {
        let batch = batch_at(bytes, offset, tag);
        offset = batch.as_ref().map_or(offset + 1, Batch::end);
        batches.extend(batch);
    }
    batches
}

fn batch_at(bytes: &[u8], offset: usize, tag: Option<u64>) -> Option<Batch<'_>> {
    let (header, rest) = bytes[offset..].split_first_chunk::<HEADER>()?;
    let tag = tag.unwrap_or(u64::from_le_bytes(*header.first_chunk()?));
    let frame = Frame::decode(header, tag)?;
    let body = rest.get(..frame.length as usize)?;
    let is_valid = frame.position <= *VALID_NUMBERS.end() && frame.has_body(body);
    is_valid.then_some(Batch {
        offset,
        frame,
        tag,
        body,
    })
}

/// Removes the batches that a misdirected write has copied from another part of the file.
fn remove_misplaced(batches: &mut Vec<Batch<'_>>) {
    let mut position = 0;
    batches.retain(|batch| {
        let is_too_early = batch.frame.synced > batch.offset as u64;
        let is_too_late = batch.frame.position < position + u64::from(batch.frame.records > 0);
        if is_too_early || is_too_late {
            return false;
        }
        position = batch.frame.position;
        true
    });
}

fn written_bytes(bytes: &[u8]) -> usize {
    let last = bytes.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |last| last + 1)
}
