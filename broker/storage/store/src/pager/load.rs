//! Moves the oldest messages of backlogs into their queues. If a session has ended, offers them to other members of their
//! shared subscriptions.

use std::time::Duration;

use dunlin_journal::{Amount, Change, Page, PageEntry};
use dunlin_router::admission::Shortage;
use dunlin_router::ports::{Store, Urgency};
use dunlin_router::{OrphanedBacklog, Session};
use dunlin_session::Delivery;

use super::{NextStep, Pager, amount_of, ids_of, take_bytes};

/// Maximum number of pages that one step loads.
const MAX_LOADS: usize = 64;
/// Time for which the store keeps an ended session with a backlog, because other threads may still record messages for
/// it.
const ENDED_SESSION_REMOVAL_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of pages that one step drops from a backlog.
const MAX_DISCARDS: usize = 1024;

impl Pager {
    /// Loads a page for each of the sessions that have waited longest.
    pub(super) fn load_requested_backlog_pages(&mut self) -> NextStep {
        let mut has_loaded = false;
        self.waiting_reads = 0;
        let requests = self.paging.requests();
        let mut handled = 0;
        // Requests that wait are cheap, and must not delay the others.
        while handled < requests.min(MAX_LOADS + self.waiting_reads) {
            handled += 1;
            if let Some(session) = self.paging.next_request() {
                let selector = self.paging.backlog_message_selector(&session);
                self.discard_excess(&session, selector.is_some());
                if let Some(selector) = selector {
                    // The request is ended first, so that a new request during this step causes another step.
                    self.paging.finish_backlog_request(&session);
                    if let Some(is_served) = self.run_selector(&session, &*selector) {
                        if is_served {
                            has_loaded = true;
                        }
                        self.paging.request_backlog_selector_run(&session);
                    }
                    continue;
                }
                if !self.paging.needs_load(&session) || self.load_next(&session) {
                    has_loaded = true;
                }
                self.paging.finish_backlog_request(&session);
            }
        }
        let now = self.router.now().monotonic;
        let queued = self.paging.requests();
        self.large_pages.end_unused_turn(now, handled, queued);
        match queued {
            0 => NextStep::WhenWoken,
            _ if has_loaded => NextStep::Now,
            // All requests wait for a measurement of the memory, or for a repair, which lasts as long as another node is
            // down. Faster polling would be wasteful.
            requests if requests == self.waiting_reads => NextStep::WhenWoken,
            _ => NextStep::Soon,
        }
    }

    /// Offers the next messages in the backlog of one ended session to other members of their shared subscriptions.
    pub(super) fn offer_ended_backlog_to_shared_subscribers(&mut self) -> NextStep {
        let Some(orphan) = self.paging.next_orphaned_backlog() else {
            return NextStep::WhenWoken;
        };
        let session = orphan.session;
        let journal = self.store.journal.lock();
        let next = journal
            .state
            .backlog(session)
            .map(|backlog| match backlog.pages.front() {
                Some(page) => (Some(page.clone()), Vec::new()),
                None => (
                    None,
                    take_bytes(journal.state.tail(backlog), self.options.page_bytes),
                ),
            });
        drop(journal);
        let has_passed_on = match next {
            None if self.router.now().monotonic
                >= orphan.ended_at + ENDED_SESSION_REMOVAL_DELAY =>
            {
                self.store
                    .record(&[Change::SessionEnded { session }], Urgency::Later);
                return NextStep::Now;
            }
            Some((page, tail)) if !self.must_delay_redistribution(&orphan) => {
                self.redistribute_first_page(&orphan, page, tail)
            }
            _ => false,
        };
        self.paging.resume_later(orphan);
        if has_passed_on {
            NextStep::Now
        } else {
            NextStep::WhenWoken
        }
    }

    /// Returns whether the store or the recipients of an orphaned backlog are still busy with earlier messages.
    fn must_delay_redistribution(&self, orphan: &OrphanedBacklog) -> bool {
        if self.store.is_busy() || self.paging.must_delay_redistribution(orphan) {
            return true;
        }
        // The backlog of a session that has moved goes to other nodes. Its messages are safest where they are until those
        // nodes have taken the earlier ones, because the disk budget can make a queue for a node drop messages.
        orphan.is_copy && self.has_node_backlog()
    }

    /// Returns whether a queue for another node has a backlog.
    fn has_node_backlog(&self) -> bool {
        let queues = Vec::from_iter(self.store.journal.lock().state.node_queues.sessions());
        let mut queues = queues.into_iter().filter_map(|id| self.session(id));
        queues.any(|queue| queue.deferred().messages > 0)
    }

    /// Offers the first page of an orphaned backlog, or else a part of its tail, to other members of shared
    /// subscriptions. Returns `false` if the page is not available yet.
    fn redistribute_first_page(
        &mut self,
        orphan: &OrphanedBacklog,
        page: Option<Page>,
        mut entries: Vec<PageEntry>,
    ) -> bool {
        debug_assert!(
            page.is_none() || entries.is_empty(),
            "the tail would overtake the pages before it"
        );
        let removal = Change::PageStored {
            session: orphan.session,
            replaced: 0..usize::from(page.is_some()),
            from_tail: ids_of(&entries),
            page: None,
        };
        if let Some(page) = page {
            let Some(content) = self.read(&page) else {
                return false;
            };
            entries.extend(content.into_iter().flatten());
            let damaged = page.messages as usize - entries.len();
            self.store
                .damage
                .report_lost(orphan.session, &page, damaged);
        }
        self.paging
            .redistribute_to_other_members(orphan, deliveries(entries), removal);
        true
    }

    /// Drops the oldest pages of a backlog without reading them, as long as all their messages are purged or exceed the
    /// queue's limit. With `includes_tail`, also drops such messages from the tail (the newest part of the backlog, not
    /// yet written to pages). Without it, excess messages of the tail are loaded into the queue and dropped there.
    fn discard_excess(&self, session: &Session, includes_tail: bool) {
        for _ in 0..MAX_DISCARDS {
            let excess = self.paging.trim_memory_and_get_backlog_excess(session);
            if excess == Amount::default() {
                return;
            }
            let Some(dropped) = self.store.discard_excess(session.id, excess, includes_tail) else {
                return;
            };
            self.paging.discard(session, dropped, Shortage::Queue);
        }
    }

    /// Moves the oldest messages of a session's backlog into its queue: the first page (a block of messages in a file),
    /// or, if there is no page, about one page's worth of the messages that are still in memory. Returns `false` if the
    /// messages cannot be read yet.
    pub(super) fn load_next(&mut self, session: &Session) -> bool {
        let journal = self.store.journal.lock();
        let Some(backlog) = journal.state.backlog(session.id) else {
            return false;
        };
        if let Some(page) = backlog.pages.front().cloned() {
            debug_assert!(
                journal.state.files.is_used(page.file),
                "the file of a queued page could be removed"
            );
            drop(journal);
            return self.load_page(session, page);
        }
        let entries = take_bytes(journal.state.tail(backlog), self.options.page_bytes);
        drop(journal);
        self.load_from_tail(session, entries);
        true
    }

    /// Moves entries from the tail of a backlog into the queue.
    pub(super) fn load_from_tail(&self, session: &Session, entries: Vec<PageEntry>) {
        let mut journal = self.store.journal.lock();
        let loaded = Change::TailLoaded {
            session: session.id,
            messages: ids_of(&entries),
        };
        self.store
            .append(&mut journal, &[loaded], None, Urgency::Later);
        drop(journal);
        self.paging
            .load(session, amount_of(&entries), deliveries(entries));
    }

    fn load_page(&mut self, session: &Session, page: Page) -> bool {
        let Some(content) = self.read_to_load(session, &page) else {
            return false;
        };
        self.store.page_cache.remove(&page);
        debug_assert!(
            content.len() <= page.messages as usize,
            "a page has more messages than its queue has counted"
        );
        let mut journal = self.store.journal.lock();
        let loaded = journal.state.load_page(session.id, page.clone(), &content);
        self.store
            .append(&mut journal, &[loaded], None, Urgency::Later);
        drop(journal);
        let amount = Amount::from(&page);
        let intact = deliveries(content.into_iter().flatten());
        let damaged = amount.messages - intact.len();
        self.store.damage.report_lost(session.id, &page, damaged);
        self.paging.load(session, amount, intact);
        true
    }
}

pub(super) fn deliveries(entries: impl IntoIterator<Item = PageEntry>) -> Vec<Delivery> {
    let delivery = |paged: PageEntry| paged.entry.to_delivery(paged.message);
    entries.into_iter().map(delivery).collect()
}
