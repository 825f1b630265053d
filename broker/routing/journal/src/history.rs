//! Access to the messages of a session by offset and time, without removing them from the session.

use std::sync::Arc;

use dunlin_session::{Message, SessionId};

use crate::{Backlog, FeedIndex, Offsets, Page, QueueEntry, SessionRecord, StoreState};

/// Messages of a session with [`Offsets`]: those in its queue, in the pages of its backlog, and in its tail.
#[derive(Clone, Copy)]
pub struct History<'s> {
    state: &'s StoreState,
    record: &'s SessionRecord,
    index: &'s FeedIndex,
    pub offsets: Offsets,
}

/// Successive messages of a [`History`].
#[derive(Clone, Debug, Default)]
pub struct Excerpt {
    /// Offset of the first message.
    pub first: u64,
    /// The messages, with `None` for each damaged one.
    pub messages: Arc<[Option<Message>]>,
}

/// Place of a message in a [`History`].
#[derive(Debug)]
pub enum HistoryPart {
    Memory(Excerpt),
    /// The page with the message, and the offset of the page's first message.
    Page(Page, u64),
}

impl<'s> History<'s> {
    /// Returns the history of a session, or `None` if its messages have no offsets.
    pub fn of(state: &'s StoreState, session: SessionId) -> Option<Self> {
        let record = state.sessions.get(&session)?;
        let offsets = record.offsets()?;
        Some(History {
            state,
            record,
            index: state.feeds.get(session)?,
            offsets,
        })
    }

    /// Returns the part with the message at `offset`, or with the oldest message if the requested one is gone. An
    /// excerpt from memory ends once it has reached `max_bytes`.
    pub fn part(&self, offset: u64, max_bytes: usize) -> HistoryPart {
        let Offsets { first, end, .. } = self.offsets;
        let offset = offset.max(first);
        let queue = &self.record.queue;
        if offset - first < queue.len() as u64 {
            return self.excerpt(offset, queue.range((offset - first) as usize..), max_bytes);
        }
        let Some(backlog) = &self.record.backlog else {
            return self.excerpt(offset, [].iter(), max_bytes);
        };
        let remaining = end.saturating_sub(offset);
        if let Some(skipped) = (backlog.tail.len() as u64).checked_sub(remaining) {
            return self.excerpt(offset, backlog.tail.range(skipped as usize..), max_bytes);
        }
        let at = self
            .index
            .page_at(offset.wrapping_add(self.index_position_minus_stream_offset(backlog)));
        debug_assert!(
            at < backlog.pages.len(),
            "the offsets differ from the pages"
        );
        match backlog.pages.get(at) {
            Some(page) => HistoryPart::Page(page.clone(), self.page_start(backlog, at)),
            None => self.excerpt(offset, [].iter(), max_bytes),
        }
    }

    /// Returns the offset at which to start a search for the first message at or after `time_ms`. All messages before
    /// the offset are older. The caller must still skip older messages in the page that starts at the offset, and among
    /// the messages in memory.
    pub fn stream_offset_before_time(&self, time_ms: u64) -> u64 {
        let last_older = self.index.pages_before(time_ms).checked_sub(1);
        match (&self.record.backlog, last_older) {
            (Some(backlog), Some(at)) => self.page_start(backlog, at),
            _ => self.offsets.first,
        }
    }

    /// Returns the offset of the first message in a page.
    fn page_start(&self, backlog: &Backlog, at: usize) -> u64 {
        let position = self.index.page_end(at) - u64::from(backlog.pages[at].messages);
        position.wrapping_sub(self.index_position_minus_stream_offset(backlog))
    }

    /// Returns the constant to subtract (wrapping) from a message's position, its sequence number in the in-memory
    /// index, to get its offset in the stream. The backlog must have pages.
    fn index_position_minus_stream_offset(&self, backlog: &Backlog) -> u64 {
        let position = self.index.page_end(0) - u64::from(backlog.pages[0].messages);
        position.wrapping_sub(self.offsets.first + self.record.queue.len() as u64)
    }

    fn excerpt(
        &self,
        first: u64,
        entries: impl Iterator<Item = &'s QueueEntry>,
        max_bytes: usize,
    ) -> HistoryPart {
        let mut bytes = 0;
        let fits = |message: &Option<&Message>| {
            let had_room = bytes < max_bytes;
            bytes += message.map_or(0, Message::memory_bytes);
            had_room
        };
        let messages = entries.map(|entry| self.message(entry)).take_while(fits);
        let messages = messages.map(Option::<&Message>::cloned).collect();
        HistoryPart::Memory(Excerpt { first, messages })
    }

    fn message(&self, entry: &QueueEntry) -> Option<&'s Message> {
        self.state.message(entry.message?)
    }
}
