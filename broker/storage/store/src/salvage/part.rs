//! The messages of a session as one sequence.

use dunlin_journal::{Page, QueueEntry, SessionRecord};
use dunlin_session::MessageId;

/// Successive messages of a session.
#[derive(Clone)]
pub(super) enum Part {
    Entry(QueueEntry),
    Page(Page),
}

/// Identity of a [`Part`] within its session.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum PartKey {
    Entry(Option<MessageId>),
    Page(Page),
}

impl Part {
    /// Returns the queue and the backlog of a session, oldest first.
    pub fn all_of(record: &SessionRecord) -> impl Iterator<Item = Part> {
        let queue = record.queue.iter().cloned().map(Part::Entry);
        queue.chain(Part::backlog_of(record))
    }

    pub fn backlog_of(record: &SessionRecord) -> impl Iterator<Item = Part> {
        record.backlog.iter().flat_map(|backlog| {
            let pages = backlog.pages.iter().cloned().map(Part::Page);
            pages.chain(backlog.tail.iter().cloned().map(Part::Entry))
        })
    }

    pub fn key(&self) -> PartKey {
        match self {
            Part::Entry(entry) => PartKey::Entry(entry.message),
            Part::Page(page) => PartKey::Page(page.clone()),
        }
    }

    pub fn page(&self) -> Option<&Page> {
        match self {
            Part::Entry(_) => None,
            Part::Page(page) => Some(page),
        }
    }

    pub fn messages(&self) -> u64 {
        self.page().map_or(1, |page| page.messages.into())
    }
}
