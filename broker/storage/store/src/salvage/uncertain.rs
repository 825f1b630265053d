//! Follows the backlog of a session after some of its changes may have been lost.
//!
//! Changes refer to pages by their index, which may be wrong after a gap in the log. A page is therefore only removed if
//! it can be identified. If in doubt, the page is kept, and its messages may be delivered twice.

use std::collections::{HashMap, HashSet, VecDeque};
use std::num::NonZeroU32;
use std::ops::Range;

use dunlin_journal::{Page, QueueEntry, SessionRecord};
use dunlin_session::MessageId;

use super::numbering::Numbering;
use super::part::{Part, PartKey};

#[derive(Default)]
pub(super) struct UncertainBacklog {
    /// Pages and entries that were still listed in the backlog when a newer message entered the queue, so lost log
    /// records must have removed them. They are kept in case they weren't delivered. Each list comes with the ID of
    /// that newer message, before which it is put back into the queue.
    overtaken: Vec<(Option<MessageId>, Vec<Part>)>,
    /// The older part of the backlog, in order: its pages, and single messages that lost log records must have moved to
    /// pages that are now unknown.
    body: VecDeque<Part>,
    pub tail: VecDeque<QueueEntry>,
    /// Whether the page indices in all replayed log records have matched the positions of the pages in `body`. Once
    /// they differ, records were lost, and pages are no longer removed by index.
    is_aligned: bool,
    /// Messages that were delivered and removed from the queue, each as a pair of its ID and its [`QueueEntry::group`].
    pub delivered: HashSet<(Option<MessageId>, Option<NonZeroU32>)>,
    pub numbering: Option<Numbering>,
}

impl UncertainBacklog {
    /// Starts to track a session's backlog when the replay reaches a damaged part of the log. `record` is the state of
    /// the session just before the damage.
    pub fn from_session_before_damage(record: &SessionRecord) -> Self {
        let backlog = record.backlog.as_deref().cloned().unwrap_or_default();
        UncertainBacklog {
            body: backlog.pages.iter().cloned().map(Part::Page).collect(),
            tail: backlog.tail,
            is_aligned: true,
            numbering: Numbering::of(record),
            ..UncertainBacklog::default()
        }
    }

    /// Replays a `PageStored` log record: inserts `page` into the backlog in place of the pages at the indices
    /// `replaced`. `from_tail` lists the messages that moved into the page from the backlog's in-memory tail.
    pub fn store_page(&mut self, replaced: Range<usize>, from_tail: &[MessageId], page: Page) {
        if !from_tail.is_empty() {
            self.take_front(from_tail);
            if replaced.end != self.body.len() {
                self.is_aligned = false;
            }
        }
        let moved = u64::from(page.messages).saturating_sub(from_tail.len() as u64);
        let index = if let Some(start) = self.find_replaced(&replaced, &page, moved) {
            self.body.drain(start..start + replaced.len());
            start
        } else if !from_tail.is_empty() {
            self.body.len()
        } else if replaced == (0..0) {
            0
        } else {
            let is_later = |part: &Part| {
                part.page()
                    .is_some_and(|other| other.accepted_ms > page.accepted_ms)
            };
            self.body
                .iter()
                .position(is_later)
                .unwrap_or(self.body.len())
        };
        if index != replaced.start {
            self.is_aligned = false;
        }
        self.body.insert(index, Part::Page(page));
    }

    /// Finds the pages that were merged or rewritten into the new `page`, and returns the index of the first one in
    /// `body`. `replaced` has their indices according to the log record, which may be wrong after lost records.
    /// `messages` is the number of messages that `page` took over from them.
    fn find_replaced(&self, replaced: &Range<usize>, page: &Page, messages: u64) -> Option<usize> {
        if replaced.is_empty() {
            return None;
        }
        // When a declared queue takes some messages out of a page, the others form a new page with the same file and
        // offset. So an old page at that file and offset is the one being replaced.
        let is_same_list = |old: &Page| (old.file, old.offset) == (page.file, page.offset);
        if let Some(index) = self
            .body
            .iter()
            .position(|part| part.page().is_some_and(is_same_list))
        {
            return Some(index);
        }
        let fits = |start: &usize| {
            let parts = self.body.iter().skip(*start).take(replaced.len());
            let pages = Vec::from_iter(parts.filter_map(Part::page));
            let total: u64 = pages.iter().map(|old| u64::from(old.messages)).sum();
            pages.len() == replaced.len()
                && pages[0].accepted_ms == page.accepted_ms
                && total == messages
        };
        // Pages with the same time and size can't be told apart.
        let mut starts = (0..self.body.len()).filter(fits);
        let start = starts.next()?;
        let is_unique = starts.next().is_none();
        is_unique.then_some(start)
    }

    /// Applies a change that drops pages or entries of the tail.
    pub fn drop_pages_and_tail_messages(&mut self, pages: Range<usize>, from_tail: &[MessageId]) {
        self.take(from_tail);
        if pages.is_empty() {
            return;
        }
        // A drop in the middle is not applied: if lost records have removed pages from the front, an index in the
        // middle refers to an older page that is still needed.
        let is_at_an_end = pages.start == 0 || pages.end == self.body.len();
        if !is_at_an_end || pages.end > self.body.len() {
            self.is_aligned = false;
        }
        if self.is_aligned {
            self.body.drain(pages);
        }
    }

    /// Replays the loading of a page into the session's queue, by removing the page from the backlog. `first` is the ID
    /// that the page's first message has in the queue.
    pub fn load_page(&mut self, page: &Page, first: MessageId) {
        match self.body.iter().position(|part| part.page() == Some(page)) {
            Some(index) => {
                self.move_oldest_parts_before_message(index, Some(first));
                self.body.pop_front();
            }
            None => self.is_aligned = false,
        }
    }

    /// Replays the loading of messages from the backlog's tail (its newest messages, not yet in pages) into the
    /// session's queue. Removes their entries from the tail, and returns them.
    pub fn take_tail_entries_loaded_into_queue(
        &mut self,
        messages: &[MessageId],
    ) -> Vec<QueueEntry> {
        let entries = self.take_front(messages);
        self.move_oldest_parts_before_message(
            self.body.len(),
            entries.first().and_then(|entry| entry.message),
        );
        entries
    }

    /// Notes that a new message went straight into the session's queue. That only happens when the backlog is empty, so
    /// everything still listed in the backlog is older, and is ordered before this message.
    pub fn note_message_queued_directly(&mut self, message: Option<MessageId>) {
        self.body.extend(self.tail.drain(..).map(Part::Entry));
        self.move_oldest_parts_before_message(self.body.len(), message);
    }

    fn move_oldest_parts_before_message(&mut self, parts: usize, next: Option<MessageId>) {
        if parts > 0 {
            self.overtaken
                .push((next, self.body.drain(..parts).collect()));
        }
    }

    /// Removes and returns the entries of `messages`, which a log record describes as the oldest in the backlog's tail
    /// (the messages not yet in pages). If the tail still has older entries, the records that removed them were lost,
    /// so they are moved to `body`.
    fn take_front(&mut self, messages: &[MessageId]) -> Vec<QueueEntry> {
        let taken = self.take(messages);
        let first = messages.first().copied();
        let older = self
            .tail
            .iter()
            .take_while(|entry| entry.message < first)
            .count();
        if older > 0 {
            self.is_aligned = false;
        }
        self.body.extend(self.tail.drain(..older).map(Part::Entry));
        taken
    }

    /// Removes and returns the entries of `messages` from the backlog's tail (its newest messages, not yet in pages),
    /// wherever they are in it.
    pub fn take(&mut self, messages: &[MessageId]) -> Vec<QueueEntry> {
        let take = |id: &MessageId| {
            let index = self
                .tail
                .iter()
                .position(|entry| entry.message == Some(*id))?;
            self.tail.remove(index)
        };
        messages.iter().filter_map(take).collect()
    }

    /// Adds missing pages to this backlog from `copied`, the list of pages in the spare copy of the session data. Only
    /// adds a page if `is_wanted` returns `true` for it, and inserts it after the page that precedes it in `copied`.
    pub fn add_pages(&mut self, copied: &[Page], is_wanted: impl Fn(&Page) -> bool) {
        let present: HashSet<_> = self.body.iter().map(Part::key).collect();
        let mut following = HashMap::<Option<PartKey>, Vec<Part>>::new();
        let mut previous = None;
        for page in copied {
            if present.contains(&PartKey::Page(page.clone())) {
                previous = Some(PartKey::Page(page.clone()));
            } else if is_wanted(page) {
                following
                    .entry(previous.clone())
                    .or_default()
                    .push(Part::Page(page.clone()));
            }
        }
        let mut body = following.remove(&None).unwrap_or_default();
        for part in self.body.drain(..) {
            let added = following.remove(&Some(part.key()));
            body.push(part);
            body.extend(added.into_iter().flatten());
        }
        self.body = body.into();
    }

    /// Merges the session's `queue` and this backlog into one list, oldest first. Each element is a single message or a
    /// page of messages.
    pub fn into_parts(self, mut queue: VecDeque<QueueEntry>) -> Vec<Part> {
        let is_needed = |part: &Part| match part {
            Part::Entry(entry) => !self.delivered.contains(&(entry.message, entry.group)),
            Part::Page(_) => true,
        };
        let mut parts = Vec::new();
        for (next, overtaken) in self.overtaken {
            let before = match next {
                Some(_) => queue.iter().position(|entry| entry.message == next),
                None => Some(queue.len()),
            };
            parts.extend(queue.drain(..before.unwrap_or(0)).map(Part::Entry));
            parts.extend(overtaken.into_iter().filter(is_needed));
        }
        parts.extend(queue.into_iter().map(Part::Entry));
        let tail = self.tail.into_iter().map(Part::Entry);
        parts.extend(self.body.into_iter().chain(tail).filter(is_needed));
        parts
    }
}
