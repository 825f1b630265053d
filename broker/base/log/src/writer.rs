//! Writes batches to segments.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::batch::Batch;
use crate::disk::{Disk, SyncPoint, is_out_of_space, rewrite};
use crate::end_mark::{END_MARK, EndMarkWriter};
use crate::error::{CommitError, OpenError};
use crate::format::{Frame, HEADER_BYTES, SegmentHeader, SegmentKind, file_name, tag};
use crate::newest::{NewestSegment, SharedFile};
use crate::options::{Durability, Options};
use crate::recovery::{Recovered, Tail};
use crate::replicator::{LogOffset, Replicator};
use crate::segments::Segments;
use crate::stats::Counters;

/// Space is preallocated in steps of this size. A full disk is then detected before a write instead of during a sync,
/// and most syncs don't have to update the file's metadata.
const RESERVE_BYTES: u64 = 1 << 20;

/// Preallocated space reserved for the marker of [`Writer::drop_before`], so that segments can be dropped on a full
/// disk.
const MARKER_RESERVE_BYTES: u64 = 4096;

/// Number of unsynced bytes from which syncs are no longer deferred. Syncing more would delay the next acknowledgement.
const MAX_DEFERRED_BYTES: u64 = 256 << 10;

/// Reason for the failure of a write to the log.
pub(crate) enum WriteError {
    /// The disk is full, or the data is not replicated yet. The write can be repeated.
    Temporary(CommitError),
    /// The disk failed.
    Failed(CommitError),
}

impl From<WriteError> for OpenError {
    fn from(error: WriteError) -> Self {
        let (WriteError::Temporary(error) | WriteError::Failed(error)) = error;
        OpenError::Disk {
            operation: error.operation,
            error: io::Error::new(error.error.kind(), error.error),
        }
    }
}

/// Writes batches and markers to the end of a log.
pub(crate) struct Writer {
    disk: Arc<dyn Disk>,
    counters: Arc<Counters>,
    pub segments: Arc<Segments>,
    options: Options,
    current: CurrentSegment,
    pub newest: Arc<NewestSegment>,
    end_mark: EndMarkWriter,
    /// Position of the last written batch.
    position: u64,
    /// Number of the log's oldest segment, according to the last marker.
    oldest: u64,
    /// Number of records that were written since the last commit.
    uncommitted_records: u32,
    /// Copies the log to another machine, if replication is configured.
    pub replicator: Option<Arc<dyn Replicator>>,
}

/// The segment that is being written.
struct CurrentSegment {
    file: SharedFile,
    header: SegmentHeader,
    /// Offset at which the next batch is written.
    end: u64,
    /// Length of the segment that is known to be synced.
    synced: u64,
    /// Length of the segment for which disk space is allocated.
    reserved: u64,
}

impl Writer {
    /// Creates a writer that continues at the end of the recovered log. Creates the first segment if the log is empty.
    pub fn resume(
        disk: Arc<dyn Disk>,
        options: &Options,
        recovered: Recovered,
        counters: Arc<Counters>,
    ) -> Result<Self, WriteError> {
        let (position, oldest) = recovered
            .tail
            .as_ref()
            .map_or((0, 1), |tail| (tail.position, tail.oldest));
        let segments = Arc::new(Segments::new(recovered.segments, oldest));
        let current = match recovered.tail {
            Some(tail) => sync_recovered(&*disk, tail, &counters)?,
            None => {
                let tag = tag(options.seed, 1);
                let header = SegmentHeader {
                    kind: SegmentKind::Records,
                    ends_on_reopen: false,
                    segment: 1,
                    first: 1,
                    oldest: 1,
                    tag,
                };
                create(&*disk, header, None, &counters, &segments)?
            }
        };
        // Dropped segments are removed only now, because the marker that they were dropped must be durable first.
        for name in &recovered.found.leftovers {
            disk.remove(name)
                .map_err(|error| write_error("removing", name, error))?;
        }
        let newest = NewestSegment::new(disk.clone(), current.header.segment, current.file.clone());
        Ok(Writer {
            newest: Arc::new(newest),
            end_mark: EndMarkWriter::new(disk.clone()),
            disk,
            counters,
            segments,
            options: options.clone(),
            current,
            position,
            oldest,
            uncommitted_records: 0,
            replicator: None,
        })
    }

    /// Returns whether the header of the current segment has the flag that forbids appending records after the log is
    /// reopened. The flag guarantees that copies of the segment can't diverge.
    pub fn ends_on_reopen(&self) -> bool {
        self.current.header.ends_on_reopen
    }

    /// Position of the last written batch.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns the number and length of the current segment.
    pub fn end(&self) -> (u64, u64) {
        (self.current.header.segment, self.current.end)
    }

    /// Returns the kind of the current segment.
    pub fn kind(&self) -> SegmentKind {
        self.current.header.kind
    }

    /// Writes a batch to the end of the log.
    ///
    /// If the disk is full, the same batch can be written again later.
    pub fn write(&mut self, batch: &mut Batch) -> Result<(), WriteError> {
        debug_assert_eq!(
            batch.first_position(),
            self.position + 1,
            "batches are not written in the order of their positions"
        );
        let ends_segment = batch.segment != self.current.header.segment;
        // The check costs system calls, so deferred batches share that of the first one in their commit.
        if ends_segment || !batch.can_wait || self.uncommitted_records == 0 {
            self.restore_if_deleted()?;
        }
        if ends_segment {
            self.switch_segment(batch)?;
        }
        batch.fill_headers(self.current.header.tag, self.current.synced, self.oldest);
        let is_deferred = batch.can_wait && self.may_defer_sync();
        self.write_frame(&batch.bytes, MARKER_RESERVE_BYTES, is_deferred)?;
        self.position = batch.position;
        self.uncommitted_records += batch.records;
        Ok(())
    }

    /// Returns whether the sync of a written batch may be postponed. There is only a sync to postpone with
    /// `Durability::Fsync`, and the unsynced data must stay below `MAX_DEFERRED_BYTES`.
    pub fn may_defer_sync(&self) -> bool {
        self.options.durability == Durability::Fsync
            && self.current.end - self.current.synced < MAX_DEFERRED_BYTES
    }

    /// Syncs the segment after a batch was written, if the configured durability requires it.
    pub fn sync(&mut self) -> Result<(), WriteError> {
        if let Some(replicator) = &self.replicator {
            replicator.request_sync(self.offset_at_end());
        }
        if self.options.durability == Durability::Fsync {
            self.current.sync(SyncPoint::Batch, &self.counters)?;
        }
        self.update_end_mark()
    }

    fn update_end_mark(&mut self) -> Result<(), WriteError> {
        let is_durable = self.current.synced == self.current.end;
        let updated = self.end_mark.update(self.offset_at_end(), is_durable);
        updated.map_err(|error| write_error("writing the file", END_MARK, error))
    }

    /// Makes the end mark durable.
    pub fn sync_end_mark(&self) -> Result<(), CommitError> {
        let synced = self.end_mark.sync();
        synced.map_err(|error| CommitError::new(format!("syncing the file {END_MARK}"), error))
    }

    /// Returns the number of records of the commit that was just synced, and starts counting for the next one.
    pub fn take_synced_records(&mut self) -> u32 {
        debug_assert!(
            self.options.durability == Durability::Os || self.current.synced == self.current.end,
            "a batch can be committed before it is synced"
        );
        std::mem::take(&mut self.uncommitted_records)
    }

    /// Waits until everything that was written is replicated. If it returns `false`, the call has to be repeated.
    pub fn wait_replicated(&self) -> bool {
        let Some(replicator) = &self.replicator else {
            return true;
        };
        replicator.request_sync(self.offset_at_end());
        replicator.wait_replicated(self.offset_at_end())
    }

    /// Writes and syncs a marker that segments before `oldest` are dropped. If the marker is not replicated yet, the
    /// call has to be repeated, and doesn't write the marker again.
    pub fn drop_before(&mut self, oldest: u64) -> Result<(), WriteError> {
        if oldest > self.oldest {
            self.restore_if_deleted()?;
            let marker = Frame::new(&[], 0, self.position, self.current.synced, oldest);
            self.write_frame(&marker.encode(self.current.header.tag), 0, false)?;
            self.oldest = oldest;
            self.current.sync(SyncPoint::Dropping, &self.counters)?;
            self.update_end_mark()?;
        }
        if !self.wait_replicated() {
            let (what, error) = (
                "waiting for the replica of the log",
                io::ErrorKind::WouldBlock,
            );
            return Err(WriteError::Temporary(CommitError::new(what, error.into())));
        }
        Ok(())
    }

    fn restore_if_deleted(&self) -> Result<(), WriteError> {
        let restored = self.newest.restore_if_deleted();
        restored
            .map_err(|error| write_error("restoring the deleted file", &self.current.name(), error))
    }

    /// Writes a batch or a marker to the end of the segment. Keeps `leave` bytes of allocated space after it.
    fn write_frame(
        &mut self,
        frame: &[u8],
        leave: u64,
        is_deferred: bool,
    ) -> Result<(), WriteError> {
        let current = &mut self.current;
        let name = current.name();
        let bytes = frame.len() as u64;
        let room = current.end + bytes + leave;
        if room > current.reserved {
            let segment = room.max(self.options.segment_bytes + MARKER_RESERVE_BYTES);
            let reserve = room.next_multiple_of(RESERVE_BYTES).min(segment);
            current
                .file
                .lock()
                .reserve(reserve)
                .map_err(|error| write_error("allocating space for", &name, error))?;
            current.reserved = reserve;
        }
        let written = if is_deferred {
            current.file.lock().write_deferred(current.end, frame)
        } else {
            current.file.lock().write_at(current.end, frame)
        };
        written.map_err(|error| write_error("writing", &name, error))?;
        current.end += bytes;
        self.segments
            .add_bytes(current.header.segment, current.header.kind, bytes);
        debug_assert_eq!(
            self.segments.length(current.header.segment),
            Some(current.end),
            "the length of a segment differs from its file"
        );
        self.counters.wrote(bytes);
        if let Some(replicator) = &self.replicator {
            if !is_deferred {
                // The sync is requested first, so that the request is sent to the replica together with the data.
                replicator.request_sync(self.offset_at_end());
            }
            replicator.appended(self.offset_at_end());
        }
        Ok(())
    }

    pub fn offset_at_end(&self) -> LogOffset {
        let (segment, offset) = self.end();
        LogOffset { segment, offset }
    }

    /// Syncs the current segment unless it is already synced, then creates a new one in which writing continues.
    fn switch_segment(&mut self, batch: &Batch) -> Result<(), WriteError> {
        let Batch { segment, kind, .. } = *batch;
        debug_assert_eq!(
            segment,
            self.current.header.segment + 1,
            "segments are not numbered without gaps"
        );
        if self.current.synced < self.current.end {
            self.current.sync(SyncPoint::Finished, &self.counters)?;
        }
        let header = SegmentHeader {
            kind,
            ends_on_reopen: kind == SegmentKind::Records && batch.ends_on_reopen,
            segment,
            first: self.position + 1,
            oldest: self.oldest,
            tag: tag(self.options.seed, segment),
        };
        // The full size is only allocated if the segment will probably fill up. Segments stay short while backlogs grow
        // or drain.
        let will_fill = kind == SegmentKind::Records
            && self.kind() == SegmentKind::Records
            && self.current.end > self.options.segment_bytes / 2;
        let final_bytes = (batch.can_wait && will_fill)
            .then_some(self.options.segment_bytes + MARKER_RESERVE_BYTES);
        let next = create(
            &*self.disk,
            header,
            final_bytes,
            &self.counters,
            &self.segments,
        )?;
        self.newest.set(segment, next.file.clone());
        // The old segment is truncated only now. Until the new one exists, markers of dropped segments are written to
        // the old one, which needs allocated space for them.
        std::mem::replace(&mut self.current, next).truncate_to_end()
    }
}

impl CurrentSegment {
    fn name(&self) -> String {
        file_name(self.header.segment)
    }

    fn sync(&mut self, point: SyncPoint, counters: &Counters) -> Result<(), WriteError> {
        self.file
            .lock()
            .sync(point)
            .map_err(|error| sync_failed(&self.name(), error))?;
        self.synced = self.end;
        counters.synced();
        Ok(())
    }

    /// Truncates the file to its valid length, which removes preallocated space or a torn write.
    fn truncate_to_end(&mut self) -> Result<(), WriteError> {
        self.reserved = 0;
        self.file
            .lock()
            .set_len(self.end)
            .map_err(|error| write_error("cutting", &self.name(), error))
    }
}

/// Makes the last segment of a recovered log durable. Data that may be unsynced is written again, because it may only
/// be in the page cache if the last process ended after a failed sync.
fn sync_recovered(
    disk: &dyn Disk,
    tail: Tail,
    counters: &Counters,
) -> Result<CurrentSegment, WriteError> {
    let mut current = CurrentSegment {
        file: Arc::new(Mutex::new(tail.file)),
        header: tail.header,
        end: tail.end,
        synced: 0,
        reserved: 0,
    };
    rewrite(&**current.file.lock(), tail.synced, tail.end)
        .map_err(|error| write_error("writing", &current.name(), error))?;
    current.truncate_to_end()?;
    current.sync(SyncPoint::Recovered, counters)?;
    sync_directory_entries(disk, SyncPoint::RecoveredNames, counters)?;
    Ok(current)
}

/// Creates a segment file with a synced header.
fn create(
    disk: &dyn Disk,
    header: SegmentHeader,
    final_bytes: Option<u64>,
    counters: &Counters,
    segments: &Segments,
) -> Result<CurrentSegment, WriteError> {
    let name = file_name(header.segment);
    let creating = |error| write_error("creating", &name, error);
    let file = match disk.create(&name) {
        // The file is left from an earlier attempt to create the segment, which failed on a full disk or was
        // interrupted by a crash.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            disk.open(&name).map_err(creating)?
        }
        result => result.map_err(creating)?,
    };
    if let Some(bytes) = final_bytes {
        file.preallocate_final_file_size(bytes);
    }
    file.write_at(0, &header.encode()).map_err(creating)?;
    let mut current = CurrentSegment {
        file: Arc::new(Mutex::new(file)),
        header,
        end: HEADER_BYTES,
        synced: 0,
        reserved: 0,
    };
    current.sync(SyncPoint::Header, counters)?;
    sync_directory_entries(disk, SyncPoint::Created, counters)?;
    segments.add_bytes(header.segment, header.kind, HEADER_BYTES);
    counters.wrote(HEADER_BYTES);
    Ok(current)
}

fn sync_directory_entries(
    disk: &dyn Disk,
    point: SyncPoint,
    counters: &Counters,
) -> Result<(), WriteError> {
    disk.sync_names(point)
        .map_err(|error| sync_failed("the directory", error))?;
    counters.synced();
    Ok(())
}

fn write_error(operation: &str, name: &str, error: io::Error) -> WriteError {
    let full = is_out_of_space(&error);
    let error = CommitError::new(format!("{operation} {name}"), error);
    if full {
        WriteError::Temporary(error)
    } else {
        WriteError::Failed(error)
    }
}

/// Returns the error for a failed sync. The content of the disk is uncertain then, so the sync is never repeated, not
/// even if the disk was full.
fn sync_failed(name: &str, error: io::Error) -> WriteError {
    WriteError::Failed(CommitError::new(format!("syncing {name}"), error))
}
