//! Loads the messages that a declared queue chooses from its backlog, and moves loaded messages back into the backlog.
//!
//! To take messages out of a page, the store splits it with bit masks, and rewrites no payload.

use std::ops::Range;
use std::sync::Arc;

use dunlin_journal::{Amount, Change, Page, PageEntry, ProgressChange, StoreState};
use dunlin_router::ports::Urgency;
use dunlin_router::{BacklogView, SelectionStep, Selector, Session};
use dunlin_session::SessionId;

use super::load::deliveries;
use super::{Pager, take_bytes};
use crate::page_cache::PageContent;
use crate::prepend;

/// Successive messages of a backlog.
enum Part {
    /// A page with its index in the backlog.
    Page(usize, Page),
    Tail(Vec<PageEntry>),
}

impl Pager {
    /// Carries out one step of a selector. Returns `None` if the selector is idle, and `Some(false)` if the step must
    /// be tried again.
    pub(super) fn run_selector(
        &mut self,
        session: &Session,
        selector: &dyn Selector,
    ) -> Option<bool> {
        let view = self.view(session)?;
        match selector.next_step(view) {
            SelectionStep::Idle => None,
            SelectionStep::LoadFirst => Some(self.load_next(session)),
            SelectionStep::Search(position) => Some(self.search_at(session, selector, position)),
            SelectionStep::Unload => {
                // Wait while the log's write buffer is full of uncommitted data. A new backlog file is written through
                // that buffer too, so moving messages to a file now would free no memory.
                if self.store.log.is_behind() {
                    return Some(false);
                }
                let is_done = self.unload(session);
                if is_done {
                    selector.messages_moved_to_disk();
                }
                Some(is_done)
            }
        }
    }

    /// Moves the messages that a declared queue or stream has in memory to the front of its backlog. Returns `false` if
    /// that must be tried again.
    pub(super) fn unload(&mut self, session: &Session) -> bool {
        let Some(mut messages_moved_to_disk) = self.paging.unload(session) else {
            return false;
        };
        let mut ids = Vec::from_iter(
            messages_moved_to_disk
                .iter()
                .filter_map(|delivery| delivery.message.id()),
        );
        if ids.is_empty() {
            return true;
        }
        ids.sort_unstable();
        let mut pages = Vec::new();
        while !messages_moved_to_disk.is_empty() {
            let mut bytes = 0;
            let fills_file = |delivery: &dunlin_session::Delivery| {
                bytes += delivery.memory_bytes();
                bytes >= self.options.file_bytes
            };
            let count = messages_moved_to_disk
                .iter()
                .position(fills_file)
                .map_or(messages_moved_to_disk.len(), |last| last + 1);
            pages.extend(prepend::write_pages(
                &self.store.log,
                messages_moved_to_disk.drain(..count).collect(),
            ));
        }

        let session = session.id;
        let mut journal = self.store.journal.lock();
        let progress = |change| Change::Progressed { session, change };
        let mut changes = vec![progress(ProgressChange::Consumed(ids))];
        changes.extend(prepend::changes_to_prepend_pages(session, &pages));
        let record = journal.state.sessions.get(&session);
        if let Some(offsets) = record.and_then(|record| record.offsets()) {
            changes.push(progress(ProgressChange::Numbered {
                epoch: offsets.epoch,
                first: offsets.first,
            }));
        }
        self.store
            .append(&mut journal, &changes, None, Urgency::Now);
        for page in &pages {
            journal.state.files.add_file(page.file);
        }
        true
    }

    fn view(&self, session: &Session) -> Option<BacklogView> {
        let usage = session.usage();
        let state = &self.store.journal.lock().state;
        let first = state
            .backlog(session.id)
            .map(|backlog| match backlog.pages.front() {
                Some(page) => Amount::from(page),
                None => state.amount_at_start_of_tail(backlog, self.options.page_bytes),
            });
        Some(BacklogView {
            first: first.unwrap_or_default(),
            end: state.feeds.get(session.id)?.end(),
            in_memory: usage.total.without(usage.backlog),
        })
    }

    /// Lets `selector` choose messages from the part of the backlog at `position`. Returns `false` if that part can't
    /// be read yet.
    fn search_at(&mut self, session: &Session, selector: &dyn Selector, position: u64) -> bool {
        let journal = self.store.journal.lock();
        let found = find_page_or_tail_at_position(
            &journal.state,
            session.id,
            position,
            self.options.page_bytes,
        );
        drop(journal);
        match found {
            Some((positions, Part::Page(at, page))) => {
                let Some(content) = self.read_through_cache(session, &page) else {
                    return false;
                };
                let intact = Vec::from_iter(content.iter().flatten());
                let mut choices = selector.select(positions, &intact).into_iter();
                let mut is_taken = Vec::with_capacity(content.len());
                for message in content.iter() {
                    match message {
                        Some(_) => is_taken.push(choices.next() == Some(true)),
                        // A damaged message can't be offered to the queue's `selector`. Always remove it from the page,
                        // so that it is reported as lost.
                        None => is_taken.push(true),
                    }
                }
                if is_taken.contains(&true) {
                    self.take_from_page(session, at, &page, &content, &is_taken);
                }
            }
            Some((positions, Part::Tail(entries))) => {
                let messages = Vec::from_iter(entries.iter().map(|entry| &entry.message));
                let is_taken = selector.select(positions, &messages);
                let chosen = entries
                    .into_iter()
                    .zip(is_taken)
                    .filter(|(_, is_taken)| *is_taken);
                let taken = Vec::from_iter(chosen.map(|(entry, _)| entry));
                if !taken.is_empty() {
                    self.load_from_tail(session, taken);
                }
            }
            None => return false,
        }
        true
    }

    fn read_through_cache(&mut self, session: &Session, page: &Page) -> Option<PageContent> {
        if let Some(content) = self.store.page_cache.get(page) {
            return Some(content);
        }
        let entries = self.read_to_load(session, page)?.into_iter();
        let content = entries.map(|entry| Some(entry?.message)).collect();
        self.store.page_cache.insert(page, &content);
        Some(content)
    }

    /// Loads the messages of a page that are flagged in `is_taken` into a declared queue, and leaves the others in the
    /// backlog. The log can only record the loading of a backlog's first page, so the flagged messages are first split
    /// off into a page of their own at the front.
    fn take_from_page(
        &mut self,
        session: &Session,
        at: usize,
        page: &Page,
        content: &PageContent,
        is_taken: &[bool],
    ) {
        let entries = content
            .iter()
            .map(|message| message.clone().map(prepend::feed_entry));
        let entries = Vec::from_iter(entries);
        let (taken, rest) = page.split(&entries, is_taken);
        self.store.page_cache.remove(page);
        if let Some(rest) = &rest {
            let kept = content
                .iter()
                .zip(is_taken)
                .filter(|(_, is_taken)| !**is_taken);
            let kept: Arc<[_]> = kept.map(|(message, _)| message.clone()).collect();
            self.store.page_cache.insert(rest, &kept);
        }
        let chosen = entries
            .into_iter()
            .zip(is_taken)
            .filter(|(_, is_taken)| **is_taken);
        let chosen = Vec::from_iter(chosen.map(|(entry, _)| entry));

        let mut journal = self.store.journal.lock();
        if journal.state.backlog(session.id).is_none() {
            // The session has ended.
            return;
        }
        let replace = |replaced, page| Change::PageStored {
            session: session.id,
            replaced,
            from_tail: Vec::new(),
            page,
        };
        let changes = [
            replace(at..at + 1, rest),
            replace(0..0, Some(taken.clone())),
            journal.state.load_page(session.id, taken.clone(), &chosen),
        ];
        self.store
            .append(&mut journal, &changes, None, Urgency::Later);
        drop(journal);
        let amount = Amount::from(&taken);
        let intact = deliveries(chosen.into_iter().flatten());
        self.store
            .damage
            .report_lost(session.id, page, amount.messages - intact.len());
        self.paging.load(session, amount, intact);
    }
}

/// Returns the first part that ends after a position, with the range of its positions.
fn find_page_or_tail_at_position(
    state: &StoreState,
    session: SessionId,
    position: u64,
    max_bytes: usize,
) -> Option<(Range<u64>, Part)> {
    let index = state.feeds.get(session)?;
    let Some(backlog) = state.backlog(session) else {
        return Some((position..index.end(), Part::Tail(Vec::new())));
    };
    let at = index.page_at(position);
    if let Some(page) = backlog.pages.get(at) {
        return Some((index.page_range(at), Part::Page(at, page.clone())));
    }
    let first = index.tail().partition_point(|other| *other < position);
    let entries = take_bytes(state.tail_from(backlog, first), max_bytes);
    let end = index.tail().get(first + entries.len()).copied();
    Some((position..end.unwrap_or(index.end()), Part::Tail(entries)))
}
