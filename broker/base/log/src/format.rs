//! File format of the log. All numbers are little endian.
//!
//! ```text
//! segment = header frame*                     file name: {segment:016x}.log, the first is 1
//! header  = magic[8] version:u32 crc:u32 segment:u64 first:u64 oldest:u64 tag:u64       48 bytes
//! frame   = tag:u64 crc:u32 body_crc:u32 length:u32 records:u32                         48 bytes
//!           position:u64 synced:u64 oldest:u64
//!           body[length] = records × (length:u32 bytes)
//! ```
//!
//! - `version` is 1 for a segment with records, and 2 for an [attachment](crate::Attachment), which has one batch with one
//!   record. 257 is like 1, but no later opening of the log adds records to the segment.
//! - `crc` is the CRC-32 (IEEE) of the other header fields, except for the `tag` of a frame. `body_crc` is that of the
//!   body.
//! - `tag` is a secret random number of the segment. Frames with another tag are invalid. This excludes frames that a
//!   client put into a message, and remains of other files.
//! - `position` numbers the batches of all segments without gaps. `first` is the position of the segment's first batch.
//!   A frame without records is a marker that repeats the previous position. A large write is stored as several
//!   batches, each in its own frame.
//! - `oldest` is the oldest segment of the log. Older files are attachments, or leftovers that are being removed.
//! - `synced` is the length of the segment that had been synced when the frame was written. A segment is synced
//!   completely before the next one is created.

use std::ops::{Range, RangeInclusive};

/// Size of the header of a segment. The header of a batch has the same size.
pub(crate) const HEADER_BYTES: u64 = 48;

/// Maximum size of a record in the log: 1 GiB.
pub const MAX_RECORD_BYTES: usize = 1 << 30;

/// Maximum size of the body of a batch: records that fit into a segment, or larger ones that were appended together.
pub(crate) const MAX_BATCH_BYTES: u64 = MAX_RECORD_BYTES as u64 + 4;

/// Maximum size of the body of a frame, unless a single append is larger. Frames are small because damage destroys
/// whole frames if the log has no other copy.
pub(crate) const FRAME_BODY_BYTES: u64 = 4096;

const MAGIC: [u8; 8] = *b"dunlnlog";
/// Bit of the version for [`SegmentHeader::ends_on_reopen`].
const NO_APPEND_AFTER_REOPEN_BIT: u32 = 256;
const NO_APPEND_AFTER_REOPEN_VERSION: u32 =
    SegmentKind::Records as u32 | NO_APPEND_AFTER_REOPEN_BIT;
pub(crate) const LENGTH_BYTES: usize = 4;

/// Range of valid segment numbers and batch positions.
pub(crate) const VALID_SEGMENT_AND_BATCH_NUMBERS: RangeInclusive<u64> = 1..=u64::MAX / 2;

/// Returns the file name of a segment.
pub fn file_name(segment: u64) -> String {
    format!("{segment:016x}.log")
}

/// Returns the segment number of a file, or `None` if the file is not a segment.
pub(crate) fn segment_of(name: &str) -> Option<u64> {
    let segment = u64::from_str_radix(name.strip_suffix(".log")?, 16).ok()?;
    (VALID_SEGMENT_AND_BATCH_NUMBERS.contains(&segment) && file_name(segment) == name)
        .then_some(segment)
}

/// Whether a file name is that of a segment.
pub fn is_segment(name: &str) -> bool {
    segment_of(name).is_some()
}

/// Derives the tag of a segment, which marks its frames, from a secret seed. Never returns 0.
pub(crate) fn tag(seed: u64, segment: u64) -> u64 {
    mix(seed.wrapping_add(segment.wrapping_mul(0x9e37_79b9_7f4a_7c15))).max(1)
}

/// Hashes a number (finalizer of SplitMix64).
pub(crate) fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// Returns the number for which [`mix`] gives `bits`.
fn unmix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 31) ^ (bits >> 62)).wrapping_mul(0x3196_42b2_d24d_8ec3);
    bits = (bits ^ (bits >> 27) ^ (bits >> 54)).wrapping_mul(0x96de_1b17_3f11_9089);
    bits ^ (bits >> 30) ^ (bits >> 60)
}

/// Content of a segment. The discriminant is the version in its header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentKind {
    Records = 1,
    Attachment = 2,
}

/// Header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub kind: SegmentKind,
    /// Whether this is a segment with records to which no more records are appended once the log is reopened. Copies of
    /// such a segment can't diverge: they only differ in length, and in frames without records after their last batch.
    pub ends_on_reopen: bool,
    pub segment: u64,
    pub first: u64,
    pub oldest: u64,
    pub tag: u64,
}

/// Reason why a segment header is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderError {
    Newer(u32),
    Invalid,
}

impl SegmentHeader {
    /// Returns whether the same opening of a log has created this segment directly after `previous`. Each opening has
    /// its own random seed, so the [`tag`] of a segment determines that of the next one.
    pub fn is_created_after(&self, previous: &SegmentHeader) -> bool {
        self.tag == tag(unmix(previous.tag), 1)
    }

    pub fn encode(&self) -> [u8; HEADER_BYTES as usize] {
        let mut bytes = [0; HEADER_BYTES as usize];
        bytes[0..8].copy_from_slice(&MAGIC);
        let version = self.kind as u32
            | if self.ends_on_reopen {
                NO_APPEND_AFTER_REOPEN_BIT
            } else {
                0
            };
        bytes[8..12].copy_from_slice(&version.to_le_bytes());
        put_u64s(
            &mut bytes[16..],
            [self.segment, self.first, self.oldest, self.tag],
        );
        let crc = header_checksum(&bytes);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8; HEADER_BYTES as usize]) -> Result<Self, HeaderError> {
        if bytes[0..8] != MAGIC {
            return Err(HeaderError::Invalid);
        }
        // The version is checked before the checksum, because newer versions may have another header layout.
        let kind = match u32_at(bytes, 8) {
            0 => return Err(HeaderError::Invalid),
            1 | NO_APPEND_AFTER_REOPEN_VERSION => SegmentKind::Records,
            2 => SegmentKind::Attachment,
            _ if has_damaged_version(bytes) => return Err(HeaderError::Invalid),
            version => return Err(HeaderError::Newer(version)),
        };
        if u32_at(bytes, 12) != header_checksum(bytes) {
            return Err(HeaderError::Invalid);
        }
        Ok(SegmentHeader {
            kind,
            ends_on_reopen: u32_at(bytes, 8) == NO_APPEND_AFTER_REOPEN_VERSION,
            segment: u64_at(bytes, 16),
            first: u64_at(bytes, 24),
            oldest: u64_at(bytes, 32),
            tag: u64_at(bytes, 40),
        })
    }
}

/// Returns whether the unknown version in a segment header is only damage: the header's checksum becomes correct if the
/// version field is replaced with a known version.
fn has_damaged_version(bytes: &[u8; HEADER_BYTES as usize]) -> bool {
    let fits = |version: u32| {
        let mut restored = *bytes;
        restored[8..12].copy_from_slice(&version.to_le_bytes());
        u32_at(bytes, 12) == header_checksum(&restored)
    };
    fits(SegmentKind::Records as u32)
        || fits(SegmentKind::Attachment as u32)
        || fits(NO_APPEND_AFTER_REOPEN_VERSION)
}

/// Returns the checksum of all fields of a segment header except the checksum itself.
fn header_checksum(bytes: &[u8; HEADER_BYTES as usize]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes[..12]);
    hasher.update(&bytes[16..]);
    hasher.finalize()
}

/// Header of a batch in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub body_crc: u32,
    pub length: u32,
    pub records: u32,
    pub position: u64,
    pub synced: u64,
    pub oldest: u64,
}

impl Frame {
    /// Creates the header of a batch. `body` contains the encoded records.
    pub fn new(body: &[u8], records: u32, position: u64, synced: u64, oldest: u64) -> Self {
        Frame {
            body_crc: crc32fast::hash(body),
            // The length fits into 32 bits, because a batch has at most `MAX_BATCH_BYTES`.
            length: u32::try_from(body.len()).unwrap_or(u32::MAX),
            records,
            position,
            synced,
            oldest,
        }
    }

    /// Size of the whole batch: header and body.
    pub fn total_bytes(&self) -> u64 {
        HEADER_BYTES + u64::from(self.length)
    }

    /// Returns whether this frame can be the next one after the batch with this position.
    pub fn directly_follows_batch(&self, position: u64) -> bool {
        self.position == position + u64::from(self.records > 0)
    }

    /// Returns whether these bytes are the intact body of this frame.
    pub fn matches_body_checksum(&self, body: &[u8]) -> bool {
        body.len() as u64 == u64::from(self.length) && crc32fast::hash(body) == self.body_crc
    }

    /// Returns whether the checksum field in the encoded frame header `header` equals the checksum of this frame. The
    /// rest of `header` may be damaged or cut off.
    pub fn checksum_matches_encoded_header(&self, header: &[u8]) -> bool {
        header.get(8..12) == Some(&self.encode(0)[8..12])
    }

    pub fn encode(&self, tag: u64) -> [u8; HEADER_BYTES as usize] {
        let mut bytes = [0; HEADER_BYTES as usize];
        put_u64s(&mut bytes, [tag]);
        bytes[12..16].copy_from_slice(&self.body_crc.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.length.to_le_bytes());
        bytes[20..24].copy_from_slice(&self.records.to_le_bytes());
        put_u64s(&mut bytes[24..], [self.position, self.synced, self.oldest]);
        let crc = crc32fast::hash(&bytes[12..]);
        bytes[8..12].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Returns whether these bytes are a valid frame without records, whatever its tag is.
    pub fn is_marker(bytes: &[u8; HEADER_BYTES as usize]) -> bool {
        Frame::decode(bytes, u64_at(bytes, 0)).is_some_and(|frame| frame.records == 0)
    }

    /// Decodes the header of a batch. Returns `None` if the bytes are not one from the segment with this tag.
    pub fn decode(bytes: &[u8; HEADER_BYTES as usize], tag: u64) -> Option<Self> {
        if u64_at(bytes, 0) != tag || u32_at(bytes, 8) != crc32fast::hash(&bytes[12..]) {
            return None;
        }
        Some(Frame {
            body_crc: u32_at(bytes, 12),
            length: u32_at(bytes, 16),
            records: u32_at(bytes, 20),
            position: u64_at(bytes, 24),
            synced: u64_at(bytes, 32),
            oldest: u64_at(bytes, 40),
        })
    }
}

/// Appends an encoded record to the body of a batch.
pub(crate) fn push_record(body: &mut Vec<u8>, record: &[u8]) {
    push_length(body, record.len());
    body.extend_from_slice(record);
}

/// Appends the length field of a record to the body of a batch.
pub(crate) fn push_length(body: &mut Vec<u8>, length: usize) {
    // The length fits into 32 bits, because `Log::append` asserts that records don't exceed `MAX_RECORD_BYTES`.
    let length = u32::try_from(length).unwrap_or(u32::MAX);
    body.extend_from_slice(&length.to_le_bytes());
}

/// Size of an encoded record in the body of a batch, including its length field.
pub(crate) fn record_bytes(record: &[u8]) -> usize {
    LENGTH_BYTES + record.len()
}

/// Splits the body of a batch into its records. Returns `None` if their lengths don't add up to the length of the body.
pub(crate) fn split_records(body: &[u8], records: u32) -> Option<impl Iterator<Item = &[u8]>> {
    let mut rest = 0..body.len();
    for _ in 0..records {
        next_record(body, &mut rest)?;
    }
    let filled = rest.is_empty();
    let mut rest = 0..body.len();
    filled.then(|| std::iter::from_fn(move || next_record(body, &mut rest).map(|at| &body[at])))
}

fn next_record(body: &[u8], rest: &mut Range<usize>) -> Option<Range<usize>> {
    let start = rest.start + LENGTH_BYTES;
    let length = body.get(rest.start..start)?;
    let end = start.checked_add(u32_at(length, 0) as usize)?;
    rest.start = end;
    (end <= body.len()).then_some(start..end)
}

fn put_u64s<const N: usize>(into: &mut [u8], numbers: [u64; N]) {
    for (bytes, number) in into.as_chunks_mut().0.iter_mut().zip(numbers) {
        *bytes = number.to_le_bytes();
    }
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut number = [0; 4];
    number.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(number)
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut number = [0; 8];
    number.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_257_has_fixed_bytes_and_no_flipped_bit_makes_it_another() {
        let header = SegmentHeader {
            kind: SegmentKind::Records,
            ends_on_reopen: true,
            segment: 2,
            first: 3,
            oldest: 1,
            tag: 7,
        };
        let bytes = b"dunlnlog\x01\x01\0\0\xf9\xf3\xea\x17\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0";
        assert_eq!(&header.encode(), bytes);
        assert_eq!(SegmentHeader::decode(bytes), Ok(header));
        for bit in 64..96 {
            let mut flipped = *bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SegmentHeader::decode(&flipped), Err(HeaderError::Invalid));
        }
    }
}
