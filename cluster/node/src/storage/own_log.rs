//! The log of a node while a failover instance serves its session store.
//!
//! After a failover, the data on the node's disk is outdated. A file records this, so the node does not serve its old
//! sessions after a restart. The node receives the missing end of the log directly in its own log, and the file is
//! deleted when the metadata log names the node as the owner again. Release 0.2.0 receives the whole log in the
//! directory for replicas instead. If that release has begun such a copy, the copy is continued, and replaces the old
//! log at the end.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use dunlin_log::{Directory, ProtectedFile, is_segment, trim_replica};

use super::directories::{list_entry_names, replica_directory};
use crate::metadata::failover_record::{FAILOVER_FILE, FailoverRecord};

/// Marker file that exists during the last step of a failback, while the up-to-date segments of the node's session
/// store are moved from the replica directory into the data directory.
const FAILBACK_FILE: &str = "returning";

impl FailoverRecord {
    /// Returns the directory in which the node receives the log of its session store. `data` is the data directory.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub fn log_directory(&self, data: &Path) -> io::Result<PathBuf> {
        let replica = replica_directory(data, self.store);
        Ok(if has_log(&replica)? {
            replica
        } else {
            data.into()
        })
    }

    /// Prepares the node to continue with its old log, when its session store returns to it after a failover before it
    /// has received the newer data. Deletes any partial replica, and trims the log so that it can be opened. `data` is
    /// the data directory, which the caller has locked.
    ///
    /// # Errors
    /// Returns an error if the disk fails or the log is damaged. The call can be repeated.
    pub fn keep_outdated_log(&self, data: &Path) -> io::Result<()> {
        match fs::remove_dir_all(replica_directory(data, self.store)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let directory = Directory::open_unlocked(data).map_err(io::Error::other)?;
        trim_replica(&directory).map(drop).map_err(io::Error::other)
    }
}

/// Returns whether a directory contains a segment of a log.
///
/// # Errors
/// Returns an error if the directory exists and cannot be read.
pub fn has_log(directory: &Path) -> io::Result<bool> {
    Ok(!segments(directory)?.is_empty())
}

/// Cleans up after this node's session store has returned to it from a failover: deletes the failover marker and, if
/// the up-to-date log was received in the replica directory, replaces the node's old log with it.
///
/// If `has_store_returned` is `false`, only completes a replacement that a crash interrupted. Does nothing for a node
/// without a failover. `data` is the data directory, which must not be in use.
///
/// # Errors
/// Returns an error if the disk fails. The call can be repeated.
pub fn complete_failback(data: &Path, has_store_returned: bool) -> io::Result<()> {
    let directory = data.join("cluster");
    if has_store_returned
        && let Some(FailoverRecord { store, .. }) = FailoverRecord::load(&directory)?
    {
        if segments(&replica_directory(data, store))?.is_empty() {
            return ProtectedFile::at(directory.join(FAILOVER_FILE)).remove();
        }
        segments(data)?.iter().try_for_each(fs::remove_file)?;
        File::open(data)?.sync_all()?;
        // `FAILBACK_FILE` records that the segments from before the failover are deleted. After a crash, any segments
        // in the data directory are then known to come from the replica, and are kept.
        let record = ProtectedFile::at(directory.join(FAILOVER_FILE))
            .read_bytes()?
            .unwrap_or_default();
        ProtectedFile::at(directory.join(FAILBACK_FILE)).write_bytes(&record)?;
    }
    let Some(FailoverRecord { store, .. }) = FailoverRecord::load_file(&directory, FAILBACK_FILE)?
    else {
        return Ok(());
    };
    ProtectedFile::at(directory.join(FAILOVER_FILE)).remove()?;
    let replica = replica_directory(data, store);
    if replica.exists() {
        for segment in segments(&replica)? {
            let name = segment.file_name().unwrap_or_default();
            fs::rename(&segment, data.join(name))?;
        }
        File::open(data)?.sync_all()?;
        fs::remove_dir_all(&replica)?;
    }
    ProtectedFile::at(directory.join(FAILBACK_FILE)).remove()
}

fn segments(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let segments = list_entry_names(directory)?
        .into_iter()
        .filter(|name| is_segment(name));
    Ok(segments.map(|name| directory.join(name)).collect())
}

#[cfg(test)]
mod tests {
    use dunlin_meta::{Incarnation, StoreId};

    use super::*;

    #[test]
    fn failback_completes_after_an_interruption() {
        let store = StoreId::new(3).expect("not 0");
        let record = FailoverRecord {
            store,
            since: Incarnation(7),
        };
        let (old, new) = ("0000000000000001.log", "0000000000000002.log");
        for was_interrupted in [false, true] {
            let data = tempfile::tempdir().expect("a directory");
            let data = data.path();
            let (cluster, replica) = (data.join("cluster"), replica_directory(data, store));
            fs::create_dir_all(&cluster).expect("a directory");
            fs::create_dir_all(&replica).expect("a directory");
            record.save(&cluster).expect("it is written");
            assert_eq!(
                FailoverRecord::load(&cluster).expect("a file"),
                Some(record)
            );
            fs::write(data.join("notes.log"), "").expect("a file");
            fs::write(replica.join(new), "copy").expect("a file");
            if was_interrupted {
                fs::rename(cluster.join(FAILOVER_FILE), cluster.join(FAILBACK_FILE))
                    .expect("renamed");
                fs::write(data.join(old), "copy").expect("a file");
            } else {
                fs::write(data.join(old), "old").expect("a file")
            }
            complete_failback(data, !was_interrupted).expect("the disk works");
            assert_eq!(data.join(old).exists(), was_interrupted);
            assert_eq!(fs::read(data.join(new)).expect("a file"), b"copy");
            assert!(data.join("notes.log").exists() && !replica.exists());
            assert_eq!(FailoverRecord::load(&cluster).expect("none"), None);
        }
    }

    #[test]
    fn the_log_remains_if_the_replica_is_incomplete() {
        let store = StoreId::new(3).expect("not 0");
        let record = FailoverRecord {
            store,
            since: Incarnation(7),
        };
        let data = tempfile::tempdir().expect("a directory");
        let (data, replica) = (data.path(), replica_directory(data.path(), store));
        let (cluster, own) = (data.join("cluster"), data.join("0000000000000001.log"));
        fs::create_dir_all(&cluster).expect("a directory");
        fs::create_dir_all(&replica).expect("a directory");
        record.save(&cluster).expect("it is written");
        let directory = std::sync::Arc::new(Directory::open(data).expect("a directory"));
        drop(dunlin_log::Log::open(
            directory,
            Default::default(),
            &mut |_, _| Ok(()),
            &mut |_| (),
        ));
        let before = fs::read(&own).expect("a file");
        fs::write(replica.join("0000000000000001.log"), "o").expect("a file");
        for _ in 0..2 {
            record.keep_outdated_log(data).expect("it is removed");
            complete_failback(data, true).expect("no replica");
            assert_eq!(fs::read(&own).expect("a file"), before);
            assert_eq!(FailoverRecord::load(&cluster).expect("none"), None);
        }
    }
}
