//! Reads a long log with two threads.
//!
//! ```text
//!  calling thread: read, verify checksums, decode ── DecodedRecords ──▶ second thread: apply to the state
//! ```
//!
//! Only the calling thread uses the disk, and the changes are applied in the order of the log.

use std::error::Error;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, Builder, Scope, ScopedJoinHandle};
use std::{io, mem, panic};

use dunlin_journal::{DecodedRecords, RecordError, StoreState};
use dunlin_log::ReplayFn;

/// Size of the records that the calling thread applies itself, so that a short read needs no second thread.
const MAX_DIRECT_BYTES: usize = 1 << 20;
/// Maximum number of [`DecodedRecords`] that wait for the second thread.
const MAX_PENDING: usize = 32;

/// Reason why a state is incomplete.
pub(crate) enum LoadError {
    /// The second thread cannot be started.
    Thread(io::Error),
    Contradiction(Contradiction),
}

/// A record that the second thread has refused, because it contradicts the earlier ones.
pub(crate) struct Contradiction {
    pub segment: u64,
    pub reason: RecordError,
}

/// Calls `read` with a function that adds records to `state`. Returns its result when all records are applied.
///
/// # Errors
/// `state` may lack records that `read` has passed on successfully, so it must be discarded.
pub(crate) fn load<T>(
    state: &mut StoreState,
    read: impl FnOnce(ReplayFn<'_>) -> T,
) -> Result<T, LoadError> {
    thread::scope(move |scope| {
        let mut direct = Some(state);
        let mut direct_bytes = 0;
        let mut applier = None;
        let mut scratch = Vec::new();
        let result = read(&mut |segment, record| {
            if let Some(state) = direct.take_if(|_| direct_bytes > MAX_DIRECT_BYTES) {
                applier = Some(Applier::start(scope, state, segment));
            }
            if let Some(state) = &mut direct {
                direct_bytes += record.len();
                state.read(record, segment, &mut scratch)?;
            } else if let Some(Ok(applier)) = &mut applier {
                applier.push(segment, record, &mut scratch)?;
            } else {
                // This error only stops the reading. The cause is returned below.
                return Err("the second thread is missing".into());
            }
            Ok(())
        });
        if let Some(applier) = applier {
            let applier = applier.map_err(LoadError::Thread)?;
            applier.finish().map_err(LoadError::Contradiction)?;
        }
        Ok(result)
    })
}

/// Handle of the thread that applies records.
struct Applier<'scope> {
    unsent: DecodedRecords,
    sender: SyncSender<DecodedRecords>,
    thread: ScopedJoinHandle<'scope, Result<(), Contradiction>>,
}

impl<'scope> Applier<'scope> {
    fn start(
        scope: &'scope Scope<'scope, '_>,
        state: &'scope mut StoreState,
        segment: u64,
    ) -> io::Result<Self> {
        let (sender, receiver) = sync_channel::<DecodedRecords>(MAX_PENDING);
        let thread = Builder::new().spawn_scoped(scope, move || {
            for records in receiver {
                let segment = records.segment();
                if let Err(reason) = records.apply_to(state) {
                    return Err(Contradiction { segment, reason });
                }
            }
            Ok(())
        })?;
        Ok(Applier {
            unsent: DecodedRecords::new(segment),
            sender,
            thread,
        })
    }

    fn push(
        &mut self,
        segment: u64,
        record: &[u8],
        scratch: &mut Vec<u8>,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        if self.unsent.is_full() || self.unsent.segment() != segment {
            let records = mem::replace(&mut self.unsent, DecodedRecords::new(segment));
            if self.sender.send(records).is_err() {
                // This error only stops the reading. `finish` returns the cause.
                return Err("an earlier record was refused".into());
            }
        }
        Ok(self.unsent.push(record, scratch)?)
    }

    /// Waits until all records are applied.
    fn finish(self) -> Result<(), Contradiction> {
        // If the thread has ended, its result says why.
        let _ = self.sender.send(self.unsent);
        drop(self.sender);
        let result = self.thread.join();
        result.unwrap_or_else(|payload| panic::resume_unwind(payload))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dunlin_journal::Change;
    use dunlin_log::{MemoryDisk, OpenError, Options};
    use dunlin_router::ports::{Store, Urgency};
    use dunlin_session::SessionId;

    use super::*;
    use crate::{DiskStore, Preload};

    const SESSIONS: usize = 4000;

    fn open(files: &MemoryDisk) -> Result<DiskStore, OpenError> {
        let options = Options {
            segment_bytes: 512 << 10,
            ..Options::default()
        };
        DiskStore::open(Arc::new(files.clone()), options, &mut |_| ())
    }

    /// Returns a store whose log is long enough for the second thread.
    fn long_store(files: &MemoryDisk) -> DiskStore {
        let store = open(files).unwrap();
        let width = 2 * MAX_DIRECT_BYTES / SESSIONS;
        for number in 1..=SESSIONS {
            let session = SessionId::new(0, number as u64);
            let created = Change::SessionCreated {
                session,
                client_id: format!("{number:width$}").into(),
                expiry: 60,
                will: None,
            };
            let identity = "u1:a".into();
            store.record(
                &[created, Change::Identified { session, identity }],
                Urgency::Later,
            );
        }
        store.log().commit_all().unwrap();
        store
    }

    #[test]
    fn two_threads_read_the_state_that_was_written() {
        let describe = |state: &StoreState| format!("{:?}", state.sessions);
        let files = MemoryDisk::default();
        let store = long_store(&files);
        let written = describe(&store.journal.lock().state);
        drop(store);
        let mut preload = Preload::default();
        preload.advance(&files).unwrap();
        assert!(describe(&preload.state) == written);
        let store = open(&files).unwrap();
        assert!(describe(&store.journal.lock().state) == written);
    }

    #[test]
    fn a_contradiction_in_the_last_record_is_reported_with_its_offset() {
        let files = MemoryDisk::default();
        let store = long_store(&files);
        let unknown_page = Change::PageStored {
            session: SessionId::new(0, 1),
            replaced: 0..1,
            from_tail: Vec::new(),
            page: None,
        };
        let mut record = Vec::new();
        unknown_page.write(&mut record);
        store.log().append(&record, dunlin_log::Urgency::Now);
        store.log().commit_all().unwrap();
        drop(store);
        assert!(matches!(
            open(&files),
            Err(OpenError::Refused { offset: 1.., .. })
        ));
        let mut preload = Preload::default();
        assert!(preload.advance(&files).is_err());
        assert!(preload.cursor.is_at_start() && preload.state.sessions.is_empty());
    }
}
