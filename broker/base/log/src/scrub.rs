//! Finds the damaged and missing segments of a log, which may be in use.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use crate::disk::{Disk, DiskFile};
use crate::end::LogEnd;
use crate::end_mark::EndMark;
use crate::error::OpenError;
use crate::format::{SegmentKind, file_name};
use crate::image::{header_of, segment_numbers};
use crate::segment::Segment;

/// One pass over all segments of a log, newest first. Each step blocks while it reads one file from the device.
pub struct Scrub {
    disk: Arc<dyn Disk>,
    remaining: BTreeSet<u64>,
}

/// Result of reading one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckedSegment {
    pub segment: u64,
    /// Length of the file, or 0 if it is missing.
    pub bytes: u64,
    pub is_intact: bool,
}

impl Scrub {
    /// Creates a scrub of all segments that exist on the disk, and of those that are missing although the log needs
    /// them.
    ///
    /// # Errors
    /// The disk failed.
    pub fn new(disk: Arc<dyn Disk>) -> io::Result<Self> {
        let end = LogEnd::examine(&*disk)?;
        let mut remaining = BTreeSet::from_iter(segment_numbers(&*disk)?);
        remaining.extend(end.oldest..=end.valid.segment);
        remaining.extend(
            end.marked
                .map(|marked| marked.segment)
                .filter(|segment| *segment > 0),
        );
        Ok(Scrub { disk, remaining })
    }

    fn check(&self, segment: u64) -> io::Result<CheckedSegment> {
        let disk = &*self.disk;
        let file = open_if_present(disk, segment)?;
        let bytes = file.as_ref().map_or(Ok(0), |file| file.len())?;
        let evict = || file.iter().for_each(|file| file.evict());
        evict();
        let is_intact = is_segment_intact(disk, segment)? || is_dropped(disk, segment)?;
        // The file is evicted again, because a scrub would otherwise displace cached pages that clients need.
        evict();
        Ok(CheckedSegment {
            segment,
            bytes,
            is_intact,
        })
    }
}

impl Iterator for Scrub {
    type Item = io::Result<CheckedSegment>;

    fn next(&mut self) -> Option<Self::Item> {
        let segment = self.remaining.pop_last()?;
        Some(self.check(segment))
    }
}

/// Returns the segments whose damage keeps a log from being opened, or would shorten it. Reads only the headers of
/// attachments.
///
/// # Errors
/// The disk failed.
pub fn damaged_segments(disk: &dyn Disk, end: &LogEnd) -> io::Result<Vec<u64>> {
    let newest = segment_numbers(disk)?.pop().unwrap_or(0);
    let mut damaged = Vec::new();
    for segment in end.oldest..=newest {
        let kind = header_of(disk, segment)?.map(|header| header.kind);
        let is_read = kind != Some(SegmentKind::Attachment) || segment == newest;
        if is_read && !is_segment_intact(disk, segment)? {
            damaged.push(segment);
        }
    }
    Ok(damaged)
}

/// Returns whether a segment exists, and has all batches that the log is known to have written to it.
///
/// # Errors
/// The disk failed. Unreadable sectors count as damage.
pub fn is_segment_intact(disk: &dyn Disk, segment: u64) -> io::Result<bool> {
    // The end mark and the next segment's header, which give the expected length, are read before the segment itself. A
    // concurrent writer can then only make the segment longer than expected, never shorter.
    let marked = EndMark::read(disk)?
        .map(|mark| mark.end)
        .unwrap_or_default();
    let next = header_of(disk, segment + 1)?;
    let expected = match next {
        Some(next) => ExpectedEnd::Finished(Some(next.first - 1)),
        None if segment == marked.segment => ExpectedEnd::Bytes(marked.offset),
        None if segment < marked.segment => ExpectedEnd::Finished(None),
        None if segment_numbers(disk)?.last() > Some(&segment) => ExpectedEnd::Finished(None),
        None => ExpectedEnd::Bytes(0),
    };
    let Some(file) = open_if_present(disk, segment)? else {
        return Ok(false);
    };
    let verified = match verify(segment, &*file, expected) {
        Ok(true) => return Ok(true),
        // The segment is verified again, because the writer may have been in the middle of a batch, or have released
        // preallocated space.
        _ => verify(segment, &*file, expected),
    };
    match verified {
        Err(error) if error.is_damage() => Ok(false),
        Err(OpenError::Disk { error, .. }) => Err(error),
        // An unknown format version in the header counts as damage. It can't come from a newer release, because the
        // running release is the one that writes this log.
        Err(_) => Ok(false),
        Ok(is_intact) => Ok(is_intact),
    }
}

/// Drops a segment with `bytes` of data from the page cache, so that a scrub reads it from the device. If the segment
/// ends in more than a page of unsynced data, that data stays cached. Evicting dirty pages makes Linux write them at
/// once, together with the unused pages that were dirtied in advance, which would waste disk writes. A later scrub
/// checks that data once it is synced.
///
/// # Errors
/// The disk failed.
pub fn evict_synced_data_from_page_cache(
    disk: &dyn Disk,
    segment: u64,
    file: &dyn DiskFile,
    bytes: u64,
) -> io::Result<()> {
    let page_bytes = dunlin_os::machine::page_bytes();
    match EndMark::read(disk)?.map(|mark| mark.end) {
        Some(end) if end.segment == segment && bytes.saturating_sub(end.offset) > page_bytes => {
            file.evict_before(end.offset - end.offset % page_bytes);
        }
        _ => file.evict(),
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum ExpectedEnd {
    /// The log continues in a later segment. Contains the position of this segment's last batch, if it is known.
    Finished(Option<u64>),
    /// At least this length is valid. An incomplete write may follow.
    Bytes(u64),
}

fn verify(number: u64, file: &dyn DiskFile, expected: ExpectedEnd) -> Result<bool, OpenError> {
    let Some(mut segment) = Segment::open(number, file)? else {
        return Ok(matches!(expected, ExpectedEnd::Bytes(0)));
    };
    let end = segment.walk(&mut |_, _, _| Ok(()))?;
    Ok(match expected {
        ExpectedEnd::Finished(_) if end.invalid.is_some() => false,
        ExpectedEnd::Finished(Some(last)) => end.position == last,
        ExpectedEnd::Finished(None) => end.position >= segment.header.first,
        ExpectedEnd::Bytes(bytes) if end.offset < bytes => false,
        ExpectedEnd::Bytes(_) if end.invalid.is_none() || !segment.was_synced(end.offset)? => true,
        // A later batch shows that the invalid batch was synced, which suggests damage. But a concurrent writer may
        // have written both batches after the invalid one was read. So that batch is read again, and only counts as
        // damaged if it is still invalid.
        ExpectedEnd::Bytes(_) => match Segment::open(number, file)? {
            Some(mut again) => again.walk_from(end, &mut |_, _, _| Ok(()))?.offset > end.offset,
            None => false,
        },
    })
}

/// Returns whether the log no longer needs a segment.
fn is_dropped(disk: &dyn Disk, segment: u64) -> io::Result<bool> {
    let has_records =
        header_of(disk, segment)?.is_some_and(|header| header.kind == SegmentKind::Records);
    let is_missing = open_if_present(disk, segment)?.is_none();
    Ok((has_records || is_missing) && segment < LogEnd::examine(disk)?.oldest)
}

fn open_if_present(disk: &dyn Disk, segment: u64) -> io::Result<Option<Box<dyn DiskFile>>> {
    match disk.open(&file_name(segment)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => file.map(Some),
    }
}
