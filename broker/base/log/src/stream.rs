//! Sequential reads and writes of a [`DiskFile`].

use std::io::{self, BufReader, Read, Write};
use std::ops::Range;
use std::sync::Arc;

use crate::disk::{DiskFile, SyncPoint, read_zeroing_unreadable_sectors};

pub(crate) const BUFFER_BYTES: usize = 64 << 10;
/// Amount of data after which a [`FileWriter`] syncs. One sync of a large file would look like a stalled disk.
const SYNC_BYTES: u64 = 16 << 20;

/// Buffered reader of a part of a file.
pub type FileReader = BufReader<FileRange>;

/// The unread part of a file.
#[derive(Clone)]
pub struct FileRange {
    file: Arc<dyn DiskFile>,
    range: Range<u64>,
    zeroes_unreadable: bool,
}

impl FileRange {
    pub fn new(file: Arc<dyn DiskFile>, range: Range<u64>) -> Self {
        FileRange {
            file,
            range,
            zeroes_unreadable: false,
        }
    }

    /// Makes unreadable sectors read as zeros instead of failing, for formats that can skip damage.
    pub fn zeroing_unreadable_sectors(mut self) -> Self {
        self.zeroes_unreadable = true;
        self
    }

    pub fn reader(&self) -> FileReader {
        BufReader::with_capacity(self.limit(BUFFER_BYTES), self.clone())
    }

    fn limit(&self, bytes: usize) -> usize {
        let left = self.range.end.saturating_sub(self.range.start);
        left.min(bytes as u64) as usize
    }
}

impl Read for FileRange {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut count = self.limit(into.len());
        if count == 0 {
            return Ok(0);
        }
        let into = &mut into[..count];
        if self.zeroes_unreadable {
            // The file may end before the range does.
            into.fill(0);
            read_zeroing_unreadable_sectors(&*self.file, self.range.start, into)?;
        } else {
            count = self.file.read_at(self.range.start, into)?;
        }
        self.range.start += count as u64;
        Ok(count)
    }
}

/// Writes a file sequentially. Flushing syncs it.
pub(crate) struct FileWriter {
    file: Box<dyn DiskFile>,
    written: u64,
    synced: u64,
}

impl FileWriter {
    pub fn new(file: Box<dyn DiskFile>) -> Self {
        Self::at(file, 0)
    }

    /// Creates a writer that continues a file whose first `offset` bytes are durable.
    pub fn at(file: Box<dyn DiskFile>, offset: u64) -> Self {
        FileWriter {
            file,
            written: offset,
            synced: offset,
        }
    }

    pub fn position(&self) -> u64 {
        self.written
    }
}

impl Write for FileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.written - self.synced >= SYNC_BYTES {
            self.flush()?;
        }
        let count = bytes.len().min(SYNC_BYTES as usize);
        self.file.write_at(self.written, &bytes[..count])?;
        self.written += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.sync(SyncPoint::Header)?;
        self.synced = self.written;
        Ok(())
    }
}
