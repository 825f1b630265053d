//! Follows the backlog of a session after some of its changes may have been lost.
//!
//! Changes refer to pages by their index, which may be wrong after a gap in the log. A page is therefore only removed if
//! it can be identified. If in doubt, the page is kept, and its messages may be delivered twice.

use std::collections::{HashMap, HashSet, VecDeque};
use std::ops::Range;

use dunlin_journal::{Page, QueueEntry, SessionRecord};
use dunlin_session::MessageId;

use super::numbering::Numbering;
use super::part::{Part, PartKey};

#[derive(Default)]
pub(super) struct UncertainBacklog {
    /// Parts that left the backlog during a gap in the log. Each group comes with the ID of the message that follows it
    /// in the queue.
    overtaken: Vec<(Option<MessageId>, Vec<Part>)>,
    /// Pages of the backlog, and between them the entries that left the tail during a gap in the log.
    body: VecDeque<Part>,
    pub tail: VecDeque<QueueEntry>,
    /// Whether all changes so far agree with the indices of `body`.
    is_aligned: bool,
    /// Messages that have left the queue, with [`QueueEntry::shared`].
    pub delivered: HashSet<(Option<MessageId>, bool)>,
    pub numbering: Option<Numbering>,
}

impl UncertainBacklog {
    /// Continues from the state of a session before a gap.
    pub fn of(record: &SessionRecord) -> Self {
        let backlog = record.backlog.as_deref().cloned().unwrap_or_default();
        UncertainBacklog {
            body: backlog.pages.iter().cloned().map(Part::Page).collect(),
            tail: backlog.tail,
            is_aligned: true,
            numbering: Numbering::of(record),
            ..UncertainBacklog::default()
        }
    }

    /// Applies a change that adds a page, which may replace others.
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

    /// Returns the index of the first old page that `page` replaces. `messages` is the number of messages that `page`
    /// has taken over from old pages.
    fn find_replaced(&self, replaced: &Range<usize>, page: &Page, messages: u64) -> Option<usize> {
        if replaced.is_empty() {
            return None;
        }
        // The rest of a split page takes the place of the whole one.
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
    pub fn discard(&mut self, pages: Range<usize>, from_tail: &[MessageId]) {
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

    /// Removes a page that has moved into the queue, where it begins with the message `first`.
    pub fn load_page(&mut self, page: &Page, first: MessageId) {
        match self.body.iter().position(|part| part.page() == Some(page)) {
            Some(index) => {
                self.mark_overtaken(index, Some(first));
                self.body.pop_front();
            }
            None => self.is_aligned = false,
        }
    }

    /// Removes and returns entries that move from the tail into the queue.
    pub fn load_tail(&mut self, messages: &[MessageId]) -> Vec<QueueEntry> {
        let entries = self.take_front(messages);
        self.mark_overtaken(
            self.body.len(),
            entries.first().and_then(|entry| entry.message),
        );
        entries
    }

    /// Notes that a message has entered the queue directly, so it follows the whole backlog.
    pub fn bypass(&mut self, message: Option<MessageId>) {
        self.body.extend(self.tail.drain(..).map(Part::Entry));
        self.mark_overtaken(self.body.len(), message);
    }

    fn mark_overtaken(&mut self, parts: usize, next: Option<MessageId>) {
        if parts > 0 {
            self.overtaken
                .push((next, self.body.drain(..parts).collect()));
        }
    }

    /// Removes and returns entries that were the first ones of the tail. Older entries must have left the tail during a
    /// gap in the log.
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

    /// Removes and returns entries from any place in the tail.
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

    /// Adds the pages from a copy of the backlog for which `is_wanted` returns `true`, each after its predecessor in
    /// the copy.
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

    /// Returns all messages of the session, oldest first.
    pub fn into_parts(self, mut queue: VecDeque<QueueEntry>) -> Vec<Part> {
        let is_needed = |part: &Part| match part {
            Part::Entry(entry) => !self.delivered.contains(&(entry.message, entry.shared)),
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
