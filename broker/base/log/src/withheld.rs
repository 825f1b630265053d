//! Bytes that a repair has fetched from another copy, but could not write because that would overwrite unreadable bytes
//! in the same block.
//!
//! The bytes are kept in the file `SEGMENT.fetched`, at their offsets in the segment. They are used if the operator
//! accepts the loss of the unreadable sectors.

use std::io;

use crate::disk::{Disk, SyncPoint, default_if_lost, ignore_disk_full, open_or_create};
use crate::format::file_name;

const SUFFIX: &str = ".fetched";

/// Saves byte ranges that a repair has fetched from another copy, but can't write to the segment, at their offsets in
/// the file `SEGMENT.fetched`. A later salvage uses them. Does nothing if the disk is full or that file is damaged.
/// Repeating the call changes nothing.
pub(crate) fn save(disk: &dyn Disk, segment: u64, parts: &[(u64, &[u8])]) -> io::Result<()> {
    if parts.is_empty() {
        return Ok(());
    }
    let write = || {
        let file = open_or_create(disk, &name(segment))?;
        for (offset, bytes) in parts {
            file.write_at(*offset, bytes)?;
        }
        file.sync(SyncPoint::Recovered)?;
        disk.sync_names(SyncPoint::RecoveredNames)
    };
    default_if_lost(ignore_disk_full(write()))
}

/// Removes the file `SEGMENT.fetched`, in which a repair has saved bytes from another copy of the log that it couldn't
/// write to the segment. Called once the segment's unreadable sectors are overwritten.
pub(crate) fn remove(disk: &dyn Disk, segment: u64) -> io::Result<()> {
    default_if_lost(disk.remove(&name(segment)))
}

pub(crate) fn name(segment: u64) -> String {
    file_name(segment) + SUFFIX
}

pub(crate) fn is_withheld(name: &str) -> bool {
    name.ends_with(SUFFIX)
}
