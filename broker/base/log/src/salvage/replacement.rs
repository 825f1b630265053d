//! Writes the log that replaces a damaged one.
//!
//! ```text
//!  damaged log ┊ unused number ┊ new attachments, new records, marker
//! ```
//!
//! As in a compaction, the live data is appended, and a marker then drops the old segments. Until the marker is
//! written, the unused segment number keeps the log from being opened, so an interrupted repair is simply repeated. No
//! existing segment changes.

use std::io;
use std::ops::RangeInclusive;

use crate::disk::{Disk, DiskFile, SyncPoint};
use crate::end::LogEnd;
use crate::end_mark::END_MARK;
use crate::format::{
    FRAME_BODY_BYTES, Frame, HEADER_BYTES, SegmentHeader, SegmentKind, file_name, push_record,
    record_bytes, tag,
};
use crate::options::Options;
use crate::withheld::is_withheld;

/// Rank of a repaired log among the copies of its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairedLogRank {
    /// No other copy is intact, so the repaired log must win. Nodes prefer the copy with the highest position (sequence
    /// number of the last batch), so the repaired log gets very high positions.
    OverOtherCopies,
    /// Another copy may be intact, and should win. The repaired log gets low batch sequence numbers, and no end mark
    /// (the file that shows a log to be complete). A node whose log lacks that file compares the log with the copies on
    /// other nodes before it uses it.
    BelowOtherCopies,
}

/// A log that is being written. Dropping it before [`ReplacementLog::commit`] removes its files. All methods fail if the
/// disk does.
pub struct ReplacementLog<'a> {
    disk: &'a dyn Disk,
    /// Files of the damaged log that are removed at the end.
    replaced: Vec<String>,
    /// New segments that are removed after an error.
    uncommitted: Vec<u64>,
    precedence: RepairedLogRank,
    segment_bytes: u64,
    seed: u64,
    oldest: u64,
    /// Number of the next segment.
    next: u64,
    /// Position of the last batch.
    position: u64,
    current: Option<OpenSegment>,
    /// Encoded records of the next batch. The field `records` counts them.
    body: Vec<u8>,
    records: u32,
}

struct OpenSegment {
    file: Box<dyn DiskFile>,
    header: SegmentHeader,
    end: u64,
    synced: u64,
}

impl<'a> ReplacementLog<'a> {
    pub(super) fn new(
        disk: &'a dyn Disk,
        old: RangeInclusive<u64>,
        replaced: Vec<String>,
        position: u64,
        precedence: RepairedLogRank,
        segment_bytes: u64,
    ) -> Self {
        ReplacementLog {
            disk,
            replaced,
            uncommitted: Vec::new(),
            precedence,
            segment_bytes,
            seed: Options::default().seed,
            oldest: *old.start(),
            next: old.end() + 2,
            position,
            current: None,
            body: Vec::new(),
            records: 0,
        }
    }

    /// Writes an [attachment](crate::Attachment), a segment file whose content is read on demand, and returns its
    /// segment number. Must be called before any record is appended.
    pub fn append_attachment(&mut self, content: &[u8]) -> io::Result<u64> {
        debug_assert_eq!(self.records, 0, "an attachment follows a record");
        push_record(&mut self.body, content);
        self.records = 1;
        self.write_batch(SegmentKind::Attachment)?;
        Ok(self.next - 1)
    }

    pub fn append(&mut self, record: &[u8]) -> io::Result<()> {
        let batch_bytes = match self.precedence {
            RepairedLogRank::OverOtherCopies => FRAME_BODY_BYTES,
            // An intact copy on another node must win over this log, and the copy with more batches wins. So this log
            // gets few, large batches.
            RepairedLogRank::BelowOtherCopies => self.segment_bytes,
        };
        if self.records > 0 && self.body.len() + record_bytes(record) > batch_bytes as usize {
            self.write_batch(SegmentKind::Records)?;
        }
        push_record(&mut self.body, record);
        self.records += 1;
        Ok(())
    }

    /// Replaces the damaged log with this one.
    pub fn commit(mut self) -> io::Result<()> {
        self.write_batch(SegmentKind::Records)?;
        let mut last = self.take_or_create_segment(SegmentKind::Records)?;
        last.sync()?;
        let names = self.disk.list()?;
        let has_mark = names.iter().any(|name| name == END_MARK);
        self.replaced
            .extend(names.into_iter().filter(|name| is_withheld(name)));
        if self.precedence == RepairedLogRank::BelowOtherCopies && has_mark {
            self.disk.remove(END_MARK)?;
            self.disk.sync_names(SyncPoint::Created)?;
        }
        // The empty frame that is written next drops the old segments. It may reach the disk even if the write reports
        // an error. So the new segments are taken out of `uncommitted` first, which keeps `drop` from deleting them.
        let segments = std::mem::take(&mut self.uncommitted);
        last.write(&[], 0, self.position, segments[0])?;
        last.sync()?;
        if self.precedence == RepairedLogRank::OverOtherCopies {
            LogEnd::declare_current_end_complete(self.disk)?;
        }
        for name in &self.replaced {
            self.disk.remove(name)?;
        }
        self.disk.sync_names(SyncPoint::Dropping)
    }

    fn write_batch(&mut self, kind: SegmentKind) -> io::Result<()> {
        let mut segment = self.take_or_create_segment(kind)?;
        self.position += u64::from(self.records > 0);
        segment.write(&self.body, self.records, self.position, self.oldest)?;
        self.body.clear();
        self.records = 0;
        if kind == SegmentKind::Attachment || segment.end >= self.segment_bytes {
            return segment.sync();
        }
        self.current = Some(segment);
        Ok(())
    }

    /// Takes the segment that still has room, or creates the next one.
    fn take_or_create_segment(&mut self, kind: SegmentKind) -> io::Result<OpenSegment> {
        if let Some(current) = self.current.take() {
            debug_assert_eq!(current.header.kind, kind, "an attachment follows a record");
            return Ok(current);
        }
        let header = SegmentHeader {
            kind,
            ends_on_reopen: false,
            segment: self.next,
            first: self.position + 1,
            oldest: self.oldest,
            tag: tag(self.seed, self.next),
        };
        let file = self.disk.create(&file_name(self.next))?;
        self.uncommitted.push(self.next);
        self.next += 1;
        file.write_at(0, &header.encode())?;
        file.sync(SyncPoint::Header)?;
        self.disk.sync_names(SyncPoint::Created)?;
        Ok(OpenSegment {
            file,
            header,
            end: HEADER_BYTES,
            synced: HEADER_BYTES,
        })
    }
}

impl Drop for ReplacementLog<'_> {
    fn drop(&mut self) {
        // Files are removed newest first, because newer files refer to older ones. The next repair replaces the files
        // that cannot be removed.
        for &number in self.uncommitted.iter().rev() {
            let removed = self.disk.remove(&file_name(number));
            if removed
                .and_then(|()| self.disk.sync_names(SyncPoint::Dropping))
                .is_err()
            {
                return;
            }
        }
    }
}

impl OpenSegment {
    fn write(&mut self, body: &[u8], records: u32, position: u64, oldest: u64) -> io::Result<()> {
        let frame = Frame::new(body, records, position, self.synced, oldest);
        self.file
            .write_at(self.end, &frame.encode(self.header.tag))?;
        self.file.write_at(self.end + HEADER_BYTES, body)?;
        self.end += frame.total_bytes();
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync(SyncPoint::Finished)?;
        self.synced = self.end;
        Ok(())
    }
}
