//! Encodes the records of one write.

use crate::format::{
    FRAME_BODY_BYTES, Frame, HEADER_BYTES, LENGTH_BYTES, SegmentKind, push_length, push_record,
    record_bytes,
};
use crate::frames::HEADER_LEN;

/// Records that are written and synced together. A large batch has several frames, which readers treat as separate
/// batches.
pub(crate) struct Batch {
    /// Position of the last frame.
    pub position: u64,
    pub segment: u64,
    /// Kind of the batch's segment.
    pub kind: SegmentKind,
    /// If this is the first batch of a new segment: whether the segment's header forbids appending more records after
    /// the log is reopened.
    pub ends_on_reopen: bool,
    pub records: u32,
    /// Whether all queued records had [`Urgency::Later`](crate::Urgency) when the batch was taken.
    pub can_wait: bool,
    /// The encoded frames. [`Batch::fill_headers`] completes them.
    pub bytes: Vec<u8>,
    /// Pieces of records that `bytes` still lacks, each with the offset before which it belongs.
    pieces: Vec<(usize, Vec<u8>)>,
    full_frames: Vec<FrameSize>,
    last_frame: FrameSize,
}

/// Records that become durable together.
pub(crate) enum Records<'r> {
    Borrowed(&'r [&'r [u8]]),
    /// One large record, which is only copied when its batch is written.
    Pieces(Vec<Vec<u8>>),
}

impl Records<'_> {
    /// Returns the encoded size.
    pub fn bytes(&self) -> u64 {
        let bytes = match self {
            Records::Borrowed(records) => records.iter().map(|record| record_bytes(record)).sum(),
            Records::Pieces(pieces) => LENGTH_BYTES + pieces.iter().map(Vec::len).sum::<usize>(),
        };
        bytes as u64
    }
}

#[derive(Default)]
struct FrameSize {
    body_bytes: u64,
    records: u32,
}

impl Batch {
    /// Creates an empty batch. Reuses `bytes`, the buffer of an earlier batch.
    pub fn open(position: u64, segment: u64, mut bytes: Vec<u8>) -> Self {
        bytes.clear();
        bytes.resize(HEADER_LEN, 0);
        Batch {
            position,
            segment,
            kind: SegmentKind::Records,
            ends_on_reopen: false,
            records: 0,
            can_wait: false,
            bytes,
            pieces: Vec::new(),
            full_frames: Vec::new(),
            last_frame: FrameSize::default(),
        }
    }

    /// Returns the position of the first frame.
    pub fn first_position(&self) -> u64 {
        self.position - self.full_frames.len() as u64
    }

    /// Returns by how much records with this encoded size extend the segment.
    pub fn segment_growth_bytes(&self, bytes: u64) -> u64 {
        if self.records == 0 || self.needs_next_frame(bytes) {
            HEADER_BYTES + bytes
        } else {
            bytes
        }
    }

    /// Returns the size of the encoded frames.
    pub fn size(&self) -> usize {
        let pieces = self.pieces.iter().map(|(_, piece)| piece.len());
        self.bytes.len() + pieces.sum::<usize>()
    }

    /// Adds records whose encoded size is `bytes` to the batch's last frame (a checksummed unit on disk). Starts a new
    /// frame first if they don't fit, because the records must stay together.
    pub fn push(&mut self, records: Records<'_>, bytes: u64) {
        if self.needs_next_frame(bytes) {
            self.full_frames.push(std::mem::take(&mut self.last_frame));
            self.bytes.extend_from_slice(&[0; HEADER_LEN]);
            self.position += 1;
        }
        let count = match records {
            Records::Borrowed(records) => {
                for record in records {
                    push_record(&mut self.bytes, record);
                }
                records.len() as u32
            }
            Records::Pieces(pieces) => {
                push_length(&mut self.bytes, bytes as usize - LENGTH_BYTES);
                let offset = self.bytes.len();
                let placed = pieces.into_iter().map(|piece| (offset, piece));
                self.pieces.extend(placed);
                1
            }
        };
        self.records += count;
        self.last_frame.records += count;
        self.last_frame.body_bytes += bytes;
    }

    /// Encodes the headers of all frames. All headers record the same synced length, so recovery treats a gap between
    /// these frames as a torn write.
    pub fn fill_headers(&mut self, segment_tag: u64, synced_bytes: u64, oldest_segment: u64) {
        self.copy_large_records_into_buffer();
        let positions = self.first_position()..=self.position;
        let sizes = self.full_frames.iter().chain([&self.last_frame]);
        let mut start = 0;
        for (position, size) in positions.zip(sizes) {
            let end = start + HEADER_LEN + size.body_bytes as usize;
            let (header, body) = self.bytes[start..end].split_at_mut(HEADER_LEN);
            let frame = Frame::new(body, size.records, position, synced_bytes, oldest_segment);
            header.copy_from_slice(&frame.encode(segment_tag));
            start = end;
        }
        debug_assert_eq!(start, self.bytes.len(), "bytes belong to no frame");
    }

    fn copy_large_records_into_buffer(&mut self) {
        if self.pieces.is_empty() {
            return;
        }
        let mut whole = Vec::with_capacity(self.size());
        let mut copied = 0;
        for (offset, piece) in self.pieces.drain(..) {
            whole.extend_from_slice(&self.bytes[copied..offset]);
            whole.extend_from_slice(&piece);
            copied = offset;
        }
        whole.extend_from_slice(&self.bytes[copied..]);
        self.bytes = whole;
    }

    fn needs_next_frame(&self, bytes: u64) -> bool {
        self.records > 0 && bytes > FRAME_BODY_BYTES.saturating_sub(self.last_frame.body_bytes)
    }
}
