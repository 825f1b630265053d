//! Limits the size of the cache, without deleting the code of a running plugin.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::Path,
    thread,
    time::{Duration, SystemTime},
};

use dunlin_os::{file::open_without_following, lock};

/// Maximum number of files that no process uses.
const MAX_SPARE_FILES: usize = 64;

/// Maximum size of the files that no process uses. Code is about twice as large as its component,
/// so this covers the uploads that a node keeps for rollbacks.
const MAX_SPARE_BYTES: u64 = 256 << 20;

/// Number of attempts to lock a file, which [`evict`] locks for a moment.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_INTERVAL: Duration = Duration::from_millis(10);

/// Keeps a file in the cache, so that a failover instance finds the code that its node runs. It is
/// a shared lock, which other processes see too.
#[derive(Debug)]
pub(crate) struct CodeInUse {
    _file: File,
}

impl CodeInUse {
    /// Marks an open file of the cache as used.
    ///
    /// # Errors
    /// If another process keeps the file locked exclusively.
    pub(super) fn new(file: File) -> io::Result<Self> {
        for _ in 0..LOCK_ATTEMPTS {
            // If the file isn't locked, the test leaves a shared lock on it.
            if !lock::is_locked(&file) {
                return Ok(CodeInUse { _file: file });
            }
            thread::sleep(LOCK_INTERVAL);
        }
        Err(io::Error::other("locked by another process"))
    }
}

/// Deletes the least recently used files that exceed the limits. Temporary files left by a crash
/// count as well, so they are eventually removed.
pub(super) fn evict(directory: &Path) -> io::Result<()> {
    let mut spare = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // Another process may have renamed or deleted the file.
        let Ok(metadata) = entry.metadata() else {
            continue;
        };
        if !renew_if_in_use(&entry.path()) {
            spare.push((metadata.modified()?, metadata.len(), entry.path()));
        }
    }
    spare.sort();
    let mut total_bytes: u64 = 0;
    for (index, (_, bytes, path)) in spare.iter().rev().enumerate() {
        total_bytes += bytes;
        if (index >= MAX_SPARE_FILES || total_bytes > MAX_SPARE_BYTES)
            && let Err(error) = fs::remove_file(path)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Returns whether a process has locked a file. If so, makes the file the newest, so that a version
/// that is being replaced remains available for a rollback.
fn renew_if_in_use(path: &Path) -> bool {
    let Ok(file) = open_without_following(path) else {
        return false;
    };
    let is_in_use = matches!(lock::try_lock(&file), Err(TryLockError::WouldBlock));
    if is_in_use {
        // A failure only changes the order of deletion.
        let writable = File::options().write(true).open(path);
        let _ = writable.and_then(|file| file.set_modified(SystemTime::now()));
    }
    is_in_use
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a sparse file that was last changed at this second of 1970.
    fn create(directory: &Path, name: &str, bytes: u64, second: u64) {
        let file = File::create(directory.join(name)).expect("writable");
        file.set_len(bytes).expect("a length");
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(second);
        file.set_modified(time).expect("a time");
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).expect("a directory");
        let mut names: Vec<String> = entries
            .map(|entry| entry.expect("readable").file_name())
            .map(|name| name.into_string().expect("UTF-8"))
            .collect();
        names.sort();
        names
    }

    #[test]
    fn the_oldest_files_are_deleted() {
        let root = tempfile::tempdir().expect("a directory");
        for second in 0..=MAX_SPARE_FILES as u64 {
            create(root.path(), &format!("{second:03}"), 1, second);
        }
        evict(root.path()).expect("ours");
        let names = names(root.path());
        assert_eq!(names.len(), MAX_SPARE_FILES);
        assert_eq!(names[0], "001");
    }

    #[test]
    fn running_code_is_kept_and_then_outlasts_code_that_never_ran() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path();
        let half = MAX_SPARE_BYTES / 2;
        for (name, second) in [("running", 1), ("a", 2), ("b", 3), ("c", 4)] {
            create(directory, name, half, second);
        }
        let file = File::open(directory.join("running")).expect("readable");
        let in_use = CodeInUse::new(file).expect("not locked");
        evict(directory).expect("ours");
        assert_eq!(names(directory), ["b", "c", "running"]);

        drop(in_use);
        evict(directory).expect("ours");
        assert_eq!(names(directory), ["c", "running"]);
    }
}
