//! Compares two images of a segment, and completes one with the valid parts of the other.

use std::ops::Range;

use crate::disk::{BLOCK_BYTES, SECTOR_BYTES};
use crate::format::{Frame, HEADER_BYTES, SegmentHeader, SegmentKind};
use crate::image::SegmentImage;

/// Maximum number of places in which two damaged copies of a batch may differ. Each one doubles the attempts.
const MAX_DIFFERING_RANGES_TO_COMBINE: usize = 8;

/// The frames of a segment, as far as two images of it agree.
pub(crate) struct Comparison {
    header: Option<SegmentHeader>,
    /// Frames whose header is valid in at least one image, with their offsets.
    frames: Vec<(u64, Frame)>,
    /// Length up to which both images are known to have the same history.
    pub shared_bytes: u64,
    /// Offset at which the images have different valid data.
    pub fork: Option<u64>,
}

impl Comparison {
    pub fn new(own: &SegmentImage, other: &SegmentImage) -> Self {
        let mut comparison = Comparison {
            header: None,
            frames: Vec::new(),
            shared_bytes: 0,
            fork: None,
        };
        match (own.header(), other.header()) {
            (Some(one), Some(another)) if one != another => comparison.fork = Some(0),
            (Some(header), _) | (_, Some(header)) => {
                comparison.header = Some(header);
                comparison.compare_frames([own, other], header);
                // An attachment (a segment file that is read on demand) has exactly one batch. So two copies with the
                // same header can't diverge, and are equal in their whole length.
                if header.kind == SegmentKind::Attachment && own.has_header_of(other) {
                    comparison.shared_bytes = u64::MAX;
                }
            }
            (None, None) => {}
        }
        comparison
    }

    fn compare_frames(&mut self, images: [&SegmentImage; 2], header: SegmentHeader) {
        let mut offset = HEADER_BYTES;
        let mut position = header.first - 1;
        let mut is_after_gap = false;
        while images.iter().any(|image| offset < image.len()) {
            // Checking the position rejects frames in a block that the disk has written to the wrong place.
            let fits = |frame: &Frame| {
                frame.directly_follows_batch(position) || is_after_gap && frame.position > position
            };
            let [own, other] = images.map(|image| image.frame_at(offset, header.tag).filter(fits));
            let mut found = own.or(other);
            if found.is_none() && !is_after_gap {
                found = join_header(images, offset, header.tag).filter(fits);
            }
            let Some(frame) = found else {
                if !is_after_gap && images.iter().all(|image| image.is_blank_from(offset)) {
                    return;
                }
                is_after_gap = true;
                offset += 1;
                continue;
            };
            if other.is_some_and(|other| other != frame) {
                self.fork = Some(offset);
                return;
            }
            let is_shared = images
                .iter()
                .all(|image| matches_frame_header_or_body(image, offset, &frame));
            self.frames.push((offset, frame));
            offset += frame.total_bytes();
            position = frame.position;
            is_after_gap = false;
            // Only an equal frame with records proves that both copies had the same content up to here. Two logs that
            // have diverged can still contain identical frames without records.
            if is_shared && frame.records > 0 {
                self.shared_bytes = offset;
            }
        }
    }

    /// Returns whether each batch before the position `next` is in at least one of the images, and the images don't
    /// contradict each other in these batches.
    pub fn has_all_batches_before_position(&self, next: u64) -> bool {
        let is_before = |frame: &Frame| frame.records > 0 && frame.position < next;
        let batches = self.frames.iter().filter(|(_, frame)| is_before(frame));
        let first = self.header.map(|header| header.first);
        first.is_some() && first == next.checked_sub(batches.count() as u64)
    }

    /// Repairs `own` with data from `other`: restores the segment header, and each batch that is intact in the two
    /// images together. Stops at the first batch that ends after the byte offset `limit_bytes`, or whose position (its
    /// sequence number in the log) is `before_position` or higher.
    pub fn restore_batches(
        &self,
        own: &mut SegmentImage,
        other: &SegmentImage,
        limit_bytes: u64,
        before_position: u64,
    ) {
        let Some(header) = self.header.filter(|_| limit_bytes >= HEADER_BYTES) else {
            return;
        };
        own.put(0, &header.encode());
        for (offset, frame) in &self.frames {
            if offset + frame.total_bytes() > limit_bytes || frame.position >= before_position {
                return;
            }
            if let Some(body) = find_body(
                *offset,
                frame,
                own.body(*offset, frame),
                other.body(*offset, frame),
            ) {
                own.put(*offset, &frame.encode(header.tag));
                own.put(offset + HEADER_BYTES, &body);
            }
        }
    }
}

/// Returns whether a possibly damaged image had this frame at `offset`. A matching header checksum or a matching body
/// is enough.
fn matches_frame_header_or_body(image: &SegmentImage, offset: u64, frame: &Frame) -> bool {
    frame.checksum_matches_encoded_header(image.part(offset, HEADER_BYTES))
        || frame.matches_body_checksum(image.body(offset, frame))
}

/// Returns the header of a frame that spans two sectors, if each is intact in one of the images.
fn join_header([one, other]: [&SegmentImage; 2], offset: u64, tag: u64) -> Option<Frame> {
    let first_bytes = SECTOR_BYTES - offset % SECTOR_BYTES;
    let second_bytes = HEADER_BYTES.checked_sub(first_bytes)?;
    let join = |first: &SegmentImage, second: &SegmentImage| {
        let mut bytes = first.part(offset, first_bytes).to_vec();
        bytes.extend_from_slice(second.part(offset + first_bytes, second_bytes));
        Frame::decode(bytes.first_chunk()?, tag)
    };
    join(one, other).or_else(|| join(other, one))
}

/// Returns the valid body of the frame at `offset`, if each of its sectors is intact in one of two copies.
fn find_body(offset: u64, frame: &Frame, one: &[u8], other: &[u8]) -> Option<Vec<u8>> {
    if let Some(valid) = [one, other]
        .into_iter()
        .find(|body| frame.matches_body_checksum(body))
    {
        return Some(valid.to_vec());
    }
    let (longer, shorter) = if one.len() < other.len() {
        (other, one)
    } else {
        (one, other)
    };
    // Each byte range in which the copies differ is tried from both copies. A range may be damaged partly in one copy
    // and partly in the other, so ranges are split as finely as possible: by sector, by block, or not at all, whichever
    // first gives at most `MAX_DIFFERING_RANGES_TO_COMBINE` ranges.
    let places = [SECTOR_BYTES, BLOCK_BYTES, u64::MAX]
        .into_iter()
        .map(|unit| differences(offset + HEADER_BYTES, unit, longer, shorter))
        .find(|places| places.len() <= MAX_DIFFERING_RANGES_TO_COMBINE)?;
    let mut body = longer.to_vec();
    for choice in 1..1_usize << places.len() {
        for (bit, place) in places.iter().enumerate() {
            let source = if (choice >> bit) & 1 == 1 {
                shorter
            } else {
                longer
            };
            body[place.clone()].copy_from_slice(&source[place.clone()]);
        }
        if frame.matches_body_checksum(&body) {
            return Some(body);
        }
    }
    None
}

/// Returns the runs of sectors in which two byte strings differ. Both strings begin at `offset` in their files. No run
/// crosses a multiple of `unit`.
fn differences(offset: u64, unit: u64, longer: &[u8], shorter: &[u8]) -> Vec<Range<usize>> {
    let mut places = Vec::<Range<usize>>::new();
    let mut end = 0;
    while end < shorter.len() {
        let start = end;
        let at = offset + start as u64;
        let rest_of_sector = SECTOR_BYTES - at % SECTOR_BYTES;
        end = shorter.len().min(start + rest_of_sector as usize);
        if longer[start..end] == shorter[start..end] {
            continue;
        }
        match places.last_mut() {
            Some(place) if place.end == start && !at.is_multiple_of(unit) => place.end = end,
            _ => places.push(start..end),
        }
    }
    places
}
