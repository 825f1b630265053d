//! List of the places where the messages of a session are, for a copy that reads them part by part.

use dunlin_session::{Delivery, SessionId};

use crate::backlog_files::FilePin;
use crate::{Page, PageList, QueueEntry, StoreState};

/// Messages of a session at one moment. Its pages stay readable until it is dropped.
#[derive(Debug, Default)]
pub struct QueueSnapshot {
    /// Offset of the oldest message, or 0 if the messages have no [`Offsets`](crate::Offsets).
    pub first_offset: u64,
    /// The messages, oldest first.
    pub parts: Vec<QueuePart>,
    /// Index in `parts` at which the messages of the session's in-memory queue end, and those of its backlog begin.
    pub backlog_start: usize,
    _pin: FilePin,
}

/// Successive messages of a [`QueueSnapshot`].
#[derive(Debug)]
pub enum QueuePart {
    /// A message in memory, or `None` if it is damaged.
    Memory(Option<Delivery>),
    Page(Page),
}

/// Pinned messages of a session, from which a [`QueueSnapshot`] is made. The cost of pinning doesn't grow with the number
/// of pages.
#[derive(Debug)]
pub struct PinnedQueue {
    first_offset: u64,
    queue: Vec<QueuePart>,
    pages: PageList,
    tail: Vec<QueuePart>,
    pin: FilePin,
}

impl PinnedQueue {
    /// Pins the current messages of a session. Returns `None` if there is no such session.
    pub fn of(state: &mut StoreState, session: SessionId) -> Option<Self> {
        let record = state.sessions.get(&session)?;
        let in_memory = |entry: &QueueEntry| {
            let message = entry.message.and_then(|id| state.message(id));
            QueuePart::Memory(message.map(|message| entry.to_delivery(message.clone())))
        };
        let backlog = record.backlog.as_deref();
        let tail = backlog.iter().flat_map(|backlog| &backlog.tail);
        Some(PinnedQueue {
            first_offset: record.offsets().map_or(0, |offsets| offsets.first),
            queue: record.queue.iter().map(in_memory).collect(),
            pages: backlog
                .map(|backlog| backlog.pages.clone())
                .unwrap_or_default(),
            tail: tail.map(in_memory).collect(),
            pin: state.files.pin(),
        })
    }

    /// Lists the parts. Call it while the store isn't locked.
    pub fn into_snapshot(self) -> QueueSnapshot {
        let pages = self.pages.iter();
        self.pin
            .protect_only_these_files(pages.clone().map(|page| page.file).collect());
        let mut parts = self.queue;
        let backlog_start = parts.len();
        parts.extend(pages.cloned().map(QueuePart::Page));
        parts.extend(self.tail);
        QueueSnapshot {
            first_offset: self.first_offset,
            parts,
            backlog_start,
            _pin: self.pin,
        }
    }
}
