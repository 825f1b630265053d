//! Frees disk space: drops expired pages, and moves pages out of files that are mostly unused or beyond repair.

use std::ops::Bound;
use std::time::Duration;

use dunlin_journal::{Amount, PageEntry, PageList, StoreState};
use dunlin_log::RepairState;
use dunlin_metrics::Counter;
use dunlin_router::report_expired;
use dunlin_session::SessionId;
use dunlin_time::Now;

use super::new_file::NewFile;
use super::sweep_progress::Sweep;
use super::{Pager, amount_of, ids_of, is_stream_with_offsets};

/// Interval between sweeps. A file whose used bytes have changed within this time is probably being delivered, so it
/// isn't rewritten.
const INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of sessions and pages that one step searches.
const MAX_SEARCHED_ITEMS: usize = 4096;
/// Maximum number of pages that one step drops or moves.
const MAX_STEP_ITEMS: usize = 1024;
/// Maximum number of files whose pages one sweep moves.
const MAX_SPARSE_FILES: usize = 64;
/// Upper bound for the bytes of a file that belong to no page.
const FILE_OVERHEAD_BYTES: u64 = 256;
/// Limit on the total size of old backlog files that are being rewritten or await deletion, while a follower is nearly
/// out of disk space. The follower must store both the old files and their replacements for a while.
const MAX_REWRITE_BYTES_WHILE_FOLLOWER_DISK_IS_FULL: u64 = 16 << 20;

impl Pager {
    /// Drops expired messages early, so that the disk budget needn't drop unexpired ones. Returns whether the sweep
    /// still has expired messages to drop.
    pub(super) fn expedite_expiry(&mut self, now: Now) -> bool {
        let has_expired = self.store.journal.lock().state.files.has_expired(now.wall);
        let is_running = self.sweep.search_from.is_some() || !self.sweep.expired.is_empty();
        // A sweep (the periodic scan for expired pages) can't drop pages from the middle of a stream, because that
        // would shift its offsets. Such pages keep `has_expired` true, so wait a quarter of the interval between sweeps
        // instead of sweeping without pause.
        let is_due = now.monotonic + INTERVAL * 3 / 4 >= self.sweep.next_at;
        if has_expired && !is_running && is_due && self.sweep.moved.is_empty() {
            self.sweep.next_at = now.monotonic;
            return true;
        }
        has_expired && is_running
    }

    /// Runs one step of the periodic scan of all backlogs that drops expired pages and rewrites mostly unused files.
    /// Returns whether there is more to do now.
    pub(super) fn sweep(&mut self) -> bool {
        let now = self.router.now();
        if let Some(from) = self.sweep.search_from {
            self.search(from, now);
        } else if !self.sweep.expired.is_empty() {
            self.drop_expired();
        } else if !self.sweep.moved.is_empty() {
            if self.must_delay_rewrite() {
                return false;
            }
            self.move_pages();
        } else if now.monotonic >= self.sweep.next_at {
            self.sweep.next_at = now.monotonic + INTERVAL;
            self.begin_sweep(now);
        } else {
            return false;
        }
        true
    }

    fn begin_sweep(&mut self, now: Now) {
        debug_assert!(
            self.sweep.expired.is_empty() && self.sweep.moved.is_empty(),
            "the previous sweep has pages left"
        );
        self.reader.close_files();
        self.store.page_cache.drop_unused();
        self.drop_expired_in_tails(now);
        self.store.reclaim_files();
        let follower_room = self.rewrite_limit_bytes_for_full_followers();
        let has_expired = self.store.journal.lock().state.files.has_expired(now.wall);
        let used = self.used_bytes_by_file();
        let log = &self.store.log;
        let sweep = &mut self.sweep;
        let before = std::mem::take(&mut sweep.candidates);
        let mut small = Vec::new();
        let mut sparse = Vec::new();
        let damaged = self.store.damage.files();
        sweep.evacuated.retain(|file| damaged.contains_key(file));
        for (file, used) in used {
            if let Some(&repair) = damaged.get(&file) {
                if repair == RepairState::Failed && !sweep.evacuated.contains(&file) {
                    sparse.push(file);
                }
                continue;
            }
            let size = log.segment_bytes(file).unwrap_or(0);
            let list = if 2 * used + FILE_OVERHEAD_BYTES < size {
                &mut sparse
            } else if 4 * used < self.options.file_bytes as u64 {
                &mut small
            } else {
                continue;
            };
            sweep.candidates.insert(file, used);
            // A file whose used bytes have changed since the last sweep is probably being delivered, so it isn't
            // rewritten.
            if before.get(&file) == Some(&used) {
                list.push(file);
            }
        }
        // Small files are only rewritten together with sparse ones, because they would stay small on their own.
        if !sparse.is_empty() {
            sparse.append(&mut small);
        }
        // Rewriting a file needs extra space until the old file is deleted. So choose only as many files as fit into
        // the free space of this node's disk and of the followers, which the log also needs to record deliveries.
        let own_room = log.free_bytes().unwrap_or(u64::MAX);
        sweep.fits_full_follower = follower_room.is_some();
        let fitting =
            own_room.min(follower_room.unwrap_or(u64::MAX)) / self.options.file_bytes as u64;
        let count = fitting.min(MAX_SPARSE_FILES as u64) as usize;
        sweep.sparse = sparse.into_iter().take(count).collect();
        let evacuated = sweep
            .sparse
            .iter()
            .filter(|file| damaged.contains_key(file));
        sweep.evacuated.extend(evacuated);
        sweep.search_from =
            (has_expired || !sweep.sparse.is_empty()).then_some((SessionId::default(), 0));
    }

    /// Returns the files with pages, and the bytes that these use.
    fn used_bytes_by_file(&self) -> Vec<(u64, u64)> {
        let mut used = Vec::new();
        loop {
            let before = used.len();
            let first = used.last().map_or(0, |(file, _)| file + 1);
            self.store.journal.step(|journal| {
                let files = journal.state.files.bytes_per_used_file_from(first);
                used.extend(files.take(MAX_SEARCHED_ITEMS));
            });
            if used.len() - before < MAX_SEARCHED_ITEMS {
                return used;
            }
        }
    }

    /// Returns how many bytes of mostly unused backlog files may be rewritten now. A follower that is nearly out of
    /// disk space must store the new files before the old ones are deleted. Returns `None`, meaning no limit, if no
    /// follower reports a full disk.
    fn rewrite_limit_bytes_for_full_followers(&self) -> Option<u64> {
        let room = self
            .store
            .rewrite_limit_bytes_for_full_followers()?
            .min(MAX_REWRITE_BYTES_WHILE_FOLLOWER_DISK_IS_FULL);
        // Subtract the backlog files that were rewritten earlier but aren't deleted yet, because they still take up
        // space on the nearly full follower.
        Some(room.saturating_sub(self.store.unused_file_bytes()))
    }

    fn search(&mut self, from: (SessionId, usize), now: Now) {
        let sweep = &mut self.sweep;
        let journal = &self.store.journal;
        journal.step(|journal| search_pages(sweep, &journal.state, from, now));
        if sweep.search_from.is_none() {
            // The disk budget isn't enforced while a sweep drops expired pages, so a long sweep must be followed by a
            // pause.
            sweep.next_at = now.monotonic + INTERVAL;
            // The list is processed from its end. Pages of one file stay together, because they share messages.
            sweep
                .moved
                .sort_by_key(|(_, _, page)| std::cmp::Reverse((page.file, page.offset)));
        }
    }

    /// Drops the expired messages at the front of each backlog's tail, the part that is in memory and not yet written
    /// to a backlog file.
    fn drop_expired_in_tails(&mut self, now: Now) {
        let mut from = Bound::Unbounded;
        loop {
            let mut found = Vec::new();
            let mut last = None;
            self.store.journal.step(|journal| {
                let sessions = journal.state.with_tail.range((from, Bound::Unbounded));
                for &id in sessions.take(MAX_STEP_ITEMS) {
                    last = Some(id);
                    if let Some(expired) = expired_in_tail(&journal.state, id, now) {
                        found.push((id, expired));
                    }
                }
            });
            for (id, expired) in found {
                if self.replace_pages(id, 0, &[], ids_of(&expired), None) {
                    self.report_expired(id, amount_of(&expired));
                }
            }
            let Some(last) = last else {
                return;
            };
            from = Bound::Excluded(last);
        }
    }

    fn report_expired(&self, id: SessionId, amount: Amount) {
        if let Some(session) = self.session(id) {
            report_expired(&session, None, &self.counters);
            self.counters
                .add(Counter::DroppedExpired, amount.messages as u64 - 1);
            self.paging.load(&session, amount, Vec::new());
        }
    }

    fn drop_expired(&mut self) {
        for _ in 0..MAX_STEP_ITEMS {
            let Some((id, at, page)) = self.sweep.expired.pop() else {
                return;
            };
            debug_assert!(page.messages > 0, "a backlog has an empty page");
            let amount = Amount::from(&page);
            if self.replace_pages(id, at, &[page], Vec::new(), None) {
                self.report_expired(id, amount);
            }
        }
    }

    fn move_pages(&mut self) {
        if self.store.log.has_follower_with_full_disk() && !self.sweep.fits_full_follower {
            // A follower has run low on disk space since this sweep chose the files to rewrite, so it may have no room
            // for the copies. Cancel the rewrite; the next sweep chooses only as many files as fit.
            self.sweep.moved.clear();
            self.sweep.evacuated.clear();
            return;
        }
        let mut file = NewFile::default();
        for _ in 0..MAX_STEP_ITEMS {
            if self.is_full(&file) {
                break;
            }
            let Some((session, at, page)) = self.sweep.moved.pop() else {
                break;
            };
            debug_assert!(
                self.sweep.sparse.contains(&page.file),
                "no room was planned for the copy of this page"
            );
            // Copy the page into the new file. If the page has been delivered or dropped since it was listed in
            // `moved`, `write_file` doesn't add the copy to the backlog. A page that can't be read now stays in its old
            // file.
            self.add_page(&mut file, session, at, &[page], &[]);
        }
        self.write_rewritten_file(file);
    }
}

/// Searches a limited number of pages for those that have expired or are in a file that the sweep empties.
fn search_pages(
    sweep: &mut Sweep,
    state: &StoreState,
    (first_session, mut first_page): (SessionId, usize),
    now: Now,
) {
    sweep.search_from = None;
    let mut remaining = MAX_SEARCHED_ITEMS;
    for (&id, session) in state.sessions.range(first_session..) {
        // Expired messages keep their offsets in a stream.
        let has_offsets = is_stream_with_offsets(state, id);
        let pages = session.backlog.as_ref().map(|backlog| &backlog.pages);
        // Resume the search at the page where the previous step stopped. `take` resets the index, so all later
        // sessions are searched from their first page.
        let start = std::mem::take(&mut first_page);
        // The range has one more iteration than there are pages, so that even a session without pages uses up some
        // of `remaining`, the work limit of this step.
        for at in start..=pages.map_or(0, PageList::len) {
            if remaining == 0 {
                sweep.search_from = Some((id, at));
                return;
            }
            remaining -= 1;
            let Some(page) = pages.and_then(|pages| pages.get(at)) else {
                break;
            };
            debug_assert!(
                state.files.is_used(page.file),
                "the file of a queued page could be removed"
            );
            if page.expires <= now.wall && !has_offsets {
                sweep.expired.push((id, at, page.clone()));
            } else if sweep.sparse.contains(&page.file) {
                // Expired pages are dropped first, which lowers this page's index. This session's expired pages are
                // at the end of `expired`.
                let of_others = sweep.expired.partition_point(|(other, ..)| *other < id);
                let earlier = sweep.expired.len() - of_others;
                sweep
                    .moved
                    .push((id, at.saturating_sub(earlier), page.clone()));
            }
        }
    }
}

/// Returns the expired messages at the front of a backlog's tail, if there are any that may be dropped.
fn expired_in_tail(state: &StoreState, session: SessionId, now: Now) -> Option<Vec<PageEntry>> {
    let backlog = state.backlog(session)?;
    if is_stream_with_offsets(state, session) {
        return None;
    }
    let is_expired = |entry: &PageEntry| entry.message.expires().is_some_and(|at| at <= now.wall);
    let expired = Vec::from_iter(state.tail(backlog).take_while(is_expired));
    (!expired.is_empty()).then_some(expired)
}
