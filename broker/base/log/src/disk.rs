//! Interface between the log and its storage, such as a directory.

use std::collections::BTreeSet;
use std::io;

pub use dunlin_os::file::is_unreadable;

/// A flat directory of files.
///
/// Data is durable only after a sync: [`DiskFile::sync`] persists the content and length of a file,
/// [`Disk::sync_names`] persists created and removed names. Errors of kind [`io::ErrorKind::StorageFull`] and
/// [`io::ErrorKind::QuotaExceeded`] mean that the disk is full. All other errors count as disk failures.
pub trait Disk: Send + Sync + 'static {
    /// Returns the names of all files, in any order. The log ignores all files except those named like its segments.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Creates an empty file for reading and writing. Fails with [`io::ErrorKind::AlreadyExists`] if the file exists.
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Opens a file for reading and writing. Fails with [`io::ErrorKind::NotFound`] if the file doesn't exist.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Like [`Disk::open`], but needs no permission to write.
    fn open_to_read(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.open(name)
    }

    /// Renames a file, and atomically replaces any file with the new name. Only a
    /// [`ProtectedFile`](crate::ProtectedFile) needs this, so a disk that only holds a log can do without.
    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes the creation, renaming and removal of files durable.
    fn sync_names(&self, point: SyncPoint) -> io::Result<()>;

    /// Returns the free disk space in bytes.
    fn free_bytes(&self) -> io::Result<u64>;

    /// Returns the size of the disk reserve: placeholder files that are deleted to make room when a write finds the
    /// disk full. [`Disk::free_bytes`] doesn't include this space. See [`fill_reserve`](crate::fill_reserve).
    fn disk_reserve_bytes(&self) -> u64 {
        0
    }

    /// Returns a number that changes whenever unsynced data may have been lost, or 0 if that is unknown.
    fn boot_id(&self) -> u64 {
        0
    }
}

/// Returns whether a file exists, even if it cannot be opened.
pub(crate) fn exists(disk: &dyn Disk, name: &str) -> bool {
    !disk
        .open_to_read(name)
        .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// An open file.
pub trait DiskFile: Send + Sync {
    /// Returns the length of the file in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Reads up to `into.len()` bytes at `offset`. Returns 0 only at the end of the file.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize>;

    /// Writes all of `bytes` at `offset`. After an error, any part of them may have been written.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Like [`DiskFile::write_at`], for data that will probably not be synced soon.
    fn write_deferred(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_at(offset, bytes)
    }

    /// Truncates or extends the file, and releases space that [`DiskFile::reserve`] allocated beyond the new length.
    fn set_len(&self, bytes: u64) -> io::Result<()>;

    /// Allocates space for the first `bytes` of the file, so that writing them cannot fail on a full disk, if the file
    /// system supports this. May extend the file with zeros.
    fn reserve(&self, bytes: u64) -> io::Result<()>;

    /// Persists the content and length of the file.
    fn sync(&self, point: SyncPoint) -> io::Result<()>;

    /// Returns a number that stays the same when the file is renamed, but differs for a copy of it.
    fn identity(&self) -> u64 {
        0
    }

    /// Returns whether the name under which the file was opened is known to no longer refer to it.
    ///
    /// # Errors
    /// The file is gone together with its directory, so it cannot be restored.
    fn is_deleted(&self) -> io::Result<bool> {
        Ok(false)
    }

    /// Hints that a new file will grow to `bytes` through [`DiskFile::write_deferred`], so that the file system can
    /// allocate its blocks in one piece. Doesn't change the length of the file.
    fn preallocate_final_file_size(&self, _bytes: u64) {}

    /// Drops the cached content of the file, so that the next reads reach the device.
    fn evict(&self) {}

    /// Like [`DiskFile::evict`], but only for the bytes before `offset`. Unsynced data after that offset is not written
    /// to the device.
    fn evict_before(&self, _offset: u64) {}
}

/// Every place in which the log syncs data or file names to the disk. `tests/log/crashes.rs` shows that none of them
/// can be skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SyncPoint {
    /// Sync of a written batch, before its records count as committed ([`Durability::Fsync`](crate::Durability)).
    Batch,
    /// Sync of a completed segment, before the next one is created. Only needed with
    /// [`Durability::Os`](crate::Durability), or if the sync of the last batch was deferred.
    Finished,
    /// Sync of a new segment's header, before a batch is written to the segment.
    Header,
    /// Sync of a new segment's file name, before a batch in the segment counts as committed.
    Created,
    /// Sync of the frame that declares older segments obsolete. It must be durable before their files are removed.
    Dropping,
    /// Sync of the last segment when the log is opened, because it may only be in the page cache. Also persists the
    /// removal of a torn write.
    Recovered,
    /// Sync of the file names found when the log is opened, because they may only be in the page cache.
    RecoveredNames,
    /// Sync of the end mark. No record depends on this sync, but without it, damage could go unnoticed after a power
    /// failure.
    EndMark,
    /// Sync of the [`KeptHeaders`](crate::KeptHeaders), before their segments are dropped. The durability of records
    /// doesn't depend on this sync.
    KeptHeaders,
}

impl SyncPoint {
    /// The sync points that the durability of records depends on: all except `EndMark` and `KeptHeaders`.
    pub const ALL: [SyncPoint; 7] = [
        SyncPoint::Batch,
        SyncPoint::Finished,
        SyncPoint::Header,
        SyncPoint::Created,
        SyncPoint::Dropping,
        SyncPoint::Recovered,
        SyncPoint::RecoveredNames,
    ];
}

/// Buffer size for rewriting a file.
const REWRITE_BUFFER_BYTES: u64 = 1 << 20;

/// Fills `into` with the bytes from `offset`. Fails with [`io::ErrorKind::UnexpectedEof`] if the file is too short.
pub fn read_exact_at(file: &dyn DiskFile, mut offset: u64, mut into: &mut [u8]) -> io::Result<()> {
    while !into.is_empty() {
        match file.read_at(offset, into) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => {
                into = &mut into[read..];
                offset += read as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Size of the smallest unit in which a disk becomes unreadable.
pub(crate) const SECTOR_BYTES: u64 = 512;
/// Size of the units that a file system can overwrite without reading them.
pub(crate) const BLOCK_BYTES: u64 = 4096;

/// Fills `into` with the bytes from `offset`, as far as the file has them. Unreadable sectors become zeros, and their
/// offsets are returned.
///
/// # Errors
/// The disk failed in another way.
pub fn read_zeroing_unreadable_sectors(
    file: &dyn DiskFile,
    offset: u64,
    into: &mut [u8],
) -> io::Result<BTreeSet<u64>> {
    let try_read = |offset, into: &mut [u8]| match read_exact_at(file, offset, into) {
        Err(error) if is_unreadable(&error) => Ok(false),
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
        _ => Ok(true),
    };
    let mut unreadable = BTreeSet::new();
    if !try_read(offset, into)? {
        // Each sector is read separately, because a repair overwrites whole blocks, and the readable sectors next to a
        // bad one may be the only copy of their data.
        let mut done = 0;
        while done < into.len() {
            let at = offset + done as u64;
            let rest_of_sector = (SECTOR_BYTES - at % SECTOR_BYTES) as usize;
            let end = into.len().min(done + rest_of_sector);
            if !try_read(at, &mut into[done..end])? {
                into[done..end].fill(0);
                unreadable.insert(at - at % SECTOR_BYTES);
            }
            done = end;
        }
    }
    Ok(unreadable)
}

pub(crate) fn open_or_create(disk: &dyn Disk, name: &str) -> io::Result<Box<dyn DiskFile>> {
    match disk.open(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create(name),
        file => file,
    }
}

/// Writes a range of a file again with its current content. After a failed sync, the kernel may consider unwritten
/// pages clean, so only new writes are certain to reach the disk.
pub(crate) fn rewrite(file: &dyn DiskFile, from: u64, to: u64) -> io::Result<()> {
    let mut at = from;
    let mut piece = vec![0; to.saturating_sub(from).min(REWRITE_BUFFER_BYTES) as usize];
    while at < to {
        piece.truncate((to - at).min(REWRITE_BUFFER_BYTES) as usize);
        read_exact_at(file, at, &mut piece)?;
        file.write_at(at, &piece)?;
        at += piece.len() as u64;
    }
    Ok(())
}

/// Treats the removal or renaming of a missing file as a success.
///
/// # Errors
/// `result` has another error.
pub fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Ignores the error of a write that the log can do without on a full disk.
pub(crate) fn ignore_disk_full(written: io::Result<()>) -> io::Result<()> {
    match written {
        Err(error) if is_out_of_space(&error) => Ok(()),
        written => written,
    }
}

/// Turns the error for a missing or unreadable file into the default value. For files that the log can do without.
pub(crate) fn default_if_lost<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound || is_unreadable(&error) => {
            Ok(T::default())
        }
        result => result,
    }
}

/// Whether an error means that the disk is full.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}
