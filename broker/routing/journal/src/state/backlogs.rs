//! Effect of changes on backlogs, and the changes that move their messages.

use std::collections::VecDeque;
use std::ops::Range;

use dunlin_codec::Qos;
use dunlin_session::{Message, MessageId, SessionId};

use super::{StoreState, StoredMessage, message_bytes};
use crate::{
    Amount, Backlog, Change, DeliveryState, EntryKey, LoadedPage, MessageSource, Page, PageEntry,
    QueueEntry,
};

/// Approximate memory that the store and the router need for each queue entry, in bytes.
const ENTRY_MEMORY_BYTES: u64 = 64;

impl StoreState {
    /// Returns the backlog of a session, if it has one.
    pub fn backlog(&self, session: SessionId) -> Option<&Backlog> {
        self.sessions.get(&session)?.backlog.as_deref()
    }

    /// Returns the sizes of the parts of a backlog.
    pub fn backlog_amounts<'s>(
        &'s self,
        backlog: &'s Backlog,
    ) -> impl Iterator<Item = Amount> + 's {
        let tail = self
            .tail(backlog)
            .map(|entry| Amount::one(entry.memory_bytes()));
        backlog.pages.iter().map(Amount::from).chain(tail)
    }

    /// Returns the messages in the tail of a backlog, oldest first.
    pub fn tail<'s>(&'s self, backlog: &'s Backlog) -> impl Iterator<Item = PageEntry> + 's {
        self.tail_from(backlog, 0)
    }

    /// Like [`StoreState::tail`], from the entry with this index on.
    pub fn tail_from<'s>(
        &'s self,
        backlog: &'s Backlog,
        first: usize,
    ) -> impl Iterator<Item = PageEntry> + 's {
        backlog.tail.range(first..).filter_map(|entry| {
            let id = entry.message?;
            Some(PageEntry {
                message: self.message(id)?.clone(),
                entry: entry.clone(),
                source: MessageSource::Log(id),
            })
        })
    }

    /// Returns the amount of the oldest messages in a tail that together need at least `bytes` of memory.
    pub fn amount_at_start_of_tail(&self, backlog: &Backlog, bytes: usize) -> Amount {
        let mut amount = Amount::default();
        for entry in &backlog.tail {
            if amount.bytes >= bytes {
                break;
            }
            if let Some(message) = entry.message.and_then(|id| self.message(id)) {
                amount =
                    amount + Amount::one(message.memory_bytes() + entry.identifiers.memory_bytes());
            }
        }
        amount
    }

    /// Returns the approximate memory that all tails need, in bytes.
    pub fn tail_bytes(&self) -> u64 {
        self.tail_bytes
    }

    /// Returns the approximate memory that all messages and queue entries need, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        self.live_bytes + self.references * ENTRY_MEMORY_BYTES
    }

    /// Returns the change that moves the first page of a backlog into the queue, and assigns IDs to its messages.
    /// `content` has `None` for each damaged message.
    pub fn load_page(
        &self,
        session: SessionId,
        page: Page,
        content: &[Option<PageEntry>],
    ) -> Change<'static> {
        debug_assert_eq!(content.len(), page.messages as usize);
        let first = MessageId::from_u64(self.last_message + 1).expect("the sum is at least 1");
        let loaded = LoadedPage { page, first };
        let mut entries = Vec::new();
        let mut messages = Vec::new();
        for (id, content) in loaded.ids().zip(content) {
            if let Some(PageEntry { message, entry, .. }) = content {
                message.set_id(id);
                messages.push(message.clone());
                entries.push(QueueEntry {
                    message: Some(id),
                    ..entry.clone()
                });
            }
        }
        Change::PageLoaded {
            session,
            loaded,
            entries,
            messages,
        }
    }

    /// Returns the pages that recovery must read from their files. The log records that these pages were moved into a
    /// queue that still needs their messages, but doesn't contain the messages themselves. Pass each page with its
    /// content to [`StoreState::restore_messages_from_page`] before [`StoreState::finish_recovery`].
    pub fn pages_to_read_for_recovery(&self) -> Vec<LoadedPage> {
        let is_unread = |id| {
            let stored = self.messages.get(&id);
            stored.is_some_and(|stored| stored.references > 0 && stored.message.is_none())
        };
        let loaded = self
            .segments
            .values()
            .flat_map(|contents| &contents.loaded_pages);
        loaded
            .filter(|page| page.ids().any(is_unread))
            .cloned()
            .collect()
    }

    /// Adds the content of a loaded page. Removes damaged messages from the queues, and returns their number.
    pub fn restore_messages_from_page(
        &mut self,
        loaded: &LoadedPage,
        content: impl IntoIterator<Item = Option<Message>>,
    ) -> usize {
        let mut damaged = Vec::new();
        for (id, message) in loaded.ids().zip(content) {
            let stored = self.messages.get_mut(&id);
            let Some(stored) =
                stored.filter(|stored| stored.references > 0 && stored.message.is_none())
            else {
                continue;
            };
            match message {
                Some(message) => {
                    message.set_id(id);
                    self.live_bytes += message_bytes(&message);
                    stored.message = Some(message);
                }
                None => damaged.push(id),
            }
        }
        if !damaged.is_empty() {
            self.remove_from_queues(&damaged);
        }
        damaged.len()
    }

    /// Removes messages from all queues. `sorted` contains their IDs.
    fn remove_from_queues(&mut self, sorted: &[MessageId]) {
        let is_removed = |id| sorted.binary_search(&id).is_ok();
        let mut changes = Vec::new();
        for (&session, record) in &self.sessions {
            for entry in record
                .queue
                .iter()
                .filter(|entry| entry.message.is_some_and(is_removed))
            {
                let message = entry.message;
                let group = entry.group;
                changes.push(match entry.state {
                    // The client may have the message, so its packet ID must still be released.
                    DeliveryState::Sent(packet_id) if entry.qos == Qos::ExactlyOnce => {
                        Change::PubrecReceived { session, packet_id }
                    }
                    _ => Change::Dequeued {
                        session,
                        entry: EntryKey { message, group },
                    },
                });
            }
        }
        let newest_segment = self.segments.keys().next_back().copied().unwrap_or(0);
        self.apply(changes, newest_segment);
    }

    /// Applies [`Change::PageStored`].
    pub(super) fn page_stored(
        &mut self,
        session: SessionId,
        replaced: Range<usize>,
        from_tail: &[MessageId],
        page: Option<Page>,
    ) {
        let added = page.as_ref().map_or(0, |page| page.messages.into());
        let (taken, last_position) = self.take_tail(session, from_tail);
        let in_pages = self.replace_pages(session, replaced, page, last_position);
        self.adjust_stream_offset_range(session, added, in_pages + taken.len() as u64);
        let ids = taken.iter().filter_map(|entry| entry.message);
        self.feeds
            .adjust_tenant_bytes(session, ids.clone(), &self.messages, -1);
        for id in ids {
            self.release(id);
        }
    }

    /// Applies [`Change::TailLoaded`].
    pub(super) fn tail_loaded(&mut self, session: SessionId, messages: &[MessageId]) {
        let (entries, _) = self.take_tail(session, messages);
        self.extend_queue(session, entries);
    }

    /// Applies [`Change::PageLoaded`].
    pub(super) fn page_loaded(
        &mut self,
        session: SessionId,
        loaded: LoadedPage,
        (entries, messages): (Vec<QueueEntry>, Vec<Message>),
        segment: u64,
    ) {
        // Records the page and its messages even if the session is unknown. During recovery, that happens if compaction
        // has moved the session to a snapshot later in the log, and this snapshot may refer to the page's messages.
        let contents = self.segments.entry(segment).or_default();
        contents.loaded_pages.push(loaded.clone());
        self.files
            .keep_file_until_log_segment_is_dropped(loaded.page.file, segment);
        let last = loaded.first.get() - 1 + u64::from(loaded.page.messages);
        self.last_message = self.last_message.max(last);
        let is_known = self.sessions.contains_key(&session);
        let mut messages = messages.into_iter();
        for id in entries.iter().filter_map(|entry| entry.message) {
            let stored = self.messages.get_or_insert_with(id, StoredMessage::default);
            stored.segment = segment;
            if is_known {
                stored.references += 1;
                self.references += 1;
            }
            if let Some(message) = messages.next() {
                self.live_bytes += message_bytes(&message);
                stored.message = Some(message);
            }
            contents.messages.push(id);
            if !is_known && !self.recovering {
                self.touched.push(id);
            }
        }
        let in_page = self.replace_pages(session, 0..1, None, None);
        let ids = entries.iter().filter_map(|entry| entry.message);
        self.feeds
            .adjust_tenant_bytes(session, ids, &self.messages, 1);
        self.adjust_stream_offset_range(session, entries.len() as u64, in_page);
        self.extend_queue(session, entries);
    }

    fn adjust_stream_offset_range(&mut self, session: SessionId, added: u64, removed: u64) {
        if let Some(record) = self.sessions.get_mut(&session) {
            record.adjust_stream_offset_range(added, removed);
        }
    }

    fn extend_queue(&mut self, session: SessionId, entries: Vec<QueueEntry>) {
        let Some(record) = self.sessions.get_mut(&session) else {
            return;
        };
        let bytes: u64 = entries.iter().map(QueueEntry::bytes).sum();
        record.bytes += bytes;
        self.live_bytes += bytes;
        let state = DeliveryState::Pending;
        let pending = entries
            .into_iter()
            .map(|entry| QueueEntry { state, ..entry });
        record.queue.extend(pending);
    }

    /// Replaces pages of a backlog, and returns the number of messages in the replaced pages. `last_taken` is the
    /// position of the last message that has moved from the tail into the new page.
    fn replace_pages(
        &mut self,
        session: SessionId,
        replaced: Range<usize>,
        page: Option<Page>,
        last_taken: Option<u64>,
    ) -> u64 {
        let Some(record) = self.sessions.get_mut(&session) else {
            return 0;
        };
        let mut messages = 0;
        let before = record.bytes;
        let has_offsets = record.offsets().is_some();
        let pages = &mut record.backlog.get_or_insert_default().pages;
        debug_assert!(
            replaced.end <= pages.len(),
            "the backlog lacks the pages {replaced:?}"
        );
        if let Some(index) = self.feeds.get_mut(session) {
            index.replace_pages(pages, replaced.clone(), page.as_ref(), last_taken);
        }
        let start = replaced.start;
        for _ in replaced {
            let Some(page) = pages.remove(start) else {
                break;
            };
            self.files.remove_page(&page);
            self.node_queues
                .adjust_tenant_bytes_by_page(session, &page, -1);
            messages += u64::from(page.messages);
            record.bytes -= Page::RECORD_BYTES;
        }
        if let Some(page) = page {
            self.files.add_page(&page);
            self.node_queues
                .adjust_tenant_bytes_by_page(session, &page, 1);
            record.bytes += Page::RECORD_BYTES;
            pages.insert(start, page);
        }
        if has_offsets && let Some(index) = self.feeds.get_mut(session) {
            index.update_times(pages, start);
        }
        record.backlog.take_if(|backlog| backlog.is_empty());
        self.live_bytes = self.live_bytes - before + record.bytes;
        messages
    }

    /// Removes the entries for `messages` from the tail of a session's backlog (the part that isn't written to pages
    /// yet). Returns the entries and, if the session has a [`FeedIndex`](crate::FeedIndex), the highest position that
    /// they had in it. Doesn't decrease the reference counts of the messages.
    fn take_tail(
        &mut self,
        session: SessionId,
        messages: &[MessageId],
    ) -> (Vec<QueueEntry>, Option<u64>) {
        let Some(record) = self.sessions.get_mut(&session) else {
            return (Vec::new(), None);
        };
        let Some(backlog) = &mut record.backlog else {
            return (Vec::new(), None);
        };
        let mut index = self.feeds.get_mut(session);
        let mut last_position = None;
        let mut take = |id: &MessageId| {
            let at = find_in_tail(&backlog.tail, *id)?;
            let position = index.as_mut().and_then(|index| index.remove_tail(at));
            last_position = last_position.max(position);
            backlog.tail.remove(at)
        };
        let taken: Vec<_> = messages.iter().filter_map(&mut take).collect();
        if backlog.tail.is_empty() {
            backlog.tail.shrink_to_fit();
            self.with_tail.remove(&session);
        }
        record.backlog.take_if(|backlog| backlog.is_empty());
        let bytes: u64 = taken.iter().map(QueueEntry::bytes).sum();
        record.bytes -= bytes;
        self.live_bytes -= bytes;
        for id in taken.iter().filter_map(|entry| entry.message) {
            self.release_tail_entry(id);
            if let Some(message) = self
                .messages
                .get(&id)
                .and_then(|stored| stored.message.as_ref())
            {
                self.node_queues.count_message(session, message, -1);
            }
        }
        (taken, last_position)
    }

    /// Adds the pages and the tail of a new session's backlog to the accounting of files and memory.
    pub(super) fn add_backlog(&mut self, session: SessionId, backlog: &Backlog) {
        for page in backlog.pages.iter() {
            self.files.add_page(page);
        }
        for id in backlog.tail.iter().filter_map(|entry| entry.message) {
            self.add_references(id, 1);
            self.count_tail_entries(id, 1);
            self.with_tail.insert(session);
        }
    }

    /// Frees the backlog of a session that is removed.
    pub(super) fn remove_backlog(&mut self, session: SessionId, backlog: &Backlog) {
        if backlog.pages.is_long() && !self.recovering {
            self.files.remove_later(backlog.pages.clone());
        } else {
            for page in backlog.pages.iter() {
                self.files.remove_page(page);
            }
        }
        for id in backlog.tail.iter().filter_map(|entry| entry.message) {
            self.release_tail_entry(id);
            self.release(id);
        }
        if !backlog.tail.is_empty() {
            self.with_tail.remove(&session);
        }
    }

    /// Records that a message was added `count` times to the tails of backlogs (the parts that aren't written to pages
    /// yet), and updates the total memory use of the tails.
    pub(super) fn count_tail_entries(&mut self, id: MessageId, count: u32) {
        if let Some(stored) = self.messages.get_mut(&id) {
            let before = tail_bytes(stored.message.as_ref(), stored.in_tails);
            stored.in_tails += count;
            self.tail_bytes += tail_bytes(stored.message.as_ref(), stored.in_tails) - before;
        }
    }

    fn release_tail_entry(&mut self, id: MessageId) {
        if let Some(stored) = self.messages.get_mut(&id) {
            let before = tail_bytes(stored.message.as_ref(), stored.in_tails);
            stored.in_tails -= 1;
            let freed = before - tail_bytes(stored.message.as_ref(), stored.in_tails);
            // While a log is read, the content of a message can follow its entries, so tails are measured at the end.
            if !self.recovering {
                self.tail_bytes -= freed;
            }
        }
    }

    /// Computes [`StoreState::tail_bytes`] from the messages.
    pub(crate) fn recompute_unpaged_backlog_bytes(&mut self) {
        let stored = self.messages.values();
        let each = stored.map(|stored| tail_bytes(stored.message.as_ref(), stored.in_tails));
        self.tail_bytes = each.sum();
    }
}

/// Returns the index of the first entry with this message.
fn find_in_tail(tail: &VecDeque<QueueEntry>, id: MessageId) -> Option<usize> {
    let is_wanted = |entry: &QueueEntry| entry.message == Some(id);
    if is_wanted(tail.front()?) {
        return Some(0);
    }
    if is_wanted(tail.back()?) {
        return Some(tail.len() - 1);
    }
    // A binary search is tried first, because the IDs usually ascend. A large record or a message that is queued again
    // can break this order.
    let at = tail.partition_point(|entry| entry.message < Some(id));
    if tail.get(at).is_some_and(is_wanted) {
        return Some(at);
    }
    tail.iter().position(is_wanted)
}

/// Returns the memory that a message with this number of entries in tails needs.
fn tail_bytes(message: Option<&Message>, entries: u32) -> u64 {
    let message = message.filter(|_| entries > 0);
    message.map_or(0, message_bytes) + u64::from(entries) * ENTRY_MEMORY_BYTES
}
