//! Drops messages of backlogs without reading them.

use dunlin_journal::{Amount, Change};
use dunlin_router::ports::Urgency;
use dunlin_session::SessionId;

use crate::DiskStore;

/// Selects the end of a backlog from which messages are dropped: the oldest or the newest messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BacklogEnd {
    Oldest,
    Newest,
}

impl DiskStore {
    /// Shortens a queue that is over its limit by `excess`. Drops the oldest page of the session's backlog, unless the
    /// page has both more messages and more bytes than `excess`. If the backlog has no pages and `includes_tail` is
    /// set, drops about `excess.bytes` from its tail (the messages not yet written to pages). Returns the amount
    /// dropped.
    pub(crate) fn discard_excess(
        &self,
        session: SessionId,
        excess: Amount,
        includes_tail: bool,
    ) -> Option<Amount> {
        let first = self
            .journal
            .lock()
            .state
            .backlog(session)?
            .pages
            .front()
            .map(Amount::from);
        let is_covered = match first {
            Some(page) => page.messages <= excess.messages || page.bytes <= excess.bytes,
            None => includes_tail && excess.bytes > 0,
        };
        if !is_covered {
            return None;
        }
        self.discard(session, BacklogEnd::Oldest, excess.bytes)
    }

    /// Drops the page at one end of a backlog. If the tail is at this end, drops about `tail_bytes` of it. Returns the
    /// size of the dropped messages.
    pub(crate) fn discard(
        &self,
        session: SessionId,
        end: BacklogEnd,
        tail_bytes: usize,
    ) -> Option<Amount> {
        let mut journal = self.journal.lock();
        let state = &journal.state;
        let backlog = state.backlog(session)?;
        debug_assert!(!backlog.is_empty(), "an empty backlog was not removed");
        let pages = backlog.pages.len();
        let tail = backlog.tail.len();
        let page = match end {
            BacklogEnd::Oldest if pages > 0 => Some(0),
            BacklogEnd::Newest if tail == 0 => pages.checked_sub(1),
            _ => None,
        };
        let mut amount = page.map_or_else(Amount::default, |at| Amount::from(&backlog.pages[at]));
        let mut from_tail = Vec::new();
        while page.is_none() && amount.bytes < tail_bytes && from_tail.len() < tail {
            let index = match end {
                BacklogEnd::Oldest => from_tail.len(),
                BacklogEnd::Newest => tail - 1 - from_tail.len(),
            };
            let entry = &backlog.tail[index];
            let bytes = state.message(entry.message?)?.memory_bytes();
            amount = amount + Amount::one(bytes + entry.identifiers.memory_bytes());
            from_tail.push(entry.message?);
        }
        let dropped = Change::PageStored {
            session,
            replaced: page.map_or(0..0, |at| at..at + 1),
            from_tail,
            page: None,
        };
        self.append(&mut journal, &[dropped], None, Urgency::Later);
        Some(amount)
    }
}
