//! Bytes that a repair has fetched from another copy, but could not write because that would overwrite unreadable bytes
//! in the same block.
//!
//! The bytes are kept in the file `SEGMENT.fetched`, at their offsets in the segment. They are used if the operator
//! accepts the loss of the unreadable sectors.

use std::io;

use crate::disk::{Disk, SyncPoint, default_if_lost, ignore_disk_full, open_or_create};
use crate::format::file_name;

const SUFFIX: &str = ".fetched";

/// Records parts of a segment with their offsets, unless the disk is full or the file damaged. Repeating this changes
/// nothing.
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

/// Removes the fetched bytes of a segment that no longer needs them.
pub(crate) fn remove(disk: &dyn Disk, segment: u64) -> io::Result<()> {
    default_if_lost(disk.remove(&name(segment)))
}

pub(crate) fn name(segment: u64) -> String {
    file_name(segment) + SUFFIX
}

pub(crate) fn is_withheld(name: &str) -> bool {
    name.ends_with(SUFFIX)
}
