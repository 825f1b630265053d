//! A segment in memory that may be damaged anywhere.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use crate::disk::{
    BLOCK_BYTES, Disk, SECTOR_BYTES, SyncPoint, default_if_lost, open_or_create,
    read_zeroing_unreadable_sectors,
};
use crate::format::{
    Frame, HEADER_BYTES, SegmentHeader, SegmentKind, VALID_SEGMENT_AND_BATCH_NUMBERS, file_name,
    segment_of,
};
use crate::frames::{ValidFrame, find_frames};
use crate::withheld;

/// Replaces unreadable bytes in a file. Zeros would look like preallocated space, and hide the loss of a log's end.
pub(crate) const UNREADABLE_SECTOR_FILLER: u8 = 0xff;

/// Content of a segment's file.
pub struct SegmentImage {
    pub(crate) number: u64,
    bytes: Vec<u8>,
    /// Offsets of the sectors that the disk can't read.
    unreadable: BTreeSet<u64>,
    /// Offsets of the blocks that differ from the file.
    changed: BTreeSet<u64>,
    /// The bytes that [`SegmentImage::put`] has set. Ranges that were set one after the other are joined.
    restored: Vec<Range<u64>>,
}

/// The part of a segment before its first invalid byte.
pub(crate) struct ValidPart {
    pub bytes: u64,
    pub position: u64,
    pub oldest: u64,
}

impl SegmentImage {
    /// Creates the image of a file in another copy of the log.
    pub fn new(number: u64, bytes: Vec<u8>) -> Self {
        SegmentImage {
            number,
            bytes,
            unreadable: BTreeSet::new(),
            changed: BTreeSet::new(),
            restored: Vec::new(),
        }
    }

    /// Reads a segment. A missing file counts as empty, and unreadable sectors as zeros.
    ///
    /// # Errors
    /// The disk failed in another way.
    pub fn read(disk: &dyn Disk, number: u64) -> io::Result<Self> {
        Self::read_until(disk, number, u64::MAX)
    }

    /// Reads at most the first `limit` bytes of a segment.
    ///
    /// # Errors
    /// Fails like [`SegmentImage::read`].
    pub fn read_until(disk: &dyn Disk, number: u64, limit: u64) -> io::Result<Self> {
        let mut image = SegmentImage::new(number, Vec::new());
        let file = match disk.open(&file_name(number)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(image),
            file => file?,
        };
        image.bytes = vec![0; file.len()?.min(limit) as usize];
        image.unreadable = read_zeroing_unreadable_sectors(&*file, 0, &mut image.bytes)?;
        Ok(image)
    }

    /// Reads the first `limit` bytes of a segment in order to save them again. Unreadable sectors become invalid data.
    pub(crate) fn read_for_repair(disk: &dyn Disk, number: u64, limit: u64) -> io::Result<Self> {
        let mut image = Self::read_until(disk, number, limit)?;
        if image.unreadable.is_empty() {
            return Ok(image);
        }
        // Unreadable sectors were read as zeros. Within the valid part of the segment, the frame checksums match, so
        // zeros are the true content and stay. After the valid part, the zeros are replaced with invalid data.
        let valid = image.valid_part().map_or(0, |valid| valid.bytes);
        for &sector in &image.unreadable {
            let end = image.len().min(sector + SECTOR_BYTES);
            let start = valid.clamp(sector, end);
            image.bytes[start as usize..end as usize].fill(UNREADABLE_SECTOR_FILLER);
        }
        Ok(image)
    }

    /// Reads a segment whose unreadable sectors are accepted as lost. If a repair has fetched bytes for these sectors
    /// from another copy, those bytes are used instead.
    ///
    /// # Errors
    /// Fails like [`SegmentImage::read`].
    pub fn read_for_salvage(disk: &dyn Disk, number: u64) -> io::Result<Self> {
        let mut image = Self::read(disk, number)?;
        if image.unreadable.is_empty() {
            return Ok(image);
        }
        let Some(fetched) = default_if_lost(disk.open(&withheld::name(number)).map(Some))? else {
            return Ok(image);
        };
        for &sector in &image.unreadable {
            let end = image.len().min(sector + SECTOR_BYTES);
            let place = &mut image.bytes[sector as usize..end as usize];
            place.fill(UNREADABLE_SECTOR_FILLER);
            read_zeroing_unreadable_sectors(&*fetched, sector, place)?;
        }
        Ok(image)
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns whether the image begins with a valid header.
    pub fn has_header(&self) -> bool {
        self.header().is_some()
    }

    /// Returns whether the image has a valid header that marks it as an attachment: a segment file whose content is
    /// read on demand instead of being replayed.
    pub fn is_attachment_segment(&self) -> bool {
        (self.header()).is_some_and(|header| header.kind == SegmentKind::Attachment)
    }

    /// Returns whether both images have the same valid header. Their logs then have the same history before this
    /// segment.
    pub fn has_header_of(&self, other: &SegmentImage) -> bool {
        self.has_header() && self.header() == other.header()
    }

    /// Returns whether the secret tag from the header of `other` occurs in this image. That identifies a copy of the same
    /// segment whose header is damaged, because each frame repeats the tag.
    pub fn has_tag_of(&self, other: &SegmentImage) -> bool {
        let tag = other.header().map(|header| header.tag.to_le_bytes());
        tag.is_some_and(|tag| self.bytes.windows(tag.len()).any(|bytes| bytes == tag))
    }

    /// Returns whether both images have valid headers that differ. Their logs then have different histories.
    pub fn contradicts_header_of(&self, other: &SegmentImage) -> bool {
        matches!((self.header(), other.header()), (Some(own), Some(other)) if own != other)
    }

    /// Returns the position of the segment's first batch, or `None` if the header is invalid.
    pub fn first_position(&self) -> Option<u64> {
        self.header().map(|header| header.first)
    }

    /// Returns an upper bound for the first position of a segment without a valid header, or `None` if only misplaced
    /// frames are left. `earlier` has the header of an earlier segment of the log, which reaches the position `reached`.
    pub fn max_first_position(&self, earlier: &SegmentImage, reached: u64) -> Option<u64> {
        // A misplaced block may have brought the header of another segment, together with its frames.
        let header = self.bytes.first_chunk().map(SegmentHeader::decode);
        let foreign = [header.and_then(Result::ok), earlier.header()];
        let is_in_place = |valid: &&ValidFrame<'_>| {
            let has_foreign_tag = foreign.iter().flatten().any(|other| other.tag == valid.tag);
            // Only the bytes before a frame can have been synced when it was written.
            !has_foreign_tag && valid.frame.synced <= valid.offset as u64
        };
        let bound = |valid: &ValidFrame<'_>| {
            let next_batch = valid.frame.position + u64::from(valid.frame.records == 0);
            // Markers are as long as the header, so only a batch leads to any other offset.
            let follows_batch = !(valid.offset as u64).is_multiple_of(HEADER_BYTES);
            next_batch.saturating_sub(u64::from(follows_batch))
        };
        let frames = find_frames(&self.bytes, None);
        let bounds = frames.iter().filter(is_in_place).map(bound);
        bounds.filter(|first| *first > reached).min()
    }

    pub(crate) fn len(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Returns up to `bytes` from `offset`.
    pub(crate) fn part(&self, offset: u64, bytes: u64) -> &[u8] {
        let end = offset.saturating_add(bytes).min(self.len());
        &self.bytes[offset.min(end) as usize..end as usize]
    }

    pub(crate) fn header(&self) -> Option<SegmentHeader> {
        let header = SegmentHeader::decode(self.bytes.first_chunk()?).ok()?;
        let is_valid = header.segment == self.number
            && VALID_SEGMENT_AND_BATCH_NUMBERS.contains(&header.first);
        is_valid.then_some(header)
    }

    /// Returns the header of the frame at `offset`, whose body may be invalid.
    pub(crate) fn frame_at(&self, offset: u64, tag: u64) -> Option<Frame> {
        Frame::decode(self.part(offset, HEADER_BYTES).as_array()?, tag)
    }

    pub(crate) fn body(&self, offset: u64, frame: &Frame) -> &[u8] {
        self.part(offset + HEADER_BYTES, frame.length.into())
    }

    /// Returns the offset of the first valid frame with at least this position, even behind damage. Needs a valid
    /// header.
    pub fn find_position(&self, position: u64) -> Option<u64> {
        let frames = find_frames(&self.bytes, Some(self.header()?.tag));
        let found = frames
            .iter()
            .find(|valid| valid.frame.position >= position)?;
        Some(found.offset as u64)
    }

    /// Returns the end of the last valid frame, even behind damage. Returns `None` if anything but zeros follows it, or
    /// if a misplaced block has put the frames out of order. The header of `other`, another copy of the segment, is used
    /// if this image has none.
    pub fn find_clean_end(&self, other: &SegmentImage) -> Option<u64> {
        let header = self.header().or_else(|| other.header())?;
        let frames = find_frames(&self.bytes, Some(header.tag));
        let is_ordered = frames.is_sorted_by(|earlier, later| {
            let position = earlier.frame.position;
            later.frame.position > position || later.frame.directly_follows_batch(position)
        });
        let end = frames.last()?.end() as u64;
        (is_ordered && self.is_blank_from(end)).then_some(end)
    }

    /// Returns the part of the segment before its first invalid byte, or `None` if the header is invalid.
    pub(crate) fn valid_part(&self) -> Option<ValidPart> {
        let header = self.header()?;
        let mut valid = ValidPart {
            bytes: HEADER_BYTES,
            position: header.first - 1,
            oldest: header.oldest,
        };
        while let Some(ValidFrame { frame, .. }) =
            ValidFrame::at(&self.bytes, valid.bytes as usize, Some(header.tag))
            && frame.directly_follows_batch(valid.position)
        {
            valid.bytes += frame.total_bytes();
            valid.position = frame.position;
            valid.oldest = frame.oldest;
        }
        Some(valid)
    }

    /// Returns whether only preallocated space follows `offset`.
    pub(crate) fn is_blank_from(&self, offset: u64) -> bool {
        let is_readable = self
            .unreadable
            .last()
            .is_none_or(|sector| sector + SECTOR_BYTES <= offset);
        let zeros = [0; BLOCK_BYTES as usize];
        let mut blocks = self.part(offset, u64::MAX).chunks(zeros.len());
        is_readable && blocks.all(|block| zeros.starts_with(block))
    }

    /// Overwrites the image at `offset` with restored bytes that are known to be correct.
    pub(crate) fn put(&mut self, mut offset: u64, mut bytes: &[u8]) {
        let end = offset + bytes.len() as u64;
        match self.restored.last_mut() {
            Some(last) if last.end == offset => last.end = end,
            _ => self.restored.push(offset..end),
        }
        while !bytes.is_empty() {
            let block = offset - offset % BLOCK_BYTES;
            let length = (block + BLOCK_BYTES - offset).min(bytes.len() as u64);
            let (piece, rest) = bytes.split_at(length as usize);
            let first_sector = offset - offset % SECTOR_BYTES;
            let mut bad_sectors = self.unreadable.range(first_sector..offset + length);
            if bad_sectors.next().is_some() || self.part(offset, length) != piece {
                self.changed.insert(block);
                self.bytes
                    .resize(self.len().max(offset + length) as usize, 0);
                self.bytes[offset as usize..][..piece.len()].copy_from_slice(piece);
            }
            offset += length;
            bytes = rest;
        }
    }

    /// Returns whether the file has unreadable sectors, and [`SegmentImage::save`] will overwrite them all.
    pub(crate) fn will_overwrite_all_unreadable_sectors(&self) -> bool {
        let is_replaced = |sector: &u64| self.changed.contains(&(sector - sector % BLOCK_BYTES));
        !self.unreadable.is_empty() && self.unreadable.iter().all(is_replaced)
    }

    /// Accepts the loss of all unreadable sectors: [`SegmentImage::save`] will overwrite them with the filler bytes in
    /// this image, which makes them readable again.
    pub(crate) fn mark_unreadable_sectors_for_overwrite(&mut self) {
        for sector in &self.unreadable {
            self.changed.insert(sector - sector % BLOCK_BYTES);
        }
    }

    /// Keeps [`SegmentImage::save`] from writing any 4 KiB block that has an unreadable sector before `end` for which
    /// no other copy has supplied the data. Such a block may also contain bytes that were restored. Returns these bytes
    /// with their offsets, because they won't be saved.
    pub(crate) fn skip_unreadable_blocks_and_return_unsaved_bytes(
        &mut self,
        end: u64,
    ) -> Vec<(u64, &[u8])> {
        let (end, mut kept_blocks) = (end.min(self.len()), Vec::new());
        self.restored.sort_by_key(|range| range.start);
        for &sector in self.unreadable.range(..end) {
            let sector_end = end.min(sector + SECTOR_BYTES);
            // Several copies may each have supplied a part of the sector.
            let mut restored_until = sector;
            for range in &self.restored {
                if range.contains(&restored_until) {
                    restored_until = range.end;
                }
            }
            let block = sector - sector % BLOCK_BYTES;
            if restored_until < sector_end && self.changed.remove(&block) {
                kept_blocks.push(block);
            }
        }
        let mut parts = Vec::new();
        for block in kept_blocks {
            for range in &self.restored {
                let (start, end) = (range.start.max(block), range.end.min(block + BLOCK_BYTES));
                if start < end {
                    parts.push((start, self.part(start, end - start)));
                }
            }
        }
        parts
    }

    /// Writes the changed blocks to the file. Whole blocks are written, because only that replaces a bad sector.
    /// Returns whether any block was written.
    pub(crate) fn save(self, disk: &dyn Disk) -> io::Result<bool> {
        if self.changed.is_empty() {
            return Ok(false);
        }
        let file = open_or_create(disk, &file_name(self.number))?;
        for &block in &self.changed {
            file.write_at(block, self.part(block, BLOCK_BYTES))?;
        }
        file.sync(SyncPoint::Recovered)?;
        disk.sync_names(SyncPoint::RecoveredNames)?;
        Ok(true)
    }
}

/// Returns the header of a segment, or `None` if it is missing or invalid.
pub(crate) fn header_of(disk: &dyn Disk, number: u64) -> io::Result<Option<SegmentHeader>> {
    Ok(SegmentImage::read_until(disk, number, HEADER_BYTES)?.header())
}

/// Returns the numbers of all segment files, sorted.
///
/// # Errors
/// The disk failed.
pub fn segment_numbers(disk: &dyn Disk) -> io::Result<Vec<u64>> {
    let mut numbers: Vec<_> = disk
        .list()?
        .iter()
        .filter_map(|name| segment_of(name))
        .collect();
    numbers.sort_unstable();
    Ok(numbers)
}
