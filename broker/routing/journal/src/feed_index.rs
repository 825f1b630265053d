//! Positions and owners of the messages of a declared queue or stream. They are derived from its session, and not stored.
//!
//! Each message of a backlog has a *position*. Positions ascend, and don't change while other messages are written to
//! pages or leave the backlog. Those of a stream have no gaps.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use dunlin_session::Message;
use dunlin_topic::tenant;

use crate::{Backlog, Page, PageList};

/// Receiver of changes to the bytes that tenants have in declared queues and streams.
pub trait TenantMeter: Debug + Send + Sync {
    /// Notes that the total size of `tenant`'s messages has changed by `delta_bytes` in the declared queue or stream
    /// whose session has this client ID.
    fn add(&self, client_id: &str, tenant: &str, delta_bytes: i64);
}

/// In-memory lookup structure for the messages of one declared queue, dead-letter queue or stream. Finds the page that
/// contains a message by position or time, and counts the bytes of each tenant.
#[derive(Debug)]
pub struct FeedIndex {
    client_id: Box<str>,
    /// One entry for each page of the backlog.
    pages: VecDeque<IndexedPage>,
    /// Position (ascending sequence number) of each message in the backlog's tail, which holds the newest messages
    /// until they are written to a page.
    tail: VecDeque<u64>,
    /// Position that the next message gets.
    end: u64,
    /// Sum of [`Page::file_bytes`].
    file_bytes: u64,
    /// Sum of [`Page::memory_bytes`].
    paged_bytes: u64,
    /// Size of each tenant's messages, in memory and in pages.
    tenants: BTreeMap<Box<str>, u64>,
    meter: Option<Arc<dyn TenantMeter>>,
}

#[derive(Clone, Copy, Debug)]
struct IndexedPage {
    /// Position that follows the page.
    end: u64,
    /// Greatest [`Page::accepted_ms`] of this page and all earlier ones. Unlike the pages' own times, it never
    /// decreases.
    latest_ms: u64,
}

impl FeedIndex {
    /// Creates the index of a backlog whose first message gets the position `first`. The caller must
    /// [count](Self::count_message) the messages in memory.
    pub(crate) fn new(
        client_id: &str,
        backlog: Option<&Backlog>,
        first: u64,
        meter: Option<Arc<dyn TenantMeter>>,
    ) -> Self {
        let mut index = FeedIndex {
            client_id: client_id.into(),
            pages: VecDeque::new(),
            tail: VecDeque::new(),
            end: first,
            file_bytes: 0,
            paged_bytes: 0,
            tenants: BTreeMap::new(),
            meter,
        };
        let Some(backlog) = backlog else {
            return index;
        };
        let mut latest_ms = 0;
        for page in backlog.pages.iter() {
            latest_ms = latest_ms.max(page.accepted_ms);
            index.end += u64::from(page.messages);
            let end = index.end;
            index.pages.push_back(IndexedPage { end, latest_ms });
            index.count_page(page, 1);
        }
        for _ in &backlog.tail {
            index.assign_position_to_new_tail_entry();
        }
        index
    }

    /// Returns the size of each tenant's messages.
    pub fn tenants(&self) -> &BTreeMap<Box<str>, u64> {
        &self.tenants
    }

    /// Returns the disk space that a part of the backlog with this size in memory needs.
    pub fn disk_bytes_of(&self, memory_bytes: u64) -> u64 {
        if self.paged_bytes == 0 {
            return memory_bytes;
        }
        let scaled = u128::from(memory_bytes) * u128::from(self.file_bytes);
        (scaled / u128::from(self.paged_bytes)) as u64
    }

    /// Returns the position that the next message gets.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Returns the index of the first page that ends after a position, or the number of pages if there is none.
    pub fn page_at(&self, position: u64) -> usize {
        self.pages.partition_point(|page| page.end <= position)
    }

    /// Returns the position that follows a page.
    pub fn page_end(&self, page: usize) -> u64 {
        self.pages[page].end
    }

    /// Returns a range that contains the positions of a page's messages, and of no other message. The range of the
    /// first page starts at 0.
    pub fn page_range(&self, page: usize) -> Range<u64> {
        let previous = page.checked_sub(1);
        let start = previous.map_or(0, |previous| self.page_end(previous));
        start..self.page_end(page)
    }

    /// Returns the position (ascending sequence number) of each message in the backlog's tail, which holds the newest
    /// messages until they are written to a page.
    pub fn tail(&self) -> &VecDeque<u64> {
        &self.tail
    }

    /// Returns the number of leading pages that all begin before a time.
    pub(crate) fn pages_before(&self, time_ms: u64) -> usize {
        self.pages.partition_point(|page| page.latest_ms < time_ms)
    }

    pub(crate) fn assign_position_to_new_tail_entry(&mut self) {
        self.tail.push_back(self.end);
        self.end += 1;
    }

    /// Removes an entry of the tail, and returns its position.
    pub(crate) fn remove_tail(&mut self, at: usize) -> Option<u64> {
        let position = self.tail.remove(at);
        if self.tail.is_empty() {
            self.tail.shrink_to_fit();
        }
        position
    }

    /// Updates the index before the pages in `replaced` are replaced with `new`. `last_taken` is the position of the
    /// last message that moves from the tail into `new`.
    pub(crate) fn replace_pages(
        &mut self,
        pages: &PageList,
        replaced: Range<usize>,
        new: Option<&Page>,
        last_taken: Option<u64>,
    ) {
        debug_assert_eq!(pages.len(), self.pages.len(), "the index lacks pages");
        let end = match last_taken {
            Some(position) => position + 1,
            None if !replaced.is_empty() => self.page_end(replaced.end - 1),
            None => self.start_of(pages, replaced.start),
        };
        for page in pages.range(replaced.clone()) {
            self.count_page(page, -1);
        }
        let Some(page) = new else {
            self.pages.drain(replaced);
            return;
        };
        self.count_page(page, 1);
        let latest_ms = u64::MAX;
        let indexed = IndexedPage { end, latest_ms };
        if replaced.is_empty() {
            self.pages.insert(replaced.start, indexed);
        } else {
            // Usually one page replaces another, and the rest of the list stays in its place.
            self.pages[replaced.start] = indexed;
            self.pages.drain(replaced.start + 1..replaced.end);
        }
    }

    /// Updates [`IndexedPage::latest_ms`] after the page with the index `changed` has changed. Only streams search by
    /// time.
    pub(crate) fn update_times(&mut self, pages: &PageList, changed: usize) {
        let previous = changed.checked_sub(1);
        let mut latest_ms = previous.map_or(0, |at| self.pages[at].latest_ms);
        let following = pages.range(changed..pages.len());
        for (indexed, page) in self.pages.range_mut(changed..).zip(following) {
            latest_ms = latest_ms.max(page.accepted_ms);
            if indexed.latest_ms == latest_ms {
                break;
            }
            indexed.latest_ms = latest_ms;
        }
    }

    /// Updates the bytes of a message's tenant. `sign` is 1 if the message is added to memory, and -1 if it is removed.
    pub(crate) fn count_message(&mut self, message: &Message, sign: i64) {
        if message.topic_bytes().starts_with(b"$")
            && let Some(name) = tenant::of(message.topic())
        {
            self.count(name, sign * message.memory_bytes() as i64);
        }
    }

    /// Sets the meter that is notified when the bytes of a tenant change, and reports the current sizes to it.
    pub(crate) fn set_meter(&mut self, meter: Arc<dyn TenantMeter>) {
        for (name, bytes) in &self.tenants {
            meter.add(&self.client_id, name, *bytes as i64);
        }
        self.meter = Some(meter);
    }

    /// Called when the session is removed. A queue or stream can hold messages of several tenants, so this subtracts
    /// each tenant's bytes from the storage usage that the [`TenantMeter`] tracks.
    pub(crate) fn close(self) {
        let Some(meter) = self.meter else {
            return;
        };
        for (name, bytes) in &self.tenants {
            meter.add(&self.client_id, name, -(*bytes as i64));
        }
    }

    /// Returns a position that is not after the first message of a page, or of the tail if there is no such page.
    fn start_of(&self, pages: &PageList, page: usize) -> u64 {
        match pages.get(page) {
            Some(next) => self.page_end(page) - u64::from(next.messages),
            None => self.tail.front().copied().unwrap_or(self.end),
        }
    }

    fn count_page(&mut self, page: &Page, sign: i64) {
        self.file_bytes = add(self.file_bytes, sign * i64::from(page.file_bytes));
        self.paged_bytes = add(self.paged_bytes, sign * i64::from(page.memory_bytes));
        for (name, bytes) in page.tenants() {
            self.count(name, sign * i64::from(*bytes));
        }
    }

    fn count(&mut self, name: &str, bytes: i64) {
        count_for_tenant(&mut self.tenants, name, bytes);
        if let Some(meter) = &self.meter {
            meter.add(&self.client_id, name, bytes);
        }
    }
}

/// Changes the bytes of a tenant. Only tenants with bytes have an entry.
pub(crate) fn count_for_tenant(tenants: &mut BTreeMap<Box<str>, u64>, name: &str, bytes: i64) {
    let total = add(tenants.get(name).copied().unwrap_or(0), bytes);
    if total == 0 {
        tenants.remove(name);
    } else if let Some(known) = tenants.get_mut(name) {
        *known = total;
    } else {
        tenants.insert(name.into(), total);
    }
}

fn add(total: u64, change: i64) -> u64 {
    let sum = total.checked_add_signed(change);
    debug_assert!(sum.is_some(), "more bytes leave than have entered");
    sum.unwrap_or(0)
}
