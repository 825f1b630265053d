//! Reads a log from disk.
//!
//! The last segment tells where the log ends, and which segment is the oldest. Then all segments with records are read
//! in order. Nothing is modified until all of them have been verified.
//!
//! Invalid data in the last segment is either a torn write, which is removed, or damage, which is an error. Each frame
//! contains the length that was synced before it was written. If a frame after the invalid data shows that this data
//! was synced, the data is damaged.

use std::collections::BTreeMap;
use std::error::Error;

use crate::attachment::kind_of;
use crate::disk::{Disk, DiskFile};
use crate::error::{OpenError, read_error};
use crate::format::{SegmentHeader, SegmentKind, file_name, split_records};
use crate::image::{header_of, segment_numbers};
use crate::segment::{Segment, SegmentEnd, damaged};
use crate::segments::SegmentFile;

/// Progress of reading a log from disk, for display.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryProgress {
    /// Number of bytes read so far.
    pub bytes: u64,
    /// Total number of bytes to read.
    pub total_bytes: u64,
    /// Number of records found so far.
    pub records: u64,
}

/// Number of bytes read between two calls of the progress callback.
const PROGRESS_BYTES: u64 = 4 << 20;

/// Statistics of a log that was read from disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Numbers of the oldest and the newest segment. Both are 0 if the log has not been created yet.
    pub segments: (u64, u64),
    /// Number of records in all segments of the log, without those that a cursor had already read.
    pub records: u64,
    /// Total size of these segments and all attachments in bytes, including a torn write and preallocated space.
    pub bytes: u64,
    /// A write at the end of the log that a crash interrupted. With [`Durability::Fsync`](crate::Durability), its
    /// records were never committed.
    pub torn_write: Option<TornWrite>,
    /// Files that are removed when the log is opened: dropped segments, and a segment whose creation was interrupted by
    /// a crash.
    pub leftovers: Vec<String>,
}

/// A write at the end of the log that a crash interrupted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornWrite {
    /// Name of the segment file that contains the interrupted write.
    pub file: String,
    /// Offset in the file at which the interrupted write starts.
    pub offset: u64,
    /// Number of bytes from `offset` to the end of the file, which may include preallocated space.
    pub bytes: u64,
}

/// Callback that receives the segment number and content of each record. An error stops reading.
pub type ReplayFn<'a> = &'a mut dyn FnMut(u64, &[u8]) -> Result<(), Box<dyn Error + Send + Sync>>;

/// Reads a log without modifying it. Passes every record to `replay`, like [`Log::open`](crate::Log::open).
///
/// # Errors
/// Same errors as [`Log::open`](crate::Log::open).
pub fn inspect(
    disk: &dyn Disk,
    replay: ReplayFn<'_>,
    progress: &mut dyn FnMut(RecoveryProgress),
) -> Result<RecoveryReport, OpenError> {
    Ok(read(disk, None, replay, progress)?.found)
}

/// Result of reading a log, with which [`Log::resume`](crate::Log::resume) opens it.
pub struct Recovered {
    pub(crate) found: RecoveryReport,
    /// Maps the number of each segment to its kind and length. The length excludes a torn write at the end of the
    /// segment.
    pub(crate) segments: BTreeMap<u64, SegmentFile>,
    /// End of the log. `None` if there are no segments.
    pub(crate) tail: Option<Tail>,
}

/// The last segment of a log, and its end, where writing continues.
pub(crate) struct Tail {
    pub file: Box<dyn DiskFile>,
    pub header: SegmentHeader,
    pub end: u64,
    /// Length of the segment that is known to be synced.
    pub synced: u64,
    pub position: u64,
    pub oldest: u64,
}

/// End of the records that were already replayed while the log was being written.
#[derive(Clone, Copy)]
pub(crate) struct ReplayedPart {
    pub segment: u64,
    /// Random number in the header of the segment.
    pub tag: u64,
    pub end: SegmentEnd,
}

impl ReplayedPart {
    /// Returns where reading continues in the segment that now has this header. Fails if the segment was replaced,
    /// because its batches would look like a torn write and be skipped.
    pub fn end_in(self, header: &SegmentHeader) -> Result<SegmentEnd, OpenError> {
        if header.tag != self.tag {
            let problem = "the segment was replaced after it was preloaded";
            return Err(damaged(self.segment, 0, problem));
        }
        Ok(self.end)
    }
}

pub(crate) fn read(
    disk: &dyn Disk,
    replayed: Option<ReplayedPart>,
    replay: ReplayFn<'_>,
    progress: &mut dyn FnMut(RecoveryProgress),
) -> Result<Recovered, OpenError> {
    let mut numbers = list_segments(disk)?;
    let mut found = RecoveryReport::default();
    let mut segments = BTreeMap::new();
    let tail = find_tail(disk, &mut numbers, &mut found)?;
    if let Some(ReplayedPart { segment, end, .. }) = replayed {
        let contains = |tail: &Tail| {
            tail.oldest <= segment && (segment, end.offset) <= (tail.header.segment, tail.end)
        };
        if !tail.as_ref().is_some_and(contains) {
            return Err(damaged(
                segment,
                end.offset,
                "the log no longer contains the end of its preloaded part",
            ));
        }
    }
    if let Some(tail) = &tail {
        let last = tail.header.segment;
        found.segments = (tail.oldest, last);
        if let Some(missing) =
            (tail.oldest..=last).find(|number| numbers.binary_search(number).is_err())
        {
            let file = file_name(missing);
            return Err(OpenError::Missing { file });
        }
        for &number in &numbers {
            let (file, failed) = (open(disk, number)?, |error| read_error(number, error));
            let kind = match (
                kind_of(number, &*file).map_err(failed)?,
                number < tail.oldest,
            ) {
                (Some(SegmentKind::Records), true) => {
                    found.leftovers.push(file_name(number));
                    continue;
                }
                (Some(kind), _) => kind,
                // The content of an attachment is usable without its header.
                (None, true) => SegmentKind::Attachment,
                (None, false) => SegmentKind::Records,
            };
            let bytes = file.len().map_err(failed)?;
            segments.insert(number, SegmentFile { kind, bytes });
        }
        found.bytes = segments.values().map(|file| file.bytes).sum();
        found.records = replay_all(disk, &segments, tail, replayed, replay, progress)?;
        segments.entry(last).and_modify(|it| it.bytes = tail.end);
    }
    Ok(Recovered {
        found,
        segments,
        tail,
    })
}

/// Returns the number of the log's oldest segment, or `None` if the log has not been created yet.
pub(crate) fn oldest_segment(disk: &dyn Disk) -> Result<Option<u64>, OpenError> {
    let tail = find_tail(
        disk,
        &mut list_segments(disk)?,
        &mut RecoveryReport::default(),
    )?;
    Ok(tail.map(|tail| tail.oldest))
}

/// Returns the numbers of all segment files, sorted.
pub(crate) fn list_segments(disk: &dyn Disk) -> Result<Vec<u64>, OpenError> {
    segment_numbers(disk).map_err(OpenError::during("listing the directory"))
}

/// Finds the end of the log. If a crash interrupted the creation of the last segment, the log ends in the previous
/// segment.
fn find_tail(
    disk: &dyn Disk,
    numbers: &mut Vec<u64>,
    found: &mut RecoveryReport,
) -> Result<Option<Tail>, OpenError> {
    let Some(&last) = numbers.last() else {
        return Ok(None);
    };
    if let Some(tail) = find_end_of_last_segment(disk, last, found)? {
        return Ok(Some(tail));
    }
    // If the first segment is incomplete, the log is empty, and the writer reuses the file. Any other incomplete
    // segment is removed and created again.
    if last == 1 {
        return Ok(None);
    }
    numbers.pop();
    found.leftovers.push(file_name(last));
    let previous = last - 1;
    if numbers.last() != Some(&previous) {
        let file = file_name(previous);
        return Err(OpenError::Missing { file });
    }
    match find_end_of_last_segment(disk, previous, found)? {
        Some(tail) => Ok(Some(tail)),
        None => Err(damaged(previous, 0, "the segment header is invalid")),
    }
}

/// Finds the end of the last segment. Returns `None` if a crash interrupted the creation of this segment.
fn find_end_of_last_segment(
    disk: &dyn Disk,
    number: u64,
    found: &mut RecoveryReport,
) -> Result<Option<Tail>, OpenError> {
    let file = open(disk, number)?;
    let Some(mut segment) = Segment::open(number, &*file)? else {
        return Ok(None);
    };
    let end = segment.walk(&mut |_, _, _| Ok(()))?;
    if let Some(invalid) = end.invalid {
        if segment.was_synced(end.offset)? {
            return Err(damaged(number, end.offset, invalid));
        }
        found.torn_write = Some(TornWrite {
            file: file_name(number),
            offset: end.offset,
            bytes: segment.file_bytes() - end.offset,
        });
    }
    let header = segment.header;
    Ok(Some(Tail {
        file,
        header,
        end: end.offset,
        synced: end.synced,
        position: end.position,
        oldest: end.oldest,
    }))
}

/// Passes the records of all segments to `replay`, but skips the part of the log that `replayed` describes. Returns the
/// number of records passed to `replay`.
fn replay_all(
    disk: &dyn Disk,
    segments: &BTreeMap<u64, SegmentFile>,
    tail: &Tail,
    replayed: Option<ReplayedPart>,
    replay: ReplayFn<'_>,
    progress: &mut dyn FnMut(RecoveryProgress),
) -> Result<u64, OpenError> {
    let with_records = segments
        .values()
        .filter(|it| it.kind == SegmentKind::Records);
    let mut now = RecoveryProgress {
        total_bytes: with_records.map(|file| file.bytes).sum(),
        ..RecoveryProgress::default()
    };
    let mut last_progress = 0;
    let mut before = 0;
    let mut position = None;
    let first = replayed.map_or(tail.oldest, |part| part.segment);
    for (&number, &SegmentFile { kind, bytes }) in segments.range(first..) {
        if kind == SegmentKind::Attachment {
            // The content of an attachment is read on demand and not replayed, so only its header is read here. A
            // `Segment` would read ahead, and fail at a bad sector in the content.
            let header = header_of(disk, number).map_err(|error| read_error(number, error))?;
            let header =
                header.ok_or_else(|| damaged(number, 0, "the segment header is invalid"))?;
            check_continuation(&header, position)?;
            position = None;
            continue;
        }
        let file = open(disk, number)?;
        let Some(mut segment) = Segment::open(number, &*file)? else {
            return Err(damaged(number, 0, "the segment header is invalid"));
        };
        check_continuation(&segment.header, position)?;
        let start = match replayed {
            Some(part) if part.segment == number => part.end_in(&segment.header)?,
            _ => segment.start(),
        };
        let end = segment.walk_from(start, &mut |offset, body, records| {
            replay_batch(number, offset, body, records, replay)?;
            now.records += u64::from(records);
            now.bytes = before + offset + body.len() as u64;
            if now.bytes - last_progress >= PROGRESS_BYTES {
                last_progress = now.bytes;
                progress(now);
            }
            Ok(())
        })?;
        // Invalid data before the last segment is damage, because a segment is synced before the next one is created.
        // `find_tail` has already checked the last segment.
        if let Some(invalid) = end.invalid.filter(|_| number < tail.header.segment) {
            return Err(damaged(number, end.offset, invalid));
        }
        position = Some(end.position);
        before += bytes;
    }
    now.bytes = now.total_bytes;
    progress(now);
    Ok(now.records)
}

/// Checks that a segment follows the `last` batch of the previous one, if its position is known.
fn check_continuation(header: &SegmentHeader, last: Option<u64>) -> Result<(), OpenError> {
    if last.is_some_and(|last| header.first != last + 1) {
        return Err(damaged(
            header.segment,
            0,
            "batches are missing at the end of the previous segment",
        ));
    }
    Ok(())
}

pub(crate) fn replay_batch(
    number: u64,
    offset: u64,
    body: &[u8],
    records: u32,
    replay: ReplayFn<'_>,
) -> Result<(), OpenError> {
    for record in split_records(body, records).into_iter().flatten() {
        replay(number, record).map_err(|reason| OpenError::Refused {
            file: file_name(number),
            offset,
            reason,
        })?;
    }
    Ok(())
}

pub(crate) fn open(disk: &dyn Disk, number: u64) -> Result<Box<dyn DiskFile>, OpenError> {
    let name = file_name(number);
    disk.open(&name)
        .map_err(OpenError::during(&format!("opening {name}")))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::MemoryDisk;
    use crate::format::{Frame, push_record};

    /// Generates mostly small numbers, so that the segment numbers and positions in different headers often match.
    fn number() -> impl Strategy<Value = u64> {
        prop_oneof![4 => 0u64..4, 1 => any::<u64>(), 1 => u64::MAX - 2..=u64::MAX]
    }

    prop_compose! {
        fn header()(
            kind in prop_oneof![4 => Just(SegmentKind::Records), 1 => Just(SegmentKind::Attachment)],
            [segment, first, oldest] in [number(), number(), number()],
        ) -> SegmentHeader {
            SegmentHeader { kind, ends_on_reopen: false, segment, first, oldest, tag: 7 }
        }
    }

    prop_compose! {
        fn frame()(
            records in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..9), 0..3),
            count in 0u32..4,
            garbage in prop::collection::vec(any::<u8>(), 0..3),
            [position, synced, oldest] in [number(), number(), number()],
            length in prop_oneof![8 => Just(None), 1 => any::<u32>().prop_map(Some)],
        ) -> Vec<u8> {
            let mut body = Vec::new();
            for record in &records {
                push_record(&mut body, record);
            }
            body.extend(&garbage);
            let mut frame = Frame::new(&body, count, position, synced, oldest);
            frame.length = length.unwrap_or(frame.length);
            [&frame.encode(7)[..], &body].concat()
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]

        /// Batches with valid checksums may still have malicious content. Reading them must end, and not need more
        /// memory than the files have bytes.
        #[test]
        fn frames_with_valid_checksums_are_not_trusted(
            files in prop::collection::vec((number(), any::<bool>(), header(), prop::collection::vec(frame(), 0..4)), 1..4),
        ) {
            let disk = MemoryDisk::default();
            for (number, ours, mut header, frames) in files {
                if ours {
                    header.segment = number;
                }
                let bytes = [&header.encode()[..], &frames.concat()].concat();
                disk.put(&file_name(number), bytes);
            }
            let mut records = 0;
            let read = read(&disk, None, &mut |_, _| { records += 1; Ok(()) }, &mut |_| ());
            if let Ok(read) = read {
                prop_assert_eq!(read.found.records, records);
            }
        }
    }
}
