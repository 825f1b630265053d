//! Reads a log while it is still being written, so that it can be opened quickly later.

use crate::disk::Disk;
use crate::end::{EndState, LogEnd};
use crate::error::OpenError;
use crate::recovery::{
    self, Recovered, RecoveryProgress, ReplayFn, ReplayedPart, list_segments, oldest_segment, open,
    replay_batch,
};
use crate::segment::{Segment, damaged};

/// Position in a log that another process appends to, such as a replica. [`LogCursor::read_rest`] continues from this
/// position when the log is opened.
#[derive(Default)]
pub struct LogCursor {
    /// End of the last replayed batch in the segment that is being read. `None` before the first read.
    at: Option<ReplayedPart>,
    /// Whether reading has failed within a segment, so that the replayed records are unknown.
    is_broken: bool,
}

impl LogCursor {
    /// Passes the records that were appended since the last call to `replay`. Stops before a batch that is incomplete.
    ///
    /// # Errors
    /// The disk failed, the log is damaged, or segments were replaced, or dropped before they were read. Start again
    /// with a new cursor, and discard the replayed records.
    pub fn advance(&mut self, disk: &dyn Disk, replay: ReplayFn<'_>) -> Result<(), OpenError> {
        let existing = list_segments(disk)?;
        let first = match self.replayed_part()? {
            Some(part) => part.segment,
            None => match oldest_segment(disk)? {
                Some(oldest) => oldest,
                None => return Ok(()),
            },
        };
        let newest = first.max(existing.last().copied().unwrap_or(0));
        for number in first..=newest {
            let file = open(disk, number)?;
            let Some(mut segment) = Segment::open(number, &*file)? else {
                // The segment has no valid header. That is normal only for the newest segment, which may just be being
                // created: each header is synced before the next segment is created.
                if number < newest {
                    return Err(damaged(number, 0, "the segment header is invalid"));
                }
                break;
            };
            let start = match self.at {
                Some(part) if part.segment == number => part.end_in(&segment.header)?,
                // The previous segment seemed complete when it was read, but this header shows that its last batches
                // are missing.
                Some(part) if segment.header.first != part.end.position + 1 => {
                    return Err(damaged(number, 0, "the previous segment is incomplete"));
                }
                _ => segment.start(),
            };
            self.is_broken = true;
            let end = segment.walk_from(start, &mut |offset, body, records| {
                replay_batch(number, offset, body, records, replay)
            })?;
            self.at = Some(ReplayedPart {
                segment: number,
                tag: segment.header.tag,
                end,
            });
            self.is_broken = false;
        }
        Ok(())
    }

    /// Reads a log that is no longer written, like [`Log::open`](crate::Log::open), but skips the records that were
    /// already replayed and modifies nothing. Pass the result to [`Log::resume`](crate::Log::resume).
    ///
    /// # Errors
    /// Fails like [`Log::open`](crate::Log::open), and also if the log no longer contains the position of the cursor.
    pub fn read_rest(
        &self,
        disk: &dyn Disk,
        replay: ReplayFn<'_>,
        progress: &mut dyn FnMut(RecoveryProgress),
    ) -> Result<Recovered, OpenError> {
        recovery::read(disk, self.replayed_part()?, replay, progress)
    }

    /// Returns whether the log can be opened from this cursor's position without losing records. The segments that the
    /// cursor has already read are not verified again, except for their headers and the whole newest segment.
    pub fn can_open(&self, disk: &dyn Disk) -> bool {
        let Ok(replayed) = self.replayed_part() else {
            return false;
        };
        let has_end = LogEnd::examine(disk).is_ok_and(|end| match end.state {
            EndState::Complete => true,
            EndState::Unknown => !end.is_torn,
            EndState::Lost => false,
        });
        has_end && recovery::read(disk, replayed, &mut |_, _| Ok(()), &mut |_| ()).is_ok()
    }

    /// Returns whether nothing was read yet.
    pub fn is_at_start(&self) -> bool {
        self.at.is_none() && !self.is_broken
    }

    /// Returns the part of the log that was replayed, or `None` if nothing was read yet.
    fn replayed_part(&self) -> Result<Option<ReplayedPart>, OpenError> {
        if self.is_broken {
            let number = self.at.map_or(0, |part| part.segment);
            return Err(damaged(number, 0, "an earlier read has failed"));
        }
        Ok(self.at)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Log, LogReplica, MemoryDisk, Options, Urgency};

    fn open_skipping_replayed_records(
        disk: &MemoryDisk,
        cursor: &LogCursor,
        read: &mut Vec<u8>,
    ) -> Result<Log, OpenError> {
        let options = Options {
            segment_bytes: 4096,
            low_space_bytes: 0,
            ..Options::default()
        };
        let disk = Arc::new(disk.clone());
        let recovered = cursor.read_rest(&*disk, &mut collect(read), &mut |_| ())?;
        Log::resume(disk, options, recovered)
    }

    fn collect(
        read: &mut Vec<u8>,
    ) -> impl FnMut(u64, &[u8]) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        |_, record| {
            read.push(record[0]);
            Ok(())
        }
    }

    fn log_with(records: u8) -> (MemoryDisk, Log) {
        let disk = MemoryDisk::default();
        let log =
            open_skipping_replayed_records(&disk, &LogCursor::default(), &mut Vec::new()).unwrap();
        append(&log, 0..records);
        (disk, log)
    }

    fn append(log: &Log, numbers: std::ops::Range<u8>) {
        for number in numbers {
            log.append(&[number; 700], Urgency::Now);
            log.commit().unwrap();
        }
    }

    #[test]
    fn each_record_is_replayed_once_wherever_following_ends() {
        let (_, log) = log_with(20);
        let mut pieces = Vec::new();
        for (segment, length) in log.extents() {
            let mut bytes = vec![0; length as usize];
            let file = log.open_segment(segment).unwrap();
            file.read_at(0, &mut bytes).unwrap();
            let parts = (0..).step_by(333).zip(bytes.chunks(333));
            pieces.extend(parts.map(|(offset, part)| (segment, offset, part.to_vec())));
        }
        for followed in 0..=pieces.len() {
            let disk = MemoryDisk::default();
            let mut replica = LogReplica::new(Arc::new(disk.clone()));
            let (mut cursor, mut read) = (LogCursor::default(), Vec::new());
            for (index, (segment, offset, bytes)) in pieces.iter().enumerate() {
                replica.write(*segment, *offset, bytes).unwrap();
                if index < followed {
                    cursor.advance(&disk, &mut collect(&mut read)).unwrap();
                }
            }
            assert!(followed < pieces.len() || read.len() == 20);
            let opened = open_skipping_replayed_records(&disk, &cursor, &mut read).unwrap();
            assert_eq!(read, Vec::from_iter(0..20), "after {followed} pieces");
            append(&opened, 20..21);
        }
    }

    #[test]
    fn only_segments_that_were_read_may_be_dropped() {
        for is_read in [true, false] {
            let (disk, log) = log_with(2);
            let (mut cursor, mut read) = (LogCursor::default(), Vec::new());
            cursor.advance(&disk, &mut collect(&mut read)).unwrap();
            append(&log, 2..20);
            if is_read {
                cursor.advance(&disk, &mut collect(&mut read)).unwrap();
            }
            log.drop_before(log.segment_range().1).unwrap();
            drop(log);
            assert_eq!(
                open_skipping_replayed_records(&disk, &cursor, &mut read).is_ok(),
                is_read
            );
            assert_eq!(read.len(), if is_read { 20 } else { 2 });
        }
    }

    #[test]
    fn only_the_newest_segment_may_have_an_incomplete_header() {
        let (intact, log) = log_with(20);
        let (oldest, newest) = log.segment_range();
        for number in oldest..=newest {
            let disk = intact.copy();
            open(&disk, number).unwrap().set_len(15).unwrap();
            let read = LogCursor::default().advance(&disk, &mut |_, _| Ok(()));
            assert_eq!(read.is_ok(), number == newest, "segment {number}");
        }
    }

    #[test]
    fn damage_behind_the_cursor_is_noticed_before_opening() {
        let (intact, log) = log_with(20);
        let (oldest, newest) = log.segment_range();
        let mut cursor = LogCursor::default();
        cursor.advance(&intact, &mut |_, _| Ok(())).unwrap();
        assert!(cursor.can_open(&intact.copy()));

        let overwritten = intact.copy();
        let file = open(&overwritten, newest).unwrap();
        file.write_at(LogReplica::HEADER_BYTES, &[0xff; 8]).unwrap();
        assert!(!cursor.can_open(&overwritten));

        let incomplete = intact.copy();
        incomplete
            .remove(&crate::format::file_name(oldest))
            .unwrap();
        assert!(!cursor.can_open(&incomplete));
    }

    #[test]
    fn a_log_that_was_written_again_is_refused() {
        let (disk, _log) = log_with(1);
        let mut cursor = LogCursor::default();
        cursor.advance(&disk, &mut |_, _| Ok(())).unwrap();

        let rewritten = MemoryDisk::default();
        let options = Options {
            low_space_bytes: 0,
            ..Options::default()
        };
        let files = Arc::new(rewritten.clone());
        let log = Log::open(files, options, &mut |_, _| Ok(()), &mut |_| ()).unwrap();
        log.append(&[7; 2000], Urgency::Now);
        log.commit().unwrap();
        drop(log);
        assert!(!cursor.can_open(&rewritten));
        assert!(cursor.advance(&rewritten, &mut |_, _| Ok(())).is_err());
    }

    #[test]
    fn a_log_that_ends_before_the_cursor_is_refused() {
        let (disk, log) = log_with(2);
        let shorter = disk.copy();
        append(&log, 2..3);
        let mut cursor = LogCursor::default();
        cursor.advance(&disk, &mut |_, _| Ok(())).unwrap();
        assert!(open_skipping_replayed_records(&shorter, &cursor, &mut Vec::new()).is_err());
    }
}
