//! Writes the replica of another node's log.

use std::io;
use std::sync::Arc;

use crate::disk::{Disk, DiskFile, SyncPoint, open_or_create, read_zeroing_unreadable_sectors};
use crate::end::{EndState, LogEnd};
use crate::end_mark::{self, EndMark, EndMarkWriter};
use crate::format::{HEADER_BYTES, file_name};
use crate::image::segment_numbers;
use crate::replicator::LogOffset;
use crate::window::checksum;

/// Replica of a log that another node owns. It can be opened as a [`Log`](crate::Log), as if that log had been
/// interrupted by a crash.
///
/// A segment is synced before the next one is written, as in the log itself. Within a segment, the caller decides when
/// to call [`LogReplica::sync`].
pub struct LogReplica {
    disk: Arc<dyn Disk>,
    /// The segment to which data was written last.
    current: Option<CurrentSegment>,
    end_mark: EndMarkWriter,
}

struct CurrentSegment {
    segment: u64,
    file: Box<dyn DiskFile>,
    written: u64,
    /// Length of the segment that is known to be synced.
    synced: u64,
}

impl CurrentSegment {
    /// Syncs the segment. If that fails, truncates the file to the length that was synced before, because the kernel
    /// may never write the rest to the disk.
    fn sync(&mut self, point: SyncPoint) -> io::Result<()> {
        let synced = self.file.sync(point);
        match synced {
            Ok(()) => self.synced = self.written,
            Err(_) => self.file.set_len(self.synced)?,
        }
        synced
    }
}

impl LogReplica {
    /// Size of the header of a segment. It contains a random number, so two logs with the same header in a segment have
    /// the same history before that segment.
    pub const HEADER_BYTES: u64 = HEADER_BYTES;

    /// Opens the replica stored on `disk`, or starts an empty one.
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        LogReplica {
            end_mark: EndMarkWriter::new(disk.clone()),
            disk,
            current: None,
        }
    }

    /// Returns the number and length of each segment, oldest first, after syncing the newest one.
    ///
    /// # Errors
    /// The disk failed.
    pub fn extents(&self) -> io::Result<Vec<(u64, u64)>> {
        let extents = self.files()?;
        // The newest segment is synced now, because the last process may have stopped before it did so.
        if let Some((newest, _)) = extents.last() {
            let file = self.disk.open(&file_name(*newest))?;
            // If the sync fails, the file is evicted from the page cache. Otherwise, the next comparison of this
            // replica with the original log would see cached data that is not on the disk.
            file.sync(SyncPoint::Recovered)
                .inspect_err(|_| file.evict())?;
            self.disk.sync_names(SyncPoint::RecoveredNames)?;
        }
        Ok(extents)
    }

    /// Returns the number and length of each segment, oldest first. Another thread may remove segments meanwhile.
    ///
    /// # Errors
    /// The disk failed.
    pub fn files(&self) -> io::Result<Vec<(u64, u64)>> {
        let mut extents = Vec::new();
        for number in segment_numbers(&*self.disk)? {
            match self.disk.open(&file_name(number)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                file => extents.push((number, file?.len()?)),
            }
        }
        Ok(extents)
    }

    /// Returns the checksum of the first `bytes` of a segment, see [`checksum_of`](Self::checksum_of).
    ///
    /// # Errors
    /// The disk failed.
    pub fn checksum(&self, segment: u64, bytes: u64) -> io::Result<u64> {
        Self::checksum_of(&*self.disk.open(&file_name(segment))?, bytes)
    }

    /// Returns up to `bytes` of a segment from `offset`. Returns fewer only at the end of its file. Unreadable sectors
    /// are zeros.
    ///
    /// # Errors
    /// The disk failed, or the replica doesn't have the segment.
    pub fn read(&self, segment: u64, offset: u64, bytes: u64) -> io::Result<Vec<u8>> {
        let file = self.disk.open(&file_name(segment))?;
        let mut content = vec![0; file.len()?.saturating_sub(offset).min(bytes) as usize];
        read_zeroing_unreadable_sectors(&*file, offset, &mut content)?;
        Ok(content)
    }

    /// Returns the CRC-32 of the first bytes of a file, to compare a segment with its replica.
    ///
    /// # Errors
    /// The disk failed, or the file is shorter ([`io::ErrorKind::UnexpectedEof`]).
    pub fn checksum_of(file: &dyn DiskFile, bytes: u64) -> io::Result<u64> {
        checksum(file, bytes).map(u64::from)
    }

    /// Writes bytes of the original log to a segment of the replica. The first write to a new segment must start at
    /// offset 0 and contain the header.
    ///
    /// # Errors
    /// The disk failed.
    pub fn write(&mut self, segment: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.current.as_ref().map(|current| current.segment) != Some(segment) {
            self.sync()?;
            self.current = Some(CurrentSegment {
                segment,
                file: open_or_create(&*self.disk, &file_name(segment))?,
                written: offset,
                synced: offset,
            });
        }
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let header = match offset {
            0 => bytes.len().min(HEADER_BYTES as usize),
            _ => 0,
        };
        if header > 0 {
            current.file.write_at(0, &bytes[..header])?;
            current.written = header as u64;
            current.sync(SyncPoint::Header)?;
            self.disk.sync_names(SyncPoint::Created)?;
        }
        let rest = offset + header as u64;
        current.file.write_at(rest, &bytes[header..])?;
        current.written = current.written.max(offset + bytes.len() as u64);
        Ok(())
    }

    /// Syncs all data written to the replica.
    ///
    /// # Errors
    /// The disk failed. Data that was not synced before is removed from the segment, if possible.
    pub fn sync(&mut self) -> io::Result<()> {
        match &mut self.current {
            Some(current) => current.sync(SyncPoint::Batch),
            None => Ok(()),
        }
    }

    /// Records that the replica has all batches up to `end`, and whether they are synced.
    ///
    /// # Errors
    /// The disk failed.
    pub fn mark_end(&mut self, end: LogOffset, is_durable: bool) -> io::Result<()> {
        self.end_mark.update(end, is_durable)
    }

    /// Resets the end mark (the file that records how far the log was synced) before the replica is truncated at `cut`
    /// to remove valid batches that the log's owner doesn't have. If the replica is truncated because it is damaged,
    /// the mark stays. It then points beyond the end of the replica, which shows that data is missing until the owner
    /// has sent it again.
    fn reset_end_mark(&self, cut: LogOffset) -> io::Result<()> {
        if EndMark::read(&*self.disk)?.is_some_and(|mark| cut < mark.end) {
            let end = LogEnd::examine(&*self.disk)?;
            if end.state == EndState::Complete && end.valid.segment == cut.segment {
                end_mark::set(&*self.disk, LogOffset::default())?;
            }
        }
        Ok(())
    }

    /// Truncates a segment of the replica to `bytes`. Removes the segment if `bytes` is 0. Returns the freed bytes.
    ///
    /// # Errors
    /// The disk failed.
    pub fn truncate(&mut self, segment: u64, bytes: u64) -> io::Result<u64> {
        self.current = None;
        self.reset_end_mark(LogOffset {
            segment,
            offset: bytes,
        })?;
        let file = self.disk.open(&file_name(segment))?;
        let freed = file.len()?.saturating_sub(bytes);
        if bytes == 0 {
            drop(file);
            self.disk.remove(&file_name(segment))?;
            self.disk.sync_names(SyncPoint::Created)?;
        } else {
            file.set_len(bytes)?;
            file.sync(SyncPoint::Recovered)?;
        }
        Ok(freed)
    }

    /// Removes a segment that the log has removed, if the replica has it. Returns the freed bytes.
    ///
    /// # Errors
    /// The disk failed.
    pub fn remove(&self, segment: u64) -> io::Result<u64> {
        let name = file_name(segment);
        // A file that is too damaged to be opened is removed all the same.
        let bytes = self.disk.open(&name).and_then(|file| file.len());
        match self.disk.remove(&name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            removed => removed.map(|()| bytes.unwrap_or(0)),
        }
    }

    /// Removes all segments of the replica before `segment`. The replica must already contain the marker of the log
    /// that these segments were dropped, and the marker must be synced. Returns the freed bytes.
    ///
    /// # Errors
    /// The disk failed.
    pub fn drop_before(&self, segment: u64) -> io::Result<u64> {
        let mut dropped = segment_numbers(&*self.disk)?;
        dropped.retain(|number| *number < segment);
        dropped.iter().map(|number| self.remove(*number)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FaultyDisk, Log, MemoryDisk, Options, Urgency};

    fn open(disk: &MemoryDisk) -> (Log, Vec<Vec<u8>>) {
        let options = Options {
            segment_bytes: 4096,
            low_space_bytes: 0,
            ..Options::default()
        };
        let mut records = Vec::new();
        let log = Log::open(
            Arc::new(disk.clone()),
            options,
            &mut |_, record| {
                records.push(record.to_vec());
                Ok(())
            },
            &mut |_| (),
        );
        (log.unwrap(), records)
    }

    /// Copies the data that a replica lacks, as a node does for the node that stores its replica.
    fn copy(log: &Log, copy: &mut LogReplica) -> io::Result<()> {
        let existing = copy.extents()?;
        for (segment, bytes) in log.extents() {
            let known = existing.iter().find(|(number, _)| *number == segment);
            let from = known.map_or(0, |(_, bytes)| *bytes);
            let mut missing = vec![0; (bytes - from) as usize];
            let file = log.open_segment(segment).unwrap();
            assert_eq!(file.read_at(from, &mut missing).unwrap(), missing.len());
            if !missing.is_empty() {
                copy.write(segment, from, &missing)?;
                copy.sync()?;
            }
        }
        copy.drop_before(log.segment_range().0).map(drop)
    }

    #[test]
    fn a_replica_can_be_opened_as_a_log() {
        let (first, second) = (MemoryDisk::default(), MemoryDisk::default());
        let (log, _) = open(&first);
        let mut replica = LogReplica::new(Arc::new(second.clone()));
        for number in 0..40u8 {
            log.append(&[number; 700], Urgency::Now);
            log.commit().unwrap();
            if number == 30 {
                let newest = log.segment_range().1;
                log.drop_before(newest).unwrap();
            }
            copy(&log, &mut replica).unwrap();
        }
        drop(log);
        let (copied, records) = open(&second);
        assert_eq!(records, open(&first).1);
        assert_eq!(records.last(), Some(&vec![39; 700]));
        copied.append(b"more", Urgency::Now);
        copied.commit().unwrap();
        assert_eq!(open(&second).1.last().unwrap(), b"more");
    }

    #[test]
    fn data_of_a_failed_sync_is_copied_again() {
        for sync in 0..24 {
            let disk = FaultyDisk::new(sync);
            disk.fail_sync(sync);
            let disk = Arc::new(disk);
            let (log, _) = open(&MemoryDisk::default());
            let mut failures = 0;
            for number in 0..10u8 {
                log.append(&[number; 700], Urgency::Now);
                log.commit().unwrap();
                // After each failure, copying starts again, as after a lost connection between two nodes.
                while copy(&log, &mut LogReplica::new(disk.clone())).is_err() {
                    failures += 1;
                }
            }
            assert_eq!(failures, 1);
            let (_, records) = open(&disk.after_power_loss());
            assert_eq!(records.len(), 10, "sync {sync} failed");
        }
    }

    #[test]
    fn checksums_detect_differences() {
        let disk = MemoryDisk::default();
        let mut copy = LogReplica::new(Arc::new(disk));
        copy.write(1, 0, &[1; 100]).unwrap();
        copy.write(2, 0, &[1; 100]).unwrap();
        copy.write(2, 70, &[2]).unwrap();
        let same = |bytes| copy.checksum(1, bytes).unwrap() == copy.checksum(2, bytes).unwrap();
        assert!(same(70) && !same(71));
        copy.truncate(2, 70).unwrap();
        assert_eq!(copy.extents().unwrap(), [(1, 100), (2, 70)]);
        copy.truncate(2, 0).unwrap();
        assert_eq!(copy.extents().unwrap(), [(1, 100)]);
    }
}
