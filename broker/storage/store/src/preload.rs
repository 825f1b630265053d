//! Loads a store while another process still writes it.

use dunlin_journal::StoreState;
use dunlin_log::{Disk, LogCursor, OpenError, Recovered, RecoveryProgress, segment_name};

use crate::loading::{LoadError, load};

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
        let loaded = load(&mut self.state, |replay| self.cursor.advance(disk, replay));
        loaded.map_err(|error| self.discard(disk, error))?
    }

    /// Returns whether the store can be opened by continuing from the log records that were read in advance. Because
    /// the files may have been damaged since then, this reads the segment headers and the newest segment again, but no
    /// other data.
    pub fn can_open(&self, disk: &dyn Disk) -> bool {
        self.cursor.can_open(disk)
    }

    /// Reads the remaining changes of a log that is no longer written.
    pub(crate) fn read_rest(
        &mut self,
        disk: &dyn Disk,
        progress: &mut dyn FnMut(RecoveryProgress),
    ) -> Result<Recovered, OpenError> {
        let loaded = load(&mut self.state, |replay| {
            self.cursor.read_rest(disk, replay, progress)
        });
        loaded.map_err(|error| self.discard(disk, error))?
    }

    /// Discards a state that lacks records which the cursor has passed, and returns the error to report.
    fn discard(&mut self, disk: &dyn Disk, error: LoadError) -> OpenError {
        *self = Preload::default();
        let contradiction = match error {
            LoadError::Thread(error) => return OpenError::Thread(error),
            LoadError::Contradiction(contradiction) => contradiction,
        };
        // Only a read with one thread tells the offset of the record.
        match crate::inspect(disk, &mut |_| ()) {
            Err(error @ OpenError::Refused { .. }) => error,
            _ => OpenError::Refused {
                file: segment_name(contradiction.segment),
                offset: 0,
                reason: contradiction.reason.into(),
            },
        }
    }
}
