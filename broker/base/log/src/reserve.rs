//! Disk space that a data directory holds back, so that it can record deliveries and be compacted on a full disk.
//!
//! The reserve consists of empty files with allocated blocks, which take no space in copies of the directory. Only
//! Linux has those, so elsewhere the files contain zeros. A write
//! that finds the disk full removes these files one by one. This needs no coordination between the processes of a node,
//! and frees only a little space at a time, so another program that fills the disk can't take much of it. Decision 083
//! explains the design.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use dunlin_os::directory::OpenDirectory;
use dunlin_os::file::{CAN_EMPTY_FILES_HOLD_SPACE, hold_space, occupied_bytes};
use dunlin_os::private;

use crate::disk::is_out_of_space;

const FILE_PREFIX: &str = "disk-reserve-";
const FILE_COUNT: u64 = 8;
/// Size of the whole reserve. It is enough for compaction to rewrite one segment of the store, with room for other
/// writes.
const MAX_BYTES: u64 = 32 << 20;
/// On a small disk, the reserve takes this fraction of the size.
const DISK_SIZE_TO_RESERVE_RATIO: u64 = 8;

/// Allocates the missing parts of a data directory's reserve, unless this could leave less than `min_free_bytes`.
///
/// # Errors
/// The disk has failed, or its file system cannot allocate space in advance.
pub fn fill_reserve(data: &Path, min_free_bytes: u64) -> io::Result<()> {
    let space = OpenDirectory::open(data)?.space()?;
    let reserve_bytes = MAX_BYTES.min(space.total_bytes / DISK_SIZE_TO_RESERVE_RATIO);
    if space.free_bytes < min_free_bytes.saturating_add(reserve_bytes) {
        return Ok(());
    }
    let file_bytes = reserve_bytes / FILE_COUNT;
    for path in files(data) {
        if fs::metadata(&path).is_ok_and(|file| occupied_bytes(&file) >= file_bytes) {
            continue;
        }
        hold_space(&private::open_or_create(&path)?, file_bytes)?;
    }
    Ok(())
}

/// Returns whether a file name belongs to the disk reserve: the placeholder files that are deleted to make room when
/// the disk is full.
pub fn is_reserve(name: &str) -> bool {
    name.starts_with(FILE_PREFIX)
}

/// Calls `write` until the disk has room for it, or the reserve of the data directory that contains `path` is used up.
pub(crate) fn retry_freeing_disk_reserve<T>(
    path: &Path,
    mut write: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    for _ in 0..FILE_COUNT {
        match write() {
            Err(error) if is_out_of_space(&error) && release_file(path) => {}
            result => return result,
        }
    }
    write()
}

/// Returns the remaining size of the reserve of the data directory that contains `path`.
pub(crate) fn disk_reserve_bytes(path: &Path) -> u64 {
    let candidates = path.ancestors().flat_map(files);
    let found = candidates.filter_map(|file| fs::symlink_metadata(file).ok());
    found.map(|file| occupied_bytes(&file)).sum()
}

/// Removes one file of the reserve. Returns `false` if none is left.
fn release_file(path: &Path) -> bool {
    // All ancestors are searched, because replicas, failover instances and the metadata log are in subdirectories of
    // the data directory.
    let mut candidates = path.ancestors().flat_map(files);
    candidates.any(|file| {
        let is_placeholder = fs::symlink_metadata(&file)
            .is_ok_and(|found| found.len() == 0 || !CAN_EMPTY_FILES_HOLD_SPACE);
        is_placeholder && fs::remove_file(file).is_ok()
    })
}

fn files(data: &Path) -> impl Iterator<Item = PathBuf> {
    (0..FILE_COUNT).map(move |number| data.join(format!("{FILE_PREFIX}{number}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(data: &Path) -> u64 {
        files(data).filter(|file| file.exists()).count() as u64
    }

    #[test]
    fn a_write_takes_only_what_it_needs() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        let write_leaving = |left, error: io::ErrorKind| {
            retry_freeing_disk_reserve(&data.join("cluster/log"), || {
                if count(data) == left {
                    Ok(())
                } else {
                    Err(error.into())
                }
            })
        };
        fill_reserve(data, 0).unwrap();
        let whole = disk_reserve_bytes(data);
        write_leaving(6, io::ErrorKind::StorageFull).unwrap();
        assert!((1..whole).contains(&disk_reserve_bytes(&data.join("copies/1"))));
        write_leaving(5, io::ErrorKind::Other).unwrap_err();
        assert_eq!(count(data), 6);
        write_leaving(7, io::ErrorKind::QuotaExceeded).unwrap_err();
        fill_reserve(data, u64::MAX).unwrap();
        assert_eq!(count(data), 0);
        fill_reserve(data, 0).unwrap();
        assert_eq!(count(data), FILE_COUNT);
    }
}
