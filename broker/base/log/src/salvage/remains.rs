//! Finds the valid batches of a file, even without its header.

use std::io;

use crate::error::OpenError;
use crate::format::{HeaderError, SegmentHeader, SegmentKind, file_name};
use crate::frames::{HEADER_LEN, ValidFrame, find_frames, written_bytes};

/// Offset of the version in the header of a segment.
const VERSION_AT: usize = 8;
/// Highest version that counts as a newer format instead of random bytes.
const MAX_VERSION: u32 = 64;

/// The valid parts of a segment.
pub(super) struct ValidParts<'a> {
    bytes: &'a [u8],
    pub header: Option<SegmentHeader>,
    pub batches: Vec<ValidFrame<'a>>,
}

impl<'a> ValidParts<'a> {
    /// Finds the valid header and batches in the content of a segment. Fails if the file has a newer format.
    pub fn find_in_segment(number: u64, bytes: &'a [u8]) -> io::Result<Self> {
        let header = read_header(number, bytes)?;
        let own_header = header.filter(|header| header.segment == number);
        let tag = match (own_header, header) {
            (Some(header), _) => Some(header.tag),
            // A misplaced write has put the header of another segment here. Batches with that segment's tag don't
            // belong to this one.
            (None, Some(foreign)) => {
                recover_frame_tag_without_header(bytes).filter(|tag| *tag != foreign.tag)
            }
            (None, None) => recover_frame_tag_without_header(bytes),
        };
        let mut batches = tag.map_or_else(Vec::new, |tag| find_frames(bytes, Some(tag)));
        batches.retain(|batch| batch.frame.oldest <= number);
        remove_misplaced(&mut batches);
        Ok(ValidParts {
            bytes,
            header: own_header,
            batches,
        })
    }

    /// Returns the end of the last batch.
    pub fn end(&self) -> usize {
        self.batches.last().map_or(HEADER_LEN, ValidFrame::end)
    }

    /// Returns the length of the data after the last batch, without preallocated space.
    pub fn trailing_bytes(&self) -> usize {
        written_bytes(self.bytes).saturating_sub(self.end())
    }

    /// Returns the offset of the first invalid byte and the number of all invalid bytes, if there are any.
    pub fn invalid_bytes(&self, ignores_end: bool) -> Option<(u64, u64)> {
        let mut parts = Vec::new();
        let mut end = HEADER_LEN;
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

    /// Returns whether the file may be an attachment: a segment whose single record is raw content that is read on
    /// demand, and must not be replayed. Only returns `false` if the file is evidently a segment with ordinary records.
    pub fn may_be_attachment(&self) -> bool {
        let mut records = self.batches.iter().flat_map(ValidFrame::records);
        let has_one = records.next().is_some();
        let has_version = self.bytes.get(VERSION_AT) == Some(&(SegmentKind::Records as u8));
        !(has_one && has_version) && records.next().is_none()
    }
}

fn read_header(number: u64, bytes: &[u8]) -> io::Result<Option<SegmentHeader>> {
    let Some(header) = bytes.first_chunk::<HEADER_LEN>() else {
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

/// Recovers the segment's tag, the secret random number in each of its frames, for a file without a valid header. A
/// client's message payload can contain bytes that look like a frame with another tag. So only a frame at the very end
/// or start of the file is trusted.
fn recover_frame_tag_without_header(bytes: &[u8]) -> Option<u64> {
    let batches = find_frames(bytes, None);
    let last = batches
        .last()
        .filter(|last| last.end() >= written_bytes(bytes));
    let first = batches.first().filter(|first| first.offset == HEADER_LEN);
    Some(last.or(first)?.tag)
}

/// Removes the batches that a misdirected write has copied from another part of the file.
fn remove_misplaced(batches: &mut Vec<ValidFrame<'_>>) {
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
