//! Finds the valid frames in the bytes of a segment, also those behind damage.

use crate::format::{Frame, HEADER_BYTES, VALID_SEGMENT_AND_BATCH_NUMBERS, split_records};

pub(crate) const HEADER_LEN: usize = HEADER_BYTES as usize;

/// A batch or marker with valid checksums.
pub(crate) struct ValidFrame<'a> {
    pub offset: usize,
    pub frame: Frame,
    pub tag: u64,
    body: &'a [u8],
}

impl<'a> ValidFrame<'a> {
    /// Returns the frame at `offset` if it is valid and has this tag. If `tag` is `None`, any tag is accepted.
    pub fn at(bytes: &'a [u8], offset: usize, tag: Option<u64>) -> Option<Self> {
        let (header, rest) = bytes[offset..].split_first_chunk::<HEADER_LEN>()?;
        let tag = tag.unwrap_or(u64::from_le_bytes(*header.first_chunk()?));
        let frame = Frame::decode(header, tag)?;
        let body = rest.get(..frame.length as usize)?;
        let is_valid = frame.position <= *VALID_SEGMENT_AND_BATCH_NUMBERS.end()
            && frame.matches_body_checksum(body);
        is_valid.then_some(ValidFrame {
            offset,
            frame,
            tag,
            body,
        })
    }

    pub fn records(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        split_records(self.body, self.frame.records)
            .into_iter()
            .flatten()
    }

    pub fn end(&self) -> usize {
        self.offset + HEADER_LEN + self.body.len()
    }
}

/// Returns the valid frames with this tag, or with any tag if `tag` is `None`.
pub(crate) fn find_frames(bytes: &[u8], tag: Option<u64>) -> Vec<ValidFrame<'_>> {
    let written = written_bytes(bytes);
    let mut frames = Vec::new();
    let mut offset = HEADER_LEN;
    while offset < written {
        let frame = ValidFrame::at(bytes, offset, tag);
        offset = frame.as_ref().map_or(offset + 1, ValidFrame::end);
        frames.extend(frame);
    }
    frames
}

/// Returns the length of a segment without preallocated space.
pub(crate) fn written_bytes(mut bytes: &[u8]) -> usize {
    // Comparing whole blocks is many times faster than looking at each byte.
    while let Some(rest) = bytes.strip_suffix(&[0; 512]) {
        bytes = rest;
    }
    let last = bytes.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |last| last + 1)
}
