//! A second copy of the data that the log has in only one record per session: its client, its subscriptions and its
//! pages.

use std::borrow::Cow;
use std::ops::Bound::{Excluded, Unbounded};

use dunlin_journal::{Backlog, Change, Page, Progress, RecordError, SessionRecord, StoreState};
use dunlin_session::SessionId;

use crate::DiskStore;

/// Number of sessions that are encoded while the store is locked.
const SESSIONS_PER_RECORD: usize = 256;

/// Sessions without their messages, as they were at some earlier time. Session IDs are only unique within one run of
/// the broker, so the copy must be from the last run.
#[derive(Default)]
pub struct SessionCopy(pub(super) StoreState);

impl SessionCopy {
    /// Encodes the sessions of a store as records of the journal.
    pub fn records(store: &DiskStore) -> impl Iterator<Item = Vec<u8>> {
        let mut after = Unbounded::<SessionId>;
        std::iter::from_fn(move || {
            let journal = store.journal.lock();
            let sessions = journal.state.sessions.range((after, Unbounded));
            let sessions = sessions.take(SESSIONS_PER_RECORD);
            let copies =
                Vec::from_iter(sessions.map(|(id, record)| (*id, without_messages(record))));
            drop(journal);
            after = Excluded(copies.last()?.0);
            let mut bytes = Vec::new();
            for (session, record) in copies {
                let record = Cow::Owned(record);
                Change::SessionSnapshot { session, record }.write(&mut bytes);
            }
            Some(bytes)
        })
    }

    /// Adds one of [`SessionCopy::records`].
    ///
    /// # Errors
    /// A newer version has written the record.
    pub fn read(&mut self, record: &[u8]) -> Result<(), RecordError> {
        self.0.read(record, 1, &mut Vec::new())
    }

    /// Returns whether this spare copy of the session data knows a newer session than `state`, which was read from the
    /// log. If so, the log has lost its latest records.
    pub fn is_ahead_of(&self, state: &StoreState) -> bool {
        self.0.last_session > state.last_session
    }

    pub(super) fn pages(&self) -> impl Iterator<Item = &Page> {
        self.0.sessions.values().flat_map(|record| record.pages())
    }
}

fn without_messages(record: &SessionRecord) -> SessionRecord {
    let mut copy = SessionRecord::new(record.client_id.clone(), record.expiry, None);
    copy.identity.clone_from(&record.identity);
    copy.subscriptions.clone_from(&record.subscriptions);
    if let Some(backlog) = &record.backlog {
        let pages = backlog.pages.clone();
        copy.backlog = Some(Box::new(Backlog {
            pages,
            ..Backlog::default()
        }));
    }
    if let Some(progress) = &record.progress {
        let positions = progress.positions.clone();
        copy.progress = Some(Box::new(Progress {
            positions,
            ..Progress::default()
        }));
    }
    copy
}
