//! The mark on a metadata log whose node has got its session store back without a complete replica.
//!
//! Before cluster version 6, a snapshot doesn't show whether a store has returned with a complete replica, so only the process that has replaced
//! the older state knows it. The mark passes that on to later processes. A failover record can't do so, because it
//! makes the next process trim the store's log before that log is repaired.

use std::io;

use dunlin_log::{Disk, SyncPoint};

/// Name of the empty file in the directory of the metadata log.
const FILE: &str = "missed-failover";

/// Marker file that exists from the return of the session store until this node is up with it.
pub(super) struct MissedFailoverMark {
    is_set: bool,
}

impl MissedFailoverMark {
    pub fn read(disk: &dyn Disk) -> io::Result<Self> {
        let is_set = disk.list()?.iter().any(|name| name == FILE);
        Ok(MissedFailoverMark { is_set })
    }

    pub fn is_set(&self) -> bool {
        self.is_set
    }

    /// Creates or removes the file durably. Doesn't access the disk if nothing changes.
    pub fn update(&mut self, disk: &dyn Disk, is_set: bool) -> io::Result<()> {
        if is_set == self.is_set {
            return Ok(());
        }
        if is_set {
            disk.create(FILE)?;
        } else {
            dunlin_log::ignore_not_found(disk.remove(FILE))?;
        }
        disk.sync_names(SyncPoint::Created)?;
        self.is_set = is_set;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dunlin_log::MemoryDisk;

    use super::*;

    #[test]
    fn the_next_process_reads_the_mark() {
        let disk = MemoryDisk::default();
        let read = || MissedFailoverMark::read(&disk).expect("a disk");
        for is_set in [false, true, true, false] {
            read().update(&disk, is_set).expect("a disk");
            assert_eq!(read().is_set(), is_set);
        }
    }
}
