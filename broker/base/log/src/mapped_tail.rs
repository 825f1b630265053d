//! Appends a trickle of unsynced data to a file on ext4 without keeping the file system's journal busy.
//!
//! Each `write` changes the file's modification time, for which ext4 writes 12 KiB to its journal every five seconds.
//! In a memory mapping, only the first change of a page since its last writeback changes that time. Such a write
//! therefore also prepares (makes writable) the pages that will be needed until the next writeback. It prepares no more
//! than that, because Linux also writes prepared pages that stay unused. The data is in the page cache either way: it
//! survives the process, readers see it, and a sync makes it durable.
#![allow(unsafe_code, reason = "memory mappings have no safe interface")]

use std::ffi::c_void;
use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Write};
use std::mem::MaybeUninit;
use std::time::{Duration, Instant, SystemTime};
use std::{ptr, slice};

use rustix::fs::{FallocateFlags, FsWord, fadvise, fallocate, fstatfs, fstatvfs};
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap, munmap};
use rustix::param::page_size;

const EXT4_MAGIC: FsWord = 0xef53;
/// Size of a mapping. It has room for all writes between two syncs.
const MAPPING_BYTES: u64 = 256 << 10;
/// Longest time for which a changed page stays unwritten with the default settings of Linux.
const WRITEBACK_INTERVAL: Duration = Duration::from_secs(35);
/// Maximum size of the pages that are made writable in advance. The next sync has to write all of them.
const MAX_PREFAULTED_BYTES: usize = 64 << 10;
/// Number of writes since the last sync after which the file is written through a memory mapping. With fewer writes,
/// the mapping wouldn't pay off: it dirties pages in advance, and the next sync writes them even if they are unused.
const MIN_WRITES: u32 = 16;
/// Largest write through the memory mapping. The data is copied into the mapping through a pipe, so that disk errors
/// don't raise `SIGBUS`, and every pipe can buffer this many bytes.
const MAX_WRITE_BYTES: usize = 4096;
/// Largest unit of the page cache (folio) on common machines.
const FOLIO_BYTES: u64 = 2 << 20;
/// A file is only allocated in advance if its size is at most the free disk space divided by this number.
const FREE_SPACE_DIVISOR: u64 = 32;

/// The end of a file that gets many small writes between two syncs.
#[derive(Default)]
pub(crate) struct MappedTail {
    writes: u32,
    /// Time and offset of the first write since the last sync.
    first_write: Option<(Instant, u64)>,
    mapping: Option<Mapping>,
}

impl MappedTail {
    /// Writes into the allocated part of a file. Returns `false` if the caller has to write all bytes in the ordinary
    /// way, which also reports any error of the disk.
    pub fn write(&mut self, file: &File, offset: u64, bytes: &[u8]) -> bool {
        self.writes = self.writes.saturating_add(1);
        let now = Instant::now();
        let (since, first_offset) = *self.first_write.get_or_insert((now, offset));
        if self.writes <= MIN_WRITES || bytes.len() > MAX_WRITE_BYTES {
            return false;
        }
        let current = self
            .mapping
            .take()
            .filter(|mapping| mapping.contains(offset, bytes));
        let mapping = match current {
            Some(mapping) => Ok(mapping),
            None if is_ext4(file) => Mapping::new(file, offset),
            None => return false,
        };
        let expected = estimate_bytes_until_writeback(offset.abs_diff(first_offset), now - since);
        self.mapping = mapping
            .and_then(|mapping| mapping.write(offset, bytes))
            .and_then(|mapping| mapping.prepare(file, offset, bytes.len() + expected))
            .ok();
        self.mapping.is_some()
    }

    /// Returns to ordinary writes. Call this after a sync, and before the file is truncated.
    pub fn reset(&mut self, file: &File) {
        self.writes = 0;
        self.first_write = None;
        if let Some(start) = self.mapping.take().map(|mapping| mapping.start) {
            // Readers may have left large folios in the page cache, and a write through a mapping dirties a whole
            // folio. If dropping them fails, the only cost is extra disk writes.
            let _ = fadvise(
                file,
                start - start % FOLIO_BYTES,
                None,
                rustix::fs::Advice::DontNeed,
            );
        }
    }
}

/// Allocates an empty file on ext4 without changing its length. A file that grows in steps has more extents than fit
/// into its inode, which adds up to five blocks to each writeback.
pub(crate) fn allocate_in_one_piece(file: &File, bytes: u64) {
    let free_bytes =
        fstatvfs(file).map_or(0, |space| space.f_bavail.saturating_mul(space.f_frsize));
    if is_ext4(file) && bytes <= free_bytes / FREE_SPACE_DIVISOR {
        // An error can be ignored, because the writer still allocates space step by step and reports errors then.
        let _ = fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes);
    }
}

fn is_ext4(file: &File) -> bool {
    fstatfs(file).is_ok_and(|found| found.f_type == EXT4_MAGIC)
}

/// Estimates how many bytes will be written until the next writeback, given that `written` bytes took the `elapsed`
/// time.
fn estimate_bytes_until_writeback(written: u64, elapsed: Duration) -> usize {
    let expected = written as f64 * WRITEBACK_INTERVAL.div_duration_f64(elapsed);
    MAX_PREFAULTED_BYTES.min(expected as usize)
}

/// A part of a file in memory. Only the kernel accesses it, so a failing disk causes errors instead of `SIGBUS`.
struct Mapping {
    address: *mut c_void,
    /// Offset in the file.
    start: u64,
    length: usize,
    /// Empty pipe through which data is copied into the mapping.
    pipe: (PipeReader, PipeWriter),
    /// Modification time of the file after mapped pages were last made writable in advance.
    prepared_at: Option<SystemTime>,
}

// SAFETY: The mapping belongs to this value, and is valid in all threads.
unsafe impl Send for Mapping {}

impl Mapping {
    /// Maps the file from the page that contains `offset`, at most to its end.
    fn new(file: &File, offset: u64) -> io::Result<Self> {
        let start = offset - offset % page_size() as u64;
        let available = file.metadata()?.len().saturating_sub(start);
        let length = available.min(MAPPING_BYTES) as usize;
        let pipe = io::pipe()?;
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: The kernel chooses an unused address.
        let address = unsafe {
            mmap(
                ptr::null_mut(),
                length,
                access,
                MapFlags::SHARED,
                file,
                start,
            )?
        };
        let mapping = Mapping {
            address,
            start,
            length,
            pipe,
            prepared_at: None,
        };
        // SAFETY: The range is mapped, and this advice only turns off reading ahead.
        unsafe { madvise(address, length, Advice::Random)? };
        // Readers such as the scrub leave large folios in the page cache, and a write through a mapping would dirty a
        // whole folio. So this drops the cached data, and the `madvise` call that follows loads it again as single
        // pages. Readers then find those pages cached, and load no new large folios.
        fadvise(
            file,
            start + page_size() as u64,
            None,
            rustix::fs::Advice::DontNeed,
        )?;
        // SAFETY: The range is mapped, and this advice changes no content.
        unsafe { madvise(address, length, Advice::LinuxPopulateRead)? };
        Ok(mapping)
    }

    fn contains(&self, offset: u64, bytes: &[u8]) -> bool {
        self.start <= offset && offset + bytes.len() as u64 <= self.start + self.length as u64
    }

    /// Writes at an offset of the file. An error ends the mapping, because data may remain in the pipe.
    fn write(mut self, offset: u64, bytes: &[u8]) -> io::Result<Self> {
        if !self.contains(offset, bytes) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let at = (offset - self.start) as usize;
        self.pipe.1.write_all(bytes)?;
        // SAFETY: The range is mapped, and there is no other reference to it.
        let target: &mut [MaybeUninit<u8>] =
            unsafe { slice::from_raw_parts_mut(self.address.byte_add(at).cast(), bytes.len()) };
        let (_, unwritten) = rustix::io::read(&self.pipe.0, target)?;
        if !unwritten.is_empty() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        Ok(self)
    }

    /// Makes the pages for the next `bytes` bytes from `offset`, the offset of the last write, writable in advance.
    /// Doing so changes the file's modification time, which costs a journal write on ext4. So it is only done if the
    /// last write has changed that time anyway.
    fn prepare(mut self, file: &File, offset: u64, bytes: usize) -> io::Result<Self> {
        if self.prepared_at == Some(file.metadata()?.modified()?) {
            return Ok(self);
        }
        assert!(self.contains(offset, &[]), "the last write was elsewhere");
        let at = (offset - self.start) as usize;
        let page = at - at % page_size();
        let end = self.length.min(at + bytes);
        // SAFETY: The range is mapped, and this advice changes no content.
        unsafe {
            madvise(
                self.address.byte_add(page),
                end - page,
                Advice::LinuxPopulateWrite,
            )?
        };
        self.prepared_at = Some(file.metadata()?.modified()?);
        Ok(self)
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: The range is mapped, and no reference to it remains.
        let unmapped = unsafe { munmap(self.address, self.length) };
        debug_assert!(unmapped.is_ok(), "a whole mapping can always be removed");
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt, MetadataExt};

    use super::*;

    #[test]
    fn mapped_and_ordinary_writes_form_one_file() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(100_001).unwrap();
        let content = Vec::from_iter((0..110_000u32).map(|number| (number % 251) as u8));
        let mut tail = MappedTail::default();
        for (number, bytes) in (0..).zip(content.chunks(300)) {
            if !tail.write(&file, number * 300, bytes) {
                file.write_all_at(bytes, number * 300).unwrap();
            }
            if number == 150 {
                tail.reset(&file);
            }
        }
        let mut read = vec![0; content.len()];
        file.read_exact_at(&mut read, 0).unwrap();
        assert!(read == content);
    }

    #[test]
    fn the_prepared_bytes_follow_the_rate_of_writes() {
        assert_eq!(
            estimate_bytes_until_writeback(7_000, Duration::from_secs(10)),
            24_500
        );
        assert_eq!(
            estimate_bytes_until_writeback(7_000, Duration::from_secs(70)),
            3_500
        );
        assert_eq!(
            estimate_bytes_until_writeback(7_000, Duration::ZERO),
            MAX_PREFAULTED_BYTES
        );
    }

    #[test]
    fn pages_are_prepared_once_for_each_change_of_the_modification_time() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(MAPPING_BYTES).unwrap();
        let mapping = Mapping::new(&file, 0).unwrap();
        let mapping = mapping.prepare(&file, 0, 4096).unwrap();
        // From now on, each attempt to prepare pages fails.
        file.set_len(0).unwrap();
        file.set_modified(mapping.prepared_at.unwrap()).unwrap();
        let mapping = mapping.prepare(&file, 0, 4096).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert!(mapping.prepare(&file, 0, 4096).is_err());
    }

    #[test]
    fn a_file_that_is_allocated_in_one_piece_stays_empty() {
        let file = tempfile::tempfile().unwrap();
        allocate_in_one_piece(&file, 1 << 20);
        let metadata = file.metadata().unwrap();
        assert_eq!(metadata.len(), 0);
        assert_eq!(metadata.blocks() * 512 >= 1 << 20, is_ext4(&file));
    }

    #[test]
    fn a_truncated_file_causes_an_error_instead_of_a_signal() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(1 << 20).unwrap();
        let mapping = Mapping::new(&file, 5000).unwrap();
        let mapping = mapping.write(5000, b"data").unwrap();
        let mut read = [0; 4];
        file.read_exact_at(&mut read, 5000).unwrap();
        assert_eq!(&read, b"data");
        file.set_len(0).unwrap();
        assert!(mapping.write(5004, b"more").is_err());
    }
}
