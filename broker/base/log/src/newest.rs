//! The open file of the newest segment, which is written again if it loses its name.
//!
//! Writes and syncs of a deleted file succeed, but no replica can fetch its data, and it is gone when the process ends.
//!
//! So each commit first checks the name, and copies the open file back if it is gone. A repair does the same, because
//! commits may be waiting for a replica.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::disk::{Disk, DiskFile, SECTOR_BYTES, SyncPoint, read_zeroing_unreadable_sectors};
use crate::format::file_name;
use crate::image::UNREADABLE_SECTOR_FILLER;

/// Buffer size for copying a file.
const COPY_BUFFER_BYTES: u64 = 1 << 20;

/// A file that the writer locks for each operation, so that another thread can replace it in between.
pub(crate) type SharedFile = Arc<Mutex<Box<dyn DiskFile>>>;

/// The segment that the log writes to. It is reachable without the committer's lock, because a commit may be waiting
/// for a replica that needs this file.
pub(crate) struct NewestSegment {
    disk: Arc<dyn Disk>,
    /// Number and file of the segment. Locked before the file, and during a whole restore.
    current: Mutex<(u64, SharedFile)>,
    restored_count: AtomicU64,
}

impl NewestSegment {
    pub fn new(disk: Arc<dyn Disk>, segment: u64, file: SharedFile) -> Self {
        NewestSegment {
            disk,
            current: Mutex::new((segment, file)),
            restored_count: AtomicU64::new(0),
        }
    }

    /// Records that the log continues in another segment.
    pub fn set(&self, segment: u64, file: SharedFile) {
        *self.current.lock() = (segment, file);
    }

    /// Opens a segment by its name. Waits for a running restore, whose file is still incomplete.
    pub fn open_when_restored(&self, segment: u64) -> io::Result<Box<dyn DiskFile>> {
        let _current = self.current.lock();
        self.disk.open(&file_name(segment))
    }

    pub fn restored_count(&self) -> u64 {
        self.restored_count.load(Ordering::Acquire)
    }

    /// Replaces a deleted file with a durable copy under its name. Can be repeated after an error.
    pub fn restore_if_deleted(&self) -> io::Result<()> {
        let current = self.current.lock();
        let (segment, file) = &*current;
        let mut file = file.lock();
        if !file.is_deleted()? {
            return Ok(());
        }
        let name = file_name(*segment);
        let (copy, is_new) = match self.disk.create(&name) {
            // A repair or an operator has put a file there, which lacks the latest batches.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                (self.disk.open(&name)?, false)
            }
            created => (created?, true),
        };
        if let Err(error) = self.copy_durably(&**file, &*copy) {
            if is_new {
                // An incomplete file would hide the deletion. The first error explains more than this one.
                let _ = self.disk.remove(&name);
            }
            return Err(error);
        }
        *file = copy;
        self.restored_count.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Copies a whole file, including the preallocated space that the writer relies on.
    fn copy_durably(&self, from: &dyn DiskFile, to: &dyn DiskFile) -> io::Result<()> {
        let bytes = from.len()?;
        for offset in (0..bytes).step_by(COPY_BUFFER_BYTES as usize) {
            let mut piece = vec![0; (bytes - offset).min(COPY_BUFFER_BYTES) as usize];
            for sector in read_zeroing_unreadable_sectors(from, offset, &mut piece)? {
                let start = (sector - offset) as usize;
                let end = piece.len().min(start + SECTOR_BYTES as usize);
                piece[start..end].fill(UNREADABLE_SECTOR_FILLER);
            }
            to.write_at(offset, &piece)?;
        }
        to.sync(SyncPoint::Recovered)?;
        self.disk.sync_names(SyncPoint::RecoveredNames)
    }
}
