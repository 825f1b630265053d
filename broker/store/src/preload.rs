//! Loads a store while another process still writes it.

use dunlin_journal::StoreState;
use dunlin_log::{Disk, LogCursor, OpenError};

/// The part of a store that was read before the store is opened with
/// [`DiskStore::open_preloaded`](crate::DiskStore::open_preloaded).
pub struct Preload {
    pub(crate) state: StoreState,
    pub(crate) cursor: LogCursor,
}

impl Default for Preload {
    fn default() -> Self {
        Preload {
            state: StoreState::recovering(),
            cursor: LogCursor::default(),
        }
    }
}

impl Preload {
    /// Reads the changes that were written since the last call.
    ///
    /// # Errors
    /// The log cannot be read any further. Start again with a new value.
    pub fn advance(&mut self, disk: &dyn Disk) -> Result<(), OpenError> {
        let mut scratch = Vec::new();
        self.cursor.advance(disk, &mut |segment, record| {
            let read = self.state.read(record, segment, &mut scratch);
            Ok(read?)
        })
    }

    /// Returns whether the store can be opened by continuing from the log records that were read in advance. Because
    /// the files may have been damaged since then, this reads the segment headers and the newest segment again, but no
    /// other data.
    pub fn can_open(&self, disk: &dyn Disk) -> bool {
        self.cursor.can_open(disk)
    }
}
