//! Buffered reading of a file.

use std::io;

use crate::disk::{DiskFile, read_exact_at};
use crate::error::{OpenError, read_error};

/// Number of bytes to read from the file at once.
const READ_AHEAD_BYTES: u64 = 1 << 20;

/// Buffer that holds a section of a file in memory: 1 MiB, or more if a caller requests more at once.
pub(crate) struct ReadWindow<'a> {
    /// Number of the segment that the file contains, for errors.
    segment: u64,
    file: &'a dyn DiskFile,
    file_bytes: u64,
    start: u64,
    bytes: Vec<u8>,
}

impl<'a> ReadWindow<'a> {
    pub fn new(segment: u64, file: &'a dyn DiskFile) -> Result<Self, OpenError> {
        Ok(ReadWindow {
            segment,
            file,
            file_bytes: file.len().map_err(|error| read_error(segment, error))?,
            start: 0,
            bytes: Vec::new(),
        })
    }

    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Returns at least `wanted` bytes from `offset`, or fewer at the end of the file. Includes all following bytes
    /// that are already in memory.
    pub fn read(&mut self, offset: u64, wanted: u64) -> Result<&[u8], OpenError> {
        let wanted = wanted.min(self.file_bytes.saturating_sub(offset));
        let held = self.start..self.start + self.bytes.len() as u64;
        if offset < held.start || offset + wanted > held.end {
            self.load(offset, wanted)
                .map_err(|error| read_error(self.segment, error))?;
        }
        Ok(&self.bytes[(offset - self.start) as usize..])
    }

    /// Returns exactly `bytes` bytes from `offset`, or `None` if the file is too short.
    pub fn read_exact(&mut self, offset: u64, bytes: u64) -> Result<Option<&[u8]>, OpenError> {
        if bytes > self.file_bytes.saturating_sub(offset) {
            return Ok(None);
        }
        Ok(Some(&self.read(offset, bytes)?[..bytes as usize]))
    }

    fn load(&mut self, offset: u64, wanted: u64) -> io::Result<()> {
        let bytes = wanted.max(READ_AHEAD_BYTES).min(self.file_bytes - offset);
        self.start = offset;
        self.bytes.resize(bytes as usize, 0);
        read_exact_at(self.file, offset, &mut self.bytes)
    }
}

/// Returns the CRC-32 (IEEE) of the first bytes of a file.
pub(crate) fn checksum(file: &dyn DiskFile, bytes: u64) -> io::Result<u32> {
    let mut hasher = crc32fast::Hasher::new();
    let mut piece = vec![0; bytes.min(READ_AHEAD_BYTES) as usize];
    let mut at = 0;
    while at < bytes {
        let length = (bytes - at).min(READ_AHEAD_BYTES) as usize;
        read_exact_at(file, at, &mut piece[..length])?;
        hasher.update(&piece[..length]);
        at += length as u64;
    }
    Ok(hasher.finalize())
}
