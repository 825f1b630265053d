//! Loads and follows a replica while another node still serves its sessions.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use dunlin_log::Directory;
use dunlin_store::Preload;

use super::error::StorageError;

/// Interval at which new changes are read from the replica.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(50);
/// Number of times that reading the replica may fail. It fails if the owner drops a segment that was not read yet.
const MAX_FAILURES: u32 = 5;

/// Reads the replica in this directory as it grows, and calls `report_loaded` after it has first reached the end.
/// Returns when `take_over` receives the directory to which the replica has moved. Blocks the thread.
///
/// # Errors
/// The replica cannot be read, or the sender of `take_over` is gone.
pub fn preload_replica_until_takeover(
    replica: &Path,
    take_over: &Receiver<PathBuf>,
    report_loaded: impl FnOnce(),
) -> Result<(Preload, PathBuf), StorageError> {
    let directory = Directory::open_unlocked(replica).map_err(StorageError::ReplicaDirectory)?;
    let (mut preload, mut report_loaded) = (Preload::default(), Some(report_loaded));
    let mut failures = 0;
    loop {
        match preload.advance(&directory) {
            Ok(()) => report_loaded.take().map_or((), |report| report()),
            // The replica's directory was just moved for the takeover, so this error is expected.
            Err(_) if !replica.exists() => {}
            Err(error) if failures == MAX_FAILURES => {
                return Err(StorageError::Replica(replica.into(), error));
            }
            Err(error) => {
                tracing::debug!(%error, "cannot read the replica any further, loading it again");
                (preload, failures) = (Preload::default(), failures + 1);
            }
        }
        match take_over.recv_timeout(FOLLOW_INTERVAL) {
            Ok(data_dir) => return Ok((preload, data_dir)),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Err(StorageError::ParentExited),
        }
    }
}
