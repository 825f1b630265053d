//! Reads a store without a broker and without modifying it.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use dunlin_journal::{SessionRecord, StoreState};
use dunlin_log::{Disk, OpenError, RecoveryProgress, RecoveryReport, segment_name};
use dunlin_session::Message;
use dunlin_time::WallTime;

use crate::page_reader::PageReader;
use crate::recovery;

/// All live data of a store, read into memory.
pub struct StoreContents {
    /// Number and size of the log files, and whether a write was interrupted.
    pub found: RecoveryReport,
    pub state: StoreState,
    /// Number of messages lost to damage, by the number of the damaged backlog file. Only counts messages that had
    /// already been loaded from the file into a client's queue for delivery when the broker stopped. They are missing
    /// from `state`.
    pub damaged_in_queues: BTreeMap<u64, usize>,
}

/// Amount of live data in a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreTotals {
    pub sessions: usize,
    /// Number of expired sessions, which the broker removes when it starts.
    pub expired_sessions: usize,
    /// Number of messages in the queues of all sessions, including those in flight. A message in several queues counts
    /// several times.
    pub queued: usize,
    /// Number of expired messages in queues, which are not delivered any more, without those in backlogs.
    pub queued_expired: usize,
    /// Number of retained messages, including expired ones.
    pub retained: usize,
    pub retained_expired: usize,
    /// Number of different stored messages, without those in the pages of backlogs. A message in several queues counts
    /// once.
    pub messages: usize,
    /// Approximate size of the live data in the log.
    pub live_bytes: u64,
}

/// Reads a store without modifying it.
///
/// # Errors
/// Same errors as [`DiskStore::open`](crate::DiskStore::open).
pub fn inspect(
    storage: &dyn Disk,
    progress: &mut dyn FnMut(RecoveryProgress),
) -> Result<StoreContents, OpenError> {
    let mut state = StoreState::recovering();
    let mut scratch = Vec::new();
    let found = dunlin_log::inspect(
        storage,
        &mut |segment, record| {
            let read = state.read(record, segment, &mut scratch);
            Ok(read?)
        },
        progress,
    )?;
    let damaged_in_queues = recovery::finish(&mut state, storage, found.segments.1)?;
    Ok(StoreContents {
        found,
        state,
        damaged_in_queues,
    })
}

impl StoreContents {
    /// Reads all pages of backlogs. Returns the number of damaged messages in each file that has some.
    ///
    /// # Errors
    /// The disk failed.
    pub fn damaged_backlogs(&self, disk: &dyn Disk) -> io::Result<BTreeMap<String, usize>> {
        let sessions = self.state.sessions.values();
        let mut pages = Vec::from_iter(sessions.flat_map(|record| record.pages()));
        pages.sort_unstable_by_key(|page| (page.file, page.offset));
        let mut reader = PageReader::default();
        let mut damaged = BTreeMap::new();
        for (&file, &messages) in &self.damaged_in_queues {
            damaged.insert(segment_name(file), messages);
        }
        for page in pages {
            for _ in reader
                .read(disk, page)?
                .iter()
                .filter(|entry| entry.is_none())
            {
                *damaged.entry(segment_name(page.file)).or_default() += 1;
            }
        }
        Ok(damaged)
    }

    /// Counts the live data. Sessions and messages that have expired at `now` are included, and also counted
    /// separately.
    pub fn totals(&self, now: WallTime) -> StoreTotals {
        let state = &self.state;
        let expired = |message: &Message| message.expires().is_some_and(|at| at <= now);
        let retained = state.retained.iter().map(|(_, message)| message);
        let mut totals = StoreTotals {
            sessions: state.sessions.len(),
            retained: state.retained.len(),
            retained_expired: retained.filter(|message| expired(message)).count(),
            messages: state.messages.len(),
            live_bytes: state.live_bytes + state.files.used_bytes(),
            ..StoreTotals::default()
        };
        for session in state.sessions.values() {
            totals.expired_sessions += usize::from(is_expired(session, now));
            totals.queued += session.queued_messages();
            let messages = session.queue.iter().filter_map(|entry| entry.message);
            let messages = messages.filter_map(|id| state.message(id));
            totals.queued_expired += messages.filter(|message| expired(message)).count();
        }
        totals
    }
}

fn is_expired(session: &SessionRecord, now: WallTime) -> bool {
    let expiry = Duration::from_secs(session.expiry.into());
    session.expiry != u32::MAX
        && session
            .disconnected_at()
            .is_some_and(|at| at + expiry <= now)
}
