//! Writes the tails of backlogs to files.

use std::ops::Bound::{Excluded, Unbounded};

use dunlin_journal::{Backlog, Page, PageEntry};
use dunlin_router::MemoryPressure;
use dunlin_session::SessionId;

use super::new_file::NewFile;
use super::{Pager, amount_of, take_bytes};
use crate::page_reader::is_written;

/// Minimum number of small pages at the end of a backlog for merging them into one page with newly written messages.
/// With 3 old pages plus the new messages, all of similar size, a merge quadruples the page size, so a message is
/// rewritten only a few times before its page is full.
const MIN_PAGES_TO_MERGE: usize = 3;

impl Pager {
    /// Writes one backlog file if the backlog messages that are only in memory (the *tails*) have reached their memory
    /// limit. Returns whether it wrote a file.
    pub(super) fn spill(&mut self) -> bool {
        if !self.store.set_spill_limit(self.spill_limit()) {
            return false;
        }
        // Fill one new file with the in-memory messages of the backlogs, round-robin: start after the session that was
        // written last, wrap around, and visit each session at most once.
        let mut file = NewFile::default();
        let first = self.last_spilled;
        for (mut after, until) in [(Excluded(first), None), (Unbounded, Some(first))] {
            while !self.is_full(&file) {
                let journal = self.store.journal.lock();
                let state = &journal.state;
                let next = state.with_tail.range((after, Unbounded)).next().copied();
                let next = next.filter(|next| until.is_none_or(|until| *next <= until));
                let Some((session, backlog)) = next.and_then(|id| Some((id, state.backlog(id)?)))
                else {
                    break;
                };
                let tail = take_bytes(state.tail(backlog), self.options.file_bytes);
                let merged = self.pages_to_merge(backlog, amount_of(&tail).bytes);
                drop(journal);
                after = Excluded(session);
                self.last_spilled = session;
                self.add_tail(&mut file, session, &merged, &tail);
            }
        }
        self.write_file(file);
        true
    }

    /// Returns how many bytes of backlog messages may wait in memory before they are written to a file. The limit grows
    /// with the number of backlogs that have such messages, because each backlog gets its own pages, which would be
    /// tiny if many backlogs shared a small limit.
    fn spill_limit(&self) -> u64 {
        let tails = self.store.journal.lock().state.with_tail.len() as u64;
        let for_all = tails * self.options.page_bytes as u64 / 16;
        let at_least = 2 * self.options.file_bytes as u64;
        // Under memory pressure, allow only a third of `memory_bytes`, because the backlog messages in memory can reach
        // twice the returned limit while publishers are faster than the disk.
        let is_short = self.router.memory_pressure() > MemoryPressure::Normal;
        let at_most = self.options.memory_bytes / if is_short { 3 } else { 1 };
        for_all.min(at_most).max(at_least)
    }

    /// Returns the small pages at the end of a backlog that should be merged into one page with the `bytes` of new
    /// messages that are about to be written. Merging keeps a slowly growing backlog from consisting of many tiny
    /// pages.
    fn pages_to_merge(&self, backlog: &Backlog, mut bytes: usize) -> Vec<Page> {
        let mut count = 0;
        loop {
            let similar = 2 * bytes;
            let mut total = bytes;
            let joins = |page: &&Page| {
                total += page.memory_bytes as usize;
                let is_small = page.memory_bytes as usize <= similar;
                let is_readable = is_written(&self.store.log, page)
                    && self.store.damage.state(page.file).is_none();
                is_small && total <= self.options.page_bytes && is_readable
            };
            let earlier = backlog.pages.iter().rev().skip(count).take_while(joins);
            let sizes: Vec<_> = earlier.map(|page| page.memory_bytes as usize).collect();
            if sizes.len() < MIN_PAGES_TO_MERGE {
                let end = backlog.pages.len();
                let merged = backlog.pages.range(end - count..end);
                return merged.cloned().collect();
            }
            count += sizes.len();
            bytes += sizes.iter().sum::<usize>();
        }
    }

    pub(super) fn add_tail(
        &mut self,
        file: &mut NewFile,
        session: SessionId,
        merged: &[Page],
        mut tail: &[PageEntry],
    ) {
        if !merged.is_empty() {
            let is_merged = self.add_page(file, session, usize::MAX, merged, tail);
            if is_merged {
                return;
            }
        }
        while !tail.is_empty() {
            let mut bytes = 0;
            let fills_page = |entry: &PageEntry| {
                bytes += entry.memory_bytes();
                bytes >= self.options.page_bytes
            };
            let last = tail.iter().position(fills_page);
            let (page, rest) = tail.split_at(last.map_or(tail.len(), |last| last + 1));
            self.add_page(file, session, usize::MAX, &[], page);
            tail = rest;
        }
    }
}
