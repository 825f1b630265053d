//! The mark on a copy of a log that may lack records which the original had committed.

use std::io;

use crate::disk::{Disk, SyncPoint};

/// Name of the empty file that marks a log as outdated.
const FILE: &str = "outdated";

/// Marker file which says that the log on a disk may lack committed records. [`trim_replica`](crate::trim_replica)
/// creates the file. It is removed when the replica follows the original log again, or when the node that serves this
/// log has handled the possible loss of records. All methods fail if the disk does, and can then be repeated.
pub struct OutdatedMark<'a>(pub &'a dyn Disk);

impl OutdatedMark<'_> {
    pub fn exists(&self) -> io::Result<bool> {
        Ok(self.0.list()?.iter().any(|name| name == FILE))
    }

    pub fn set(&self) -> io::Result<()> {
        if !self.exists()? {
            self.0.create(FILE)?;
        }
        self.0.sync_names(SyncPoint::Created)
    }

    pub fn remove(&self) -> io::Result<()> {
        if !self.exists()? {
            return Ok(());
        }
        self.0.remove(FILE)?;
        self.0.sync_names(SyncPoint::Created)
    }
}
