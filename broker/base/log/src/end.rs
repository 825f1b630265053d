//! Determines whether a log still has everything that it has committed, without consulting other copies of the log.

use std::io;

use crate::disk::{Disk, SyncPoint};
use crate::end_mark::{self, EndMark};
use crate::format::{HEADER_BYTES, file_name};
use crate::image::{SegmentImage, ValidPart, segment_numbers};
use crate::replicator::LogOffset;
use crate::segment::Segment;

/// Whether the end of a log has all committed batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndState {
    /// Nothing suggests a loss. Invalid data at the end is a write that was never committed.
    Complete,
    /// Only a comparison with another copy of the log can show whether committed batches are missing. Either the log
    /// ends in invalid data after a power failure, or its end mark (the file that records how far the log was
    /// committed) is missing or is a copy, as after restoring a backup.
    Unknown,
    /// The log ends before the offset in its end mark, so committed batches are missing.
    Lost,
}

/// The end of a log on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    pub state: EndState,
    /// End of the valid part of the newest segment that has a valid header. Segment 0 if there is none.
    pub valid: LogOffset,
    /// Offset that the log has reached according to its end mark.
    pub marked: Option<LogOffset>,
    /// Position of the last batch before `valid`.
    pub position: u64,
    /// Number of the oldest segment that the log still needs, as recorded in the last valid batch.
    pub oldest: u64,
    /// Whether invalid data follows `valid`.
    pub is_torn: bool,
    /// Whether the log's files are copies of those that the last commit wrote, for example because an operator has
    /// restored a backup.
    pub is_copied: bool,
    /// Whether the machine has been running since the last commit, so that no update of the end mark can have been
    /// lost.
    pub is_exact: bool,
}

impl LogEnd {
    /// Reads the end mark and the newest segment of a log, which may be in use.
    ///
    /// # Errors
    /// The disk failed. Unreadable sectors count as invalid data.
    pub fn examine(disk: &dyn Disk) -> io::Result<Self> {
        // The end mark is read before the segments, because a concurrent writer updates it after them.
        let mark = EndMark::read(disk)?;
        let mut end = LogEnd {
            state: EndState::Unknown,
            valid: LogOffset::default(),
            marked: mark.map(|mark| mark.end),
            position: 0,
            oldest: 1,
            is_torn: false,
            is_copied: mark.is_some_and(|mark| mark.is_copied),
            is_exact: mark.is_some_and(|mark| mark.is_exact),
        };
        for segment in segment_numbers(disk)?.into_iter().rev() {
            let (valid, is_torn) = read_end(disk, segment)?;
            end.is_torn |= is_torn;
            let Some(valid) = valid else { continue };
            end.valid = LogOffset {
                segment,
                offset: valid.bytes,
            };
            end.position = valid.position;
            end.oldest = valid.oldest;
            break;
        }
        end.state = match end.marked {
            Some(marked) if end.valid < marked => EndState::Lost,
            Some(_) if !end.is_copied && (end.is_exact || !end.is_torn) => EndState::Complete,
            _ => EndState::Unknown,
        };
        Ok(end)
    }

    /// Returns whether a log has a valid end mark. Reads no segment.
    ///
    /// # Errors
    /// The disk failed.
    pub fn has_end_mark_file(disk: &dyn Disk) -> io::Result<bool> {
        Ok(EndMark::read(disk)?.is_some())
    }

    /// Writes the current end of the log's valid data to its end mark file, so that the log counts as
    /// [`EndState::Complete`] from now on. Nothing may write to the log meanwhile.
    ///
    /// # Errors
    /// The disk failed.
    pub fn declare_current_end_complete(disk: &dyn Disk) -> io::Result<()> {
        let end = LogEnd::examine(disk)?.valid;
        if end.segment > 0 {
            disk.open(&file_name(end.segment))?
                .sync(SyncPoint::Recovered)?;
            disk.sync_names(SyncPoint::RecoveredNames)?;
        }
        end_mark::set(disk, end)
    }

    /// Records that another copy of the log reaches the given offset. The log on `disk` counts as [`EndState::Lost`]
    /// until it also reaches that offset.
    ///
    /// # Errors
    /// The disk failed.
    pub fn expect(disk: &dyn Disk, end_to_record_as_required: LogOffset) -> io::Result<()> {
        end_mark::set(disk, end_to_record_as_required)
    }
}

/// Finds where the valid data of a segment ends. Returns the valid part (`None` if the segment header is invalid), and
/// whether invalid data follows it.
fn read_end(disk: &dyn Disk, number: u64) -> io::Result<(Option<ValidPart>, bool)> {
    // Walking through the segment needs less memory than reading it whole, but fails for some kinds of damage.
    if let Ok(file) = disk.open(&file_name(number))
        && let Ok(Some(mut segment)) = Segment::open(number, &*file)
        && let Ok(end) = segment.walk(&mut |_, _, _| Ok(()))
    {
        let valid = ValidPart {
            bytes: end.offset,
            position: end.position,
            oldest: end.oldest,
        };
        return Ok((Some(valid), end.invalid.is_some()));
    }
    let image = SegmentImage::read(disk, number)?;
    let valid = image.valid_part();
    let is_torn = match &valid {
        Some(valid) => !image.is_blank_from(valid.bytes),
        None => image.len() > HEADER_BYTES,
    };
    Ok((valid, is_torn))
}
