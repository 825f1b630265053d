//! Opens the metadata log, and finds out whether it can be trusted.

use std::io;
use std::sync::Arc;

use dunlin_log::{Disk, EndState, Log, LogEnd, OutdatedMark};

use crate::metadata::consensus::{
    MetadataPreload, RecoveryReason, RestoredRaftLog, log_options, quarantine_damaged_log, restore,
};
use crate::metadata::roster::RosterFile;

/// Metadata log that earlier processes of the node have left on disk. Empty at the first start.
pub struct SavedLog {
    pub(crate) log: Log,
    pub(crate) restored: RestoredRaftLog,
    pub(crate) roster: RosterFile,
    pub(crate) recovery_reason: Option<RecoveryReason>,
}

impl SavedLog {
    /// Reads the metadata log from a disk that also has the list of members. `process` is
    /// [`NodeBuilder::process`](crate::NodeBuilder::process). A damaged log is replaced by an empty one.
    ///
    /// # Errors
    /// Returns an error if the disk cannot be written, or a newer version has written the log.
    pub fn open(disk: Arc<dyn Disk>, process: u64) -> io::Result<Self> {
        Self::open_with(disk.clone(), RosterFile::open(disk), process, None)
    }

    pub(crate) fn open_with(
        disk: Arc<dyn Disk>,
        roster: RosterFile,
        process: u64,
        preload: Option<MetadataPreload>,
    ) -> io::Result<Self> {
        let mark = OutdatedMark(&*disk);
        let end = LogEnd::examine(&*disk)?;
        // The end mark is a file that records where the log ends. Its absence only indicates a loss if the file with
        // the cluster's members (the roster) exists, because a log has no mark before its first commit.
        let lacks_end_mark = roster.get().is_some() && end.marked.is_none();
        let is_copied = end.is_copied && end.position > 0;
        let is_lost = end.state == EndState::Lost;
        // Opening the log repairs its end, after which nothing shows that entries are missing. So record that first, in
        // case this process crashes before it has recovered them.
        if is_lost || is_copied || lacks_end_mark {
            mark.set()?;
        }
        let open = || restore(disk.clone(), log_options(process));
        let replace = || {
            mark.set()?;
            quarantine_damaged_log(&*disk)?;
            open().map_err(io::Error::other)
        };
        // If the only member of a cluster has lost the end of its log, it starts a new log and registers its stored
        // sessions again. Continuing with the older state could bring back deleted users or old passwords.
        let opened = if is_lost && roster.is_alone() {
            replace()?
        } else if let Some(preload) = preload
            && let Ok(opened) = preload.open(disk.clone(), log_options(process))
        {
            opened
        } else {
            match open() {
                Ok(opened) => opened,
                Err(error) if error.is_damage() => replace()?,
                Err(error) => return Err(io::Error::other(error)),
            }
        };
        let (log, restored) = opened;
        let last_index = restored.entries.last();
        if roster.get().is_some_and(|roster| roster.index > last_index) {
            mark.set()?;
        }
        let recovery_reason = if mark.exists()? {
            tracing::warn!(
                "the metadata log is damaged, incomplete or a copy of the original files, recovering it from the other nodes (if any), because it may lack recent entries; this node keeps its sessions"
            );
            Some(RecoveryReason::Loss)
        } else {
            let is_torn = end.state == EndState::Unknown && end.is_torn;
            (is_torn && !restored.is_empty()).then_some(RecoveryReason::TornWrite)
        };
        Ok(SavedLog {
            log,
            restored,
            roster,
            recovery_reason,
        })
    }
}
