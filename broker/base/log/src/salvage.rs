//! Reads what remains of a damaged log, and replaces it with a new one.

mod remains;
mod replacement;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use self::remains::ValidParts;
pub use self::replacement::{RepairedLogRank, ReplacementLog};
use crate::disk::Disk;
use crate::end::{EndState, LogEnd};
use crate::format::{HEADER_BYTES, SegmentKind, file_name};
use crate::image::{SegmentImage, segment_numbers};

/// Upper bound for the number of batches that can be missing at the end of a damaged log.
const MAX_LOST_BATCHES: u64 = 1 << 40;

/// The files of a log that may be damaged. No process may write to the log meanwhile.
pub struct LogSalvage<'a> {
    disk: &'a dyn Disk,
    end: LogEnd,
    files: BTreeMap<u64, ScannedFile>,
    /// Oldest segment that was not dropped, according to the valid headers and batches that were found.
    oldest: u64,
    /// Newest segment, which may be missing.
    newest: u64,
    /// Highest position of a batch that was found.
    position: u64,
}

struct ScannedFile {
    /// `None` if the header is invalid.
    kind: Option<SegmentKind>,
    /// Position of the first batch, according to the header.
    first: Option<u64>,
    has_batch: bool,
    damage: Option<DamagedPart>,
}

/// Part of a damaged log.
pub enum Salvaged<'a> {
    Record(&'a [u8]),
    /// An unknown number of records is lost here.
    Gap,
}

/// The first damage that was found in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DamagedPart {
    #[error("the file is missing")]
    Missing,
    #[error("the header is invalid")]
    Header,
    #[error("{bytes} bytes are invalid, starting at byte {offset}")]
    Invalid { offset: u64, bytes: u64 },
    #[error("the end is missing")]
    Truncated,
}

impl<'a> LogSalvage<'a> {
    /// Verifies all files. Calls `progress` with the percentage that is done.
    ///
    /// # Errors
    /// The directory cannot be read, or a newer version has written a file.
    pub fn scan(disk: &'a dyn Disk, progress: &mut dyn FnMut(usize)) -> io::Result<Self> {
        let end = LogEnd::examine(disk)?;
        let lost_end = end.marked.filter(|_| end.state == EndState::Lost);
        let mut salvage = LogSalvage {
            disk,
            end,
            files: BTreeMap::new(),
            oldest: 1,
            newest: lost_end.map_or(0, |marked| marked.segment),
            position: 0,
        };
        let numbers = segment_numbers(disk)?;
        for (index, &number) in numbers.iter().enumerate() {
            progress(index * 100 / numbers.len());
            salvage.scan_file(number, index + 1 == numbers.len())?;
        }
        Ok(salvage)
    }

    fn scan_file(&mut self, number: u64, is_last: bool) -> io::Result<()> {
        let image = SegmentImage::read_for_salvage(self.disk, number)?;
        let remains = ValidParts::find_in_segment(number, image.bytes())?;
        let may_be_torn = is_last && self.end.state == EndState::Complete;
        let is_unfinished = remains.header.is_none() && image.bytes().len() as u64 <= HEADER_BYTES;
        let invalid = remains.invalid_bytes(may_be_torn);
        let damage = match remains.header {
            None if is_unfinished && may_be_torn => None,
            None => Some(DamagedPart::Header),
            Some(_) => invalid.map(|(offset, bytes)| DamagedPart::Invalid { offset, bytes }),
        };
        if let Some(header) = remains.header {
            self.oldest = self.oldest.max(header.oldest);
        }
        if let Some(last) = remains.batches.last() {
            self.oldest = self.oldest.max(last.frame.oldest);
            self.position = self.position.max(last.frame.position);
        }
        self.newest = self.newest.max(number);
        let file = ScannedFile {
            kind: remains.header.map(|header| header.kind),
            first: remains.header.map(|header| header.first),
            has_batch: remains.batches.iter().any(|batch| batch.frame.records > 0),
            damage,
        };
        self.files.insert(number, file);
        Ok(())
    }

    /// Returns what is wrong with an attachment whose content is needed.
    pub fn attachment_segment_damage(&self, number: u64) -> Option<DamagedPart> {
        match self.files.get(&number) {
            None => Some(DamagedPart::Missing),
            Some(file) if file.damage.is_none() && !file.has_batch => Some(DamagedPart::Truncated),
            Some(file) => file.damage,
        }
    }

    /// Returns the segment numbers of the undamaged [attachments](crate::Attachment), which are segment files that are
    /// read on demand instead of being replayed.
    pub fn intact_attachment_segment_numbers(&self) -> impl Iterator<Item = u64> {
        let numbers = self.files.keys().copied();
        numbers.filter(|number| self.is_intact_attachment(*number))
    }

    fn is_intact_attachment(&self, number: u64) -> bool {
        self.kind(number) == Some(SegmentKind::Attachment)
            && self.attachment_segment_damage(number).is_none()
    }

    fn kind(&self, number: u64) -> Option<SegmentKind> {
        self.files.get(&number)?.kind
    }

    /// Passes all valid records and the gaps between them to `visit`, and returns the damaged files. A file without a
    /// header counts as one with records, unless it is one of `attachments`.
    ///
    /// # Errors
    /// The disk or `visit` has failed.
    pub fn replay(
        &self,
        attachments: &BTreeSet<u64>,
        visit: &mut dyn FnMut(Salvaged<'_>) -> io::Result<()>,
    ) -> io::Result<BTreeMap<u64, DamagedPart>> {
        let mut damaged = BTreeMap::new();
        for (&number, file) in &self.files {
            let is_dropped = number < self.oldest && file.kind == Some(SegmentKind::Records);
            if let Some(damage) = file.damage.filter(|_| !is_dropped) {
                damaged.insert(number, damage);
            }
        }
        let is_end_lost = self.end.state == EndState::Lost;
        // If the last batches are lost, they may have included a marker that dropped segments. Files that are missing
        // before the first segment with records are then not reported.
        let mut may_be_dropped = is_end_lost;
        let mut next_position = None;
        for number in self.oldest..=self.newest {
            let file = self.files.get(&number);
            let first = file.and_then(|file| file.first);
            if next_position.is_some() && first.is_some() && first != next_position {
                damaged.entry(number - 1).or_insert(DamagedPart::Truncated);
                visit(Salvaged::Gap)?;
            }
            let has_records = match self.kind(number) {
                Some(kind) => kind == SegmentKind::Records,
                None => !attachments.contains(&number),
            };
            if file.is_none() && (!may_be_dropped || number == self.newest) {
                damaged.insert(number, DamagedPart::Missing);
            }
            next_position = match file {
                _ if !has_records => None,
                Some(file) => {
                    may_be_dropped = false;
                    self.replay_file(number, file, first.or(next_position), visit)?
                }
                None => {
                    visit(Salvaged::Gap)?;
                    None
                }
            };
        }
        if is_end_lost {
            if damaged.get(&self.newest) != Some(&DamagedPart::Header)
                || !self.newest_segment_reaches_synced_offset()?
            {
                visit(Salvaged::Gap)?;
            }
            damaged.entry(self.newest).or_insert(DamagedPart::Truncated);
        }
        Ok(damaged)
    }

    /// Returns whether the valid batches of the newest segment reach the offset that the end mark file records as
    /// synced. The segment's header may be invalid.
    fn newest_segment_reaches_synced_offset(&self) -> io::Result<bool> {
        let image = SegmentImage::read_for_salvage(self.disk, self.newest)?;
        let end = ValidParts::find_in_segment(self.newest, image.bytes())?.end() as u64;
        Ok(self.end.marked.is_some_and(|marked| marked.offset <= end))
    }

    /// Returns the position of the batch that follows the file, if it is known.
    fn replay_file(
        &self,
        number: u64,
        file: &ScannedFile,
        mut next_position: Option<u64>,
        visit: &mut dyn FnMut(Salvaged<'_>) -> io::Result<()>,
    ) -> io::Result<Option<u64>> {
        let image = SegmentImage::read_for_salvage(self.disk, number)?;
        let remains = ValidParts::find_in_segment(number, image.bytes())?;
        if file.damage.is_some() && remains.may_be_attachment() {
            visit(Salvaged::Gap)?;
            return Ok(None);
        }
        for batch in &remains.batches {
            let is_marker = batch.frame.records == 0;
            let follows = match next_position {
                Some(next) => next == batch.frame.position + u64::from(is_marker),
                None => batch.offset as u64 == HEADER_BYTES,
            };
            if !follows {
                visit(Salvaged::Gap)?;
            }
            for record in batch.records() {
                visit(Salvaged::Record(record))?;
            }
            next_position = Some(batch.frame.position + 1);
        }
        if file.damage.is_some() && remains.trailing_bytes() > 0 {
            visit(Salvaged::Gap)?;
        }
        Ok(next_position)
    }

    /// Starts writing a new log that replaces this damaged one. The intact [attachments](crate::Attachment) (segment
    /// files that are read on demand) stay on the disk. `precedence` says whether the cluster should prefer the new log
    /// to the copies on other nodes.
    pub fn replacement_log(
        &self,
        precedence: RepairedLogRank,
        segment_bytes: u64,
    ) -> ReplacementLog<'a> {
        let position = match precedence {
            RepairedLogRank::OverOtherCopies => self.position + MAX_LOST_BATCHES,
            RepairedLogRank::BelowOtherCopies => 0,
        };
        let numbers = self.files.keys().copied();
        let replaced = numbers.filter(|number| !self.is_intact_attachment(*number));
        let replaced = replaced.map(file_name).collect();
        let old = self.oldest..=self.newest;
        ReplacementLog::new(
            self.disk,
            old,
            replaced,
            position,
            precedence,
            segment_bytes,
        )
    }
}
