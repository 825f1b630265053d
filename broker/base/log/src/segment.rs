//! Reads and verifies a segment, which is one file of the log.

use std::io;

use crate::disk::DiskFile;
use crate::error::{OpenError, read_error};
use crate::format::{
    Frame, HEADER_BYTES, HeaderError, MAX_BATCH_BYTES, SegmentHeader, SegmentKind,
    VALID_SEGMENT_AND_BATCH_NUMBERS, file_name, split_records,
};
use crate::frames::written_bytes;
use crate::window::ReadWindow;

/// Value of [`SegmentEnd::invalid`] if the last batch of a file is incomplete.
pub(crate) const ENDS_EARLY: &str = "the file ends within a batch";

/// A segment with a valid header.
pub(crate) struct Segment<'a> {
    pub header: SegmentHeader,
    window: ReadWindow<'a>,
}

/// Describes where the valid part of a segment ends.
#[derive(Clone, Copy)]
pub(crate) struct SegmentEnd {
    pub offset: u64,
    /// Length of the segment that was already synced when its last valid frame was written.
    pub synced: u64,
    /// Position of the last valid batch.
    pub position: u64,
    /// Number of the log's oldest segment, according to the last valid frame.
    pub oldest: u64,
    /// Reason why the bytes after `offset` are invalid. `None` if only preallocated zeros or nothing follows.
    pub invalid: Option<&'static str>,
}

/// Callback for each frame of a segment, including frames without records. Its arguments are the offset, the encoded
/// records and the number of records. It isn't called for attachments, the segment files that are read on demand
/// instead of being replayed.
pub(crate) type VisitFn<'a> = &'a mut dyn FnMut(u64, &[u8], u32) -> Result<(), OpenError>;

impl<'a> Segment<'a> {
    /// Opens a segment and reads its header. Returns `None` if a crash interrupted the creation of the segment.
    pub fn open(number: u64, file: &'a dyn DiskFile) -> Result<Option<Self>, OpenError> {
        let mut window = ReadWindow::new(number, file)?;
        let bytes = window.read_exact(0, HEADER_BYTES)?;
        let header = match bytes.and_then(|bytes| bytes.as_array()) {
            Some(bytes) => SegmentHeader::decode(bytes),
            None => Err(HeaderError::Invalid),
        };
        match header {
            Ok(header)
                if header.segment == number
                    && (1..=number).contains(&header.oldest)
                    && VALID_SEGMENT_AND_BATCH_NUMBERS.contains(&header.first) =>
            {
                Ok(Some(Segment { header, window }))
            }
            Ok(_) => Err(damaged(number, 0, "the header belongs to another segment")),
            Err(HeaderError::Newer(version)) => {
                let file = file_name(number);
                Err(OpenError::Newer { file, version })
            }
            // The header is synced before any batch is written. An invalid header followed by data is therefore damage.
            Err(HeaderError::Invalid) if window.file_bytes() > HEADER_BYTES => {
                Err(damaged(number, 0, "the segment header is invalid"))
            }
            Err(HeaderError::Invalid) => Ok(None),
        }
    }

    pub fn file_bytes(&self) -> u64 {
        self.window.file_bytes()
    }

    /// Calls `visit` for all batches up to the first invalid one. Returns where the valid part ends.
    pub fn walk(&mut self, visit: VisitFn<'_>) -> Result<SegmentEnd, OpenError> {
        self.walk_from(self.start(), visit)
    }

    /// Returns the end of the header, where the first batch starts.
    pub fn start(&self) -> SegmentEnd {
        SegmentEnd {
            offset: HEADER_BYTES,
            synced: 0,
            position: self.header.first - 1,
            oldest: self.header.oldest,
            invalid: None,
        }
    }

    /// Like [`Segment::walk`], but continues at the end of an earlier walk.
    pub fn walk_from(
        &mut self,
        mut end: SegmentEnd,
        visit: VisitFn<'_>,
    ) -> Result<SegmentEnd, OpenError> {
        let number = self.header.segment;
        end.invalid = None;
        while end.offset < self.file_bytes() {
            let frame = match self.read_and_verify_frame(end.offset)? {
                Ok(frame) => frame,
                Err(invalid) => {
                    end.invalid = (!self.is_blank(end.offset)?).then_some(invalid);
                    break;
                }
            };
            // A frame with a valid checksum but an unexpected position is not a torn write, so it is reported as
            // damage.
            let follows = frame.directly_follows_batch(end.position);
            if !follows || !(end.oldest..=number).contains(&frame.oldest) {
                return Err(damaged(
                    number,
                    end.offset,
                    "the batch has an unexpected position",
                ));
            }
            if self.header.kind == SegmentKind::Records {
                visit(end.offset, self.body(end.offset, &frame)?, frame.records)?;
            }
            end.offset += frame.total_bytes();
            end.synced = frame.synced;
            end.position = frame.position;
            end.oldest = frame.oldest;
        }
        Ok(end)
    }

    /// Returns the header of the batch at `offset`, or why the batch is invalid.
    fn read_and_verify_frame(
        &mut self,
        offset: u64,
    ) -> Result<Result<Frame, &'static str>, OpenError> {
        let header = self.window.read_exact(offset, HEADER_BYTES)?;
        let Some(header) = header.and_then(|bytes| bytes.as_array()) else {
            return Ok(Err(ENDS_EARLY));
        };
        let Some(frame) = Frame::decode(header, self.header.tag) else {
            return Ok(Err("there is no valid batch"));
        };
        let length = u64::from(frame.length);
        if length > MAX_BATCH_BYTES {
            return Ok(Err("the batch is too long"));
        }
        match self.window.read_exact(offset + HEADER_BYTES, length)? {
            None => Ok(Err(ENDS_EARLY)),
            Some(body) if crc32fast::hash(body) != frame.body_crc => {
                Ok(Err("the batch's checksum is wrong"))
            }
            Some(body) if split_records(body, frame.records).is_none() => {
                Ok(Err("the batch has invalid records"))
            }
            Some(_) => Ok(Ok(frame)),
        }
    }

    /// Whether there are only zeros from `offset` on, which is preallocated space. A frame never consists of zeros,
    /// because its tag is not 0.
    fn is_blank(&mut self, offset: u64) -> Result<bool, OpenError> {
        let mut at = offset;
        loop {
            let bytes = self.window.read(at, 1)?;
            if bytes.is_empty() || written_bytes(bytes) > 0 {
                return Ok(bytes.is_empty());
            }
            at += bytes.len() as u64;
        }
    }

    /// Returns the records of a batch whose checksums were already verified.
    fn body(&mut self, offset: u64, frame: &Frame) -> Result<&[u8], OpenError> {
        let number = self.header.segment;
        let length = u64::from(frame.length);
        let body = self.window.read_exact(offset + HEADER_BYTES, length)?;
        body.ok_or_else(|| read_error(number, io::ErrorKind::UnexpectedEof.into()))
    }

    /// Whether the data at `offset` was synced before a later frame was written. If it was, invalid data there is
    /// damage, not a torn write.
    pub fn was_synced(&mut self, offset: u64) -> Result<bool, OpenError> {
        let tag = self.header.tag;
        let mut at = offset + 1;
        loop {
            let bytes = self.window.read(at, HEADER_BYTES)?;
            if bytes.len() < HEADER_BYTES as usize {
                return Ok(false);
            }
            let frames = bytes
                .windows(HEADER_BYTES as usize)
                .filter_map(|bytes| Frame::decode(bytes.as_array()?, tag));
            if frames.into_iter().any(|frame| frame.synced > offset) {
                return Ok(true);
            }
            at += (bytes.len() - (HEADER_BYTES as usize - 1)) as u64;
        }
    }
}

pub(crate) fn damaged(segment: u64, offset: u64, reason: impl Into<String>) -> OpenError {
    OpenError::Damaged {
        file: file_name(segment),
        offset,
        reason: reason.into(),
    }
}
