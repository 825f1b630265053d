//! The file system implementation of [`Disk`]: a directory that only one process uses at a time.

use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, OnceLock};

use dunlin_os::directory::{self, OpenDirectory};
use dunlin_os::file::{self, FileExt, FileId};
use dunlin_os::{lock, machine, private};
use parking_lot::Mutex;

use crate::disk::{Disk, DiskFile, SyncPoint};
use crate::latency::timed;
use crate::mapped_tail::{MappedTail, allocate_in_one_piece};
use crate::reserve::{disk_reserve_bytes, retry_freeing_disk_reserve};

/// Name of the file that is locked while a process uses the directory.
const LOCK: &str = "lock";

/// A directory in the file system, locked until this value is dropped.
pub struct Directory {
    path: PathBuf,
    /// Descriptor of the directory, for syncing file names and measuring free space.
    names: Arc<OpenDirectory>,
    /// The lock file, locked so that no other process uses the directory. The operating system releases the lock when
    /// the process ends, even after a crash.
    _lock: Option<File>,
}

impl Directory {
    /// Opens and locks a directory. Creates it with mode 0700 if it doesn't exist.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, DirectoryError> {
        let path = path.into();
        match Directory::open_locked(&path) {
            Ok((names, lock)) => Ok(Directory {
                path,
                names: Arc::new(names),
                _lock: Some(lock),
            }),
            Err(cause) => Err(DirectoryError { path, cause }),
        }
    }

    /// Opens an existing directory that another process has locked. The caller must only read from it, unless that
    /// process holds the lock on its behalf.
    pub fn open_unlocked(path: impl Into<PathBuf>) -> Result<Self, DirectoryError> {
        let path = path.into();
        match OpenDirectory::open(&path).map_err(Cause::Open) {
            Ok(names) => Ok(Directory {
                path,
                names: Arc::new(names),
                _lock: None,
            }),
            Err(cause) => Err(DirectoryError { path, cause }),
        }
    }

    fn open_locked(path: &Path) -> Result<(OpenDirectory, File), Cause> {
        create_private_directory(path).map_err(Cause::Create)?;
        let names = OpenDirectory::open(path).map_err(Cause::Open)?;
        let lock = retry_freeing_disk_reserve(path, || private::open_or_create(&path.join(LOCK)))
            .map_err(Cause::Open)?;
        match lock::try_lock(&lock) {
            Ok(()) => Ok((names, lock)),
            Err(TryLockError::WouldBlock) => Err(Cause::InUse),
            Err(TryLockError::Error(error)) => Err(Cause::Lock(error)),
        }
    }

    /// Path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn file(
        &self,
        name: &str,
        open: fn(&Path) -> io::Result<File>,
    ) -> io::Result<Box<dyn DiskFile>> {
        let path = self.path.join(name);
        let file = retry_freeing_disk_reserve(&path, || open(&path))?;
        // Each read of a changed file would write its access time to the disk.
        file::skip_access_times(&file);
        Ok(Box::new(OpenFile {
            file,
            id: OnceLock::new(),
            path: path.into(),
            directory: self.names.clone(),
            tail: Mutex::default(),
        }))
    }
}

/// Creates a directory and its missing parents with mode 0700, and makes their creation durable. Does nothing if the
/// directory exists.
///
/// # Errors
/// The path or one of its parents is a file, or a directory cannot be created or synced.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    let missing: Vec<_> = path.ancestors().take_while(|path| !path.exists()).collect();
    retry_freeing_disk_reserve(path, || private::create_directories(path))?;
    for created in missing.into_iter().filter(|path| *path != Path::new("")) {
        directory::sync_parent(created)?;
    }
    Ok(())
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<String>> {
        // File names that are not UTF-8 are skipped, because the log only uses ASCII names.
        let name = |entry: io::Result<fs::DirEntry>| {
            entry.map(|entry| entry.file_name().into_string().ok())
        };
        fs::read_dir(&self.path)?
            .filter_map(|entry| name(entry).transpose())
            .collect()
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.file(name, private::create_new)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.file(name, |path| {
            File::options().read(true).write(true).open(path)
        })
    }

    fn open_to_read(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.file(name, |path| File::open(path))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let to = self.path.join(to);
        retry_freeing_disk_reserve(&to, || fs::rename(self.path.join(from), &to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync_names(&self, _: SyncPoint) -> io::Result<()> {
        assert_not_on_worker();
        timed(&self.path().into(), || self.names.sync())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.names.space()?.free_bytes)
    }

    fn disk_reserve_bytes(&self) -> u64 {
        disk_reserve_bytes(&self.path)
    }

    fn boot_id(&self) -> u64 {
        static BOOT_ID: LazyLock<u64> = LazyLock::new(|| {
            // Stored end marks have the checksum of the whole line that Linux reports.
            machine::boot_id().map_or(0, |id| crc32fast::hash(format!("{id}\n").as_bytes()).into())
        });
        *BOOT_ID
    }
}

struct OpenFile {
    file: File,
    /// ID of `file`, determined at the first check of its name.
    id: OnceLock<Option<FileId>>,
    path: Arc<Path>,
    directory: Arc<OpenDirectory>,
    tail: Mutex<MappedTail>,
}

impl OpenFile {
    /// Runs an operation that may need disk space, and measures its duration.
    fn run_write(&self, operation: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        timed(&self.path, || {
            retry_freeing_disk_reserve(&self.path, operation)
        })
    }

    /// Returns whether the path is known to still lead to this file. Costs one system call on Unix.
    fn is_at_its_path(&self) -> bool {
        let own = *self.id.get_or_init(|| file::id_of_open(&self.file).ok());
        own.is_some() && own == file::id(&self.path).ok()
    }
}

impl DiskFile for OpenFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(into, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.run_write(|| self.file.write_all_at(bytes, offset))
    }

    fn write_deferred(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if timed(&self.path, || {
            self.tail.lock().write(&self.file, offset, bytes)
        }) {
            return Ok(());
        }
        self.write_at(offset, bytes)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.tail.lock().reset(&self.file);
        self.run_write(|| self.file.set_len(bytes))
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        // XFS needs free space even for the part of a range that is already allocated.
        let start = self.len()?;
        if start >= bytes {
            return Ok(());
        }
        // Allocating space also extends the file. Most writes then don't change its length, which makes syncing them
        // cheaper. File systems that cannot allocate in advance may report a full disk later, when data is written.
        self.run_write(|| file::extend_allocated(&self.file, start, bytes))
    }

    fn sync(&self, _: SyncPoint) -> io::Result<()> {
        assert_not_on_worker();
        timed(&self.path, || self.file.sync_data())?;
        self.tail.lock().reset(&self.file);
        Ok(())
    }

    fn identity(&self) -> u64 {
        file::identity(&self.file).unwrap_or(0)
    }

    fn is_deleted(&self) -> io::Result<bool> {
        if self.is_at_its_path() {
            return Ok(false);
        }
        // The name exists if another file has replaced this one.
        let is_unlinked = file::is_unlinked(&self.file);
        if !is_unlinked && !matches!(self.path.try_exists(), Ok(false)) {
            return Ok(false);
        }
        let parent = directory::parent(&self.path);
        let found = OpenDirectory::open(parent).and_then(|found| found.identity());
        if found.ok() == Some(self.directory.identity()?) {
            return Ok(true);
        }
        if is_unlinked {
            let error = format!("{} was deleted", parent.display());
            return Err(io::Error::new(io::ErrorKind::NotFound, error));
        }
        // The directory was moved or unmounted, and has taken the file with it.
        Ok(false)
    }

    fn preallocate_final_file_size(&self, bytes: u64) {
        timed(&self.path, || allocate_in_one_piece(&self.file, bytes));
    }

    fn evict(&self) {
        file::evict(&self.file, None);
    }

    fn evict_before(&self, offset: u64) {
        if let Some(length) = NonZeroU64::new(offset) {
            file::evict(&self.file, Some(length));
        }
    }
}

/// Panics in debug builds if the current thread is one of the broker's workers, which `dunlin` names `worker-0` and so
/// on. A worker that waits for the disk delays all of its clients.
fn assert_not_on_worker() {
    debug_assert!(
        !std::thread::current()
            .name()
            .is_some_and(|name| name.starts_with("worker-")),
        "a worker must not wait for the disk"
    );
}

/// Reason why a directory cannot be used.
#[derive(Debug)]
pub struct DirectoryError {
    path: PathBuf,
    cause: Cause,
}

#[derive(Debug)]
enum Cause {
    Create(io::Error),
    Open(io::Error),
    Lock(io::Error),
    InUse,
}

impl DirectoryError {
    fn io(&self) -> Option<&io::Error> {
        match &self.cause {
            Cause::Create(error) | Cause::Open(error) | Cause::Lock(error) => Some(error),
            Cause::InUse => None,
        }
    }
}

impl From<DirectoryError> for io::Error {
    fn from(error: DirectoryError) -> Self {
        let kind = error.io().map_or(io::ErrorKind::Other, io::Error::kind);
        io::Error::new(kind, error)
    }
}

impl fmt::Display for DirectoryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();
        match &self.cause {
            Cause::InUse => {
                return write!(
                    f,
                    "the data directory {path} is in use by another process: stop that one, or choose another directory"
                );
            }
            Cause::Create(error) => write!(f, "cannot create the data directory {path}: {error}")?,
            Cause::Open(error) => write!(f, "cannot use the data directory {path}: {error}")?,
            Cause::Lock(error) => write!(f, "cannot lock {path}/{LOCK}: {error}")?,
        }
        f.write_str(match self.io().map(io::Error::kind) {
            Some(io::ErrorKind::PermissionDenied) => {
                ": make this process's user the owner of the directory (mode 0700), or choose another"
            }
            Some(io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory) => {
                ": not a directory; move the file away, or choose another path"
            }
            Some(io::ErrorKind::ReadOnlyFilesystem) => {
                ": mount it for writing, or choose another directory"
            }
            Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
                ": free some space there, or choose another directory"
            }
            Some(io::ErrorKind::Unsupported) => {
                ": the file system doesn't support locks; choose a directory on a local one"
            }
            _ => ": check the disk, or choose another directory",
        })
    }
}

impl std::error::Error for DirectoryError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.io().map(|error| error as _)
    }
}
