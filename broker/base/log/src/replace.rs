//! Atomic replacement of small files.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use dunlin_os::{directory, private};

use crate::disk::ignore_not_found;
use crate::reserve::retry_freeing_disk_reserve;

/// Creates or replaces a file atomically, with mode 0600.
///
/// # Errors
/// The file could not be written. An existing file is unchanged, unless only the last step, the sync of the directory,
/// has failed.
pub fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let new = PathBuf::from(new);
    retry_freeing_disk_reserve(path, || write(&new, bytes))?;
    retry_freeing_disk_reserve(path, || fs::rename(&new, path))?;
    directory::sync_parent(path)
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // A temporary file left by a crash is removed first, because it might have other permissions.
    ignore_not_found(fs::remove_file(path))?;
    let mut file = private::create_new(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_private_and_leave_no_temporary_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("key");
        for text in ["one", "two"] {
            // Simulates a temporary file left by a crash.
            fs::write(directory.path().join("key.new"), "torn").expect("written");
            replace_file(&file, text.as_bytes()).expect("written");
            assert_eq!(fs::read_to_string(&file).expect("read"), text);
            private::check(&file).expect("a private file");
        }
        assert_eq!(fs::read_dir(&directory).expect("a directory").count(), 1);
    }
}
