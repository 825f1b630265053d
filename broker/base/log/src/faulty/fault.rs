//! Errors of a simulated disk.

use std::error::Error;
use std::io;
use std::sync::Arc;

/// Error of all operations after the crash scheduled with [`FaultyDisk::crash_at`](crate::FaultyDisk::crash_at).
#[derive(Debug, thiserror::Error)]
#[error("the disk crashed (simulated)")]
pub struct SimulatedCrash;

/// Error of the sync selected with [`FaultyDisk::fail_sync`](crate::FaultyDisk::fail_sync).
#[derive(Debug, thiserror::Error)]
#[error("the sync failed (simulated)")]
pub struct SimulatedSyncFailure;

/// Whether a [`SimulatedCrash`] or [`SimulatedSyncFailure`] caused an error.
pub fn is_simulated_fault(error: &(dyn Error + 'static)) -> bool {
    if error.is::<SimulatedCrash>() || error.is::<SimulatedSyncFailure>() {
        return true;
    }
    let shared = error.downcast_ref::<Arc<io::Error>>().map(|error| &**error);
    let cause: Option<&(dyn Error + 'static)> = match shared.or_else(|| error.downcast_ref()) {
        // `source` would skip the error inside an I/O error.
        Some(error) => error.get_ref().map(|inner| inner as _),
        None => error.source(),
    };
    cause.is_some_and(is_simulated_fault)
}
