//! Changes the files of a log with data from another copy.

use std::cmp::Ordering;
use std::io;

use crate::disk::{Disk, SyncPoint};
use crate::format::{SegmentHeader, SegmentKind, file_name};
use crate::image::{SegmentImage, header_of, segment_numbers};
use crate::kept_headers::KeptHeaders;
use crate::merge::Comparison;
use crate::replicator::LogOffset;
use crate::withheld;

/// Repairs the log on a disk. All methods fail if the disk does, and can then be repeated.
pub struct LogPatcher<'a>(pub &'a dyn Disk);

impl LogPatcher<'_> {
    /// Repairs the first `limit` bytes of a segment with valid batches from `other`, another copy of that segment.
    /// Returns whether the file has changed.
    ///
    /// If `is_same_history` is set, the caller guarantees that the two logs have not diverged. Otherwise, `other` is
    /// only used as far as it provably has not diverged from this log. Valid batches never change, so a writer may
    /// append to the segment after `limit` meanwhile. `limit` is the end of what it has written, or else `u64::MAX`.
    ///
    /// Unreadable bytes before the log offset `kept_until` may be the only copy of acknowledged changes, and the read
    /// error may be temporary. So a block with such bytes is only overwritten if `other` supplies all of them. If it
    /// supplies only some, these are saved in a separate file for a [`LogSalvage`](crate::LogSalvage).
    pub fn patch(
        &self,
        other: &SegmentImage,
        is_same_history: bool,
        limit: u64,
        kept_until: LogOffset,
    ) -> io::Result<bool> {
        self.patch_from_all(other.number, &[(other, is_same_history)], limit, kept_until)
    }

    /// Like [`LogPatcher::patch`], but combines several copies of a segment, each with its `is_same_history`, before it
    /// writes. Together they may supply an unreadable block of which each has only a part.
    pub fn patch_from_all(
        &self,
        segment: u64,
        others: &[(&SegmentImage, bool)],
        limit: u64,
        kept_until: LogOffset,
    ) -> io::Result<bool> {
        let mut own = SegmentImage::read_for_repair(self.0, segment, limit)?;
        let next_header = match header_of(self.0, segment + 1)? {
            Some(header) => Some(header),
            None => KeptHeaders::read(self.0)?.header(segment + 1),
        };
        let next = next_header.map(|header| header.first);
        // Copies with the same history come first, because their batches may prove the history of the others.
        let mut others = others.to_vec();
        others.sort_by_key(|&(_, is_same_history)| !is_same_history);
        for (other, is_same_history) in others {
            restore_trusted_batches(&mut own, other, is_same_history, limit, next_header);
        }
        clear_unused_space(&mut own, next);
        let withheld = own.skip_unreadable_blocks_and_return_unsaved_bytes(
            match segment.cmp(&kept_until.segment) {
                Ordering::Less => u64::MAX,
                Ordering::Equal => kept_until.offset,
                Ordering::Greater => 0,
            },
        );
        withheld::save(self.0, segment, &withheld)?;
        self.save(own)
    }

    /// Overwrites the unreadable sectors of a segment with invalid data, and returns whether there were any. The log
    /// must not be in use.
    pub fn overwrite_unreadable_sectors_if_any(&self, segment: u64) -> io::Result<bool> {
        let mut own = SegmentImage::read_for_repair(self.0, segment, u64::MAX)?;
        own.mark_unreadable_sectors_for_overwrite();
        self.save(own)
    }

    fn save(&self, image: SegmentImage) -> io::Result<bool> {
        let (segment, replaces_unreadable) =
            (image.number, image.will_overwrite_all_unreadable_sectors());
        let has_changed = image.save(self.0)?;
        if replaces_unreadable {
            withheld::remove(self.0, segment)?;
        }
        Ok(has_changed)
    }

    /// Returns the offset from which this log contradicts a segment of another copy.
    pub fn find_fork(&self, other: &SegmentImage) -> io::Result<Option<LogOffset>> {
        let segment = other.number;
        let at = |segment, offset| Ok(Some(LogOffset { segment, offset }));
        let own = SegmentImage::read(self.0, segment)?;
        // One log may have begun a new segment where the other one continued.
        if let Some(header) = other.header().filter(|_| !own.has_header_of(other)) {
            let previous = SegmentImage::read(self.0, segment - 1)?;
            if let Some(offset) = previous.find_position(header.first) {
                return at(segment - 1, offset);
            }
        }
        if let Some(offset) = Comparison::new(&own, other).fork {
            return at(segment, offset);
        }
        match (header_of(self.0, segment + 1)?, other.valid_part()) {
            (Some(next), Some(valid)) if next.first <= valid.position => at(segment + 1, 0),
            _ => Ok(None),
        }
    }

    /// Returns the offset of the first invalid byte of a segment, or of its end.
    pub fn valid_end(&self, segment: u64) -> io::Result<LogOffset> {
        let valid = SegmentImage::read(self.0, segment)?.valid_part();
        Ok(LogOffset {
            segment,
            offset: valid.map_or(0, |valid| valid.bytes),
        })
    }

    /// Removes everything from `end` on. The log must not be in use.
    pub fn truncate(&self, end: LogOffset) -> io::Result<()> {
        // The newest segments are removed first, so that an interruption leaves no gap.
        for segment in segment_numbers(self.0)?.into_iter().rev() {
            if (segment, 0) >= (end.segment, end.offset) {
                self.0.remove(&file_name(segment))?;
                self.0.sync_names(SyncPoint::Created)?;
            } else if segment == end.segment {
                let file = self.0.open(&file_name(segment))?;
                file.set_len(end.offset)?;
                file.sync(SyncPoint::Recovered)?;
            }
        }
        Ok(())
    }
}

/// Copies the batches of `other` that belong to the history of `own`. `next_header` is that of the next local segment.
fn restore_trusted_batches(
    own: &mut SegmentImage,
    other: &SegmentImage,
    is_same_history: bool,
    limit: u64,
    next_header: Option<SegmentHeader>,
) {
    let next = next_header.map(|header| header.first);
    let comparison = Comparison::new(own, other);
    let cannot_fork = other.header().is_some_and(|header| {
        // The next header identifies the segment even if nothing is left of the local file.
        let is_same_segment = own.has_header_of(other)
            || comparison.shared_bytes > 0
            || next_header.is_some_and(|next| next.is_created_after(&header));
        is_same_segment && (header.ends_on_reopen || header.kind == SegmentKind::Attachment)
    });
    let closes_gaps = next.is_some_and(|next| comparison.has_all_batches_before_position(next));
    // The newest segment of an open log has no next header, but each batch up to its end belongs to the log.
    let has_known_end = limit != u64::MAX;
    let trusted = if is_same_history || cannot_fork && (closes_gaps || has_known_end) {
        limit
    } else {
        limit.min(comparison.shared_bytes)
    };
    comparison.restore_batches(own, other, trusted, next.unwrap_or(u64::MAX));
}

/// Overwrites damage behind the last batch of a finished segment. `next` is the first position of the next segment.
fn clear_unused_space(image: &mut SegmentImage, next: Option<u64>) {
    let (Some(header), Some(valid)) = (image.header(), image.valid_part()) else {
        return;
    };
    let is_whole_attachment =
        header.kind == SegmentKind::Attachment && valid.position == header.first;
    if is_whole_attachment || next == Some(valid.position + 1) {
        image.put(valid.bytes, &vec![0; (image.len() - valid.bytes) as usize]);
    }
}
