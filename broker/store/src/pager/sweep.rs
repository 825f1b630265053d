//! Frees disk space: drops expired pages, and moves pages out of files that are mostly unused or beyond repair.

use std::ops::Bound::{self, Excluded, Unbounded};
use std::time::Duration;

use dunlin_journal::Amount;
use dunlin_log::RepairState;
use dunlin_metrics::Counter;
use dunlin_router::report_expired;
use dunlin_session::SessionId;
use dunlin_time::Now;

use super::Pager;
use super::new_file::NewFile;

/// Interval between sweeps. A file whose use has changed within it is probably being delivered, and stays.
const INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of sessions that one step searches, and of pages that it drops or moves.
const MAX_STEP_ITEMS: usize = 1024;
/// Maximum number of files whose pages one sweep moves.
const MAX_SPARSE_FILES: usize = 64;
/// Upper bound for the bytes of a file that belong to no page.
const FILE_OVERHEAD_BYTES: u64 = 256;
/// Maximum size of the files that are moved or wait for their removal while a follower is full.
const MAX_BYTES_WITH_FULL_FOLLOWER: u64 = 16 << 20;

impl Pager {
    /// Starts or continues a sweep. Returns whether it has more to do.
    pub(super) fn sweep(&mut self) -> bool {
        let now = self.router.now();
        if let Some(from) = self.sweep.search_from {
            self.search(from, now);
        } else if !self.sweep.expired.is_empty() {
            self.drop_expired();
        } else if !self.sweep.moved.is_empty() {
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
        self.store.reclaim_files();
        let follower_room = self.follower_room();
        let journal = self.store.journal.lock();
        let files = &journal.state.files;
        let (used, has_expired): (Vec<_>, _) =
            (files.used().collect(), files.has_expired(now.wall));
        drop(journal);
        let (log, sweep) = (&self.store.log, &mut self.sweep);
        let before = std::mem::take(&mut sweep.candidates);
        let (mut small, mut sparse) = (Vec::new(), Vec::new());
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
            list.extend((before.get(&file) == Some(&used)).then_some(file));
        }
        // Small files only join others, because they would stay small on their own.
        if !sparse.is_empty() {
            sparse.append(&mut small);
        }
        // The copies are written before the originals are removed, and must leave room for recording deliveries.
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
        sweep.search_from = (has_expired || !sweep.sparse.is_empty()).then_some(Unbounded);
    }

    /// Returns the size of the files that may be moved, or `None` if no follower is full.
    fn follower_room(&self) -> Option<u64> {
        let room = self
            .store
            .follower_room()?
            .min(MAX_BYTES_WITH_FULL_FOLLOWER);
        let journal = self.store.journal.lock();
        // The follower still has the originals of earlier sweeps.
        let unused = journal.state.files.unused();
        let unused_bytes: u64 = unused
            .filter_map(|file| self.store.log.segment_bytes(file))
            .sum();
        Some(room.saturating_sub(unused_bytes))
    }

    fn search(&mut self, from: Bound<SessionId>, now: Now) {
        let (journal, sweep) = (self.store.journal.lock(), &mut self.sweep);
        sweep.search_from = None;
        let sessions = journal.state.sessions.range((from, Unbounded));
        for (&id, session) in sessions.take(MAX_STEP_ITEMS) {
            sweep.search_from = Some(Excluded(id));
            // Expired messages keep their offsets in a stream.
            let has_offsets = session
                .progress
                .as_ref()
                .is_some_and(|it| it.offsets.is_some());
            for page in session.backlog.iter().flat_map(|it| &it.pages) {
                debug_assert!(
                    journal.state.files.is_used(page.file),
                    "the file of a queued page could be removed"
                );
                if page.expires <= now.wall && !has_offsets {
                    sweep.expired.push((id, *page));
                } else if sweep.sparse.contains(&page.file) {
                    sweep.moved.push((id, *page));
                }
            }
        }
        drop(journal);
        if sweep.search_from.is_none() {
            // Pages are taken from the end. The oldest ones are found fastest, and those of one file share messages.
            sweep.expired.reverse();
            (sweep.moved).sort_by_key(|(_, page)| std::cmp::Reverse((page.file, page.offset)));
        }
    }

    fn drop_expired(&mut self) {
        for _ in 0..MAX_STEP_ITEMS {
            let Some((id, page)) = self.sweep.expired.pop() else {
                return;
            };
            debug_assert!(page.messages > 0, "a backlog has an empty page");
            if self.replace_pages(id, &[page], Vec::new(), None)
                && let Some(session) = self.session(id)
            {
                report_expired(&session, None, &self.counters);
                let others = u64::from(page.messages) - 1;
                self.counters.add(Counter::DroppedExpired, others);
                self.paging.load(&session, Amount::from(&page), Vec::new());
            }
        }
    }

    fn move_pages(&mut self) {
        if self.store.log.has_full_follower() && !self.sweep.fits_full_follower {
            // The next sweep chooses fewer files.
            self.sweep.moved.clear();
            self.sweep.evacuated.clear();
            return;
        }
        let mut file = NewFile::default();
        for _ in 0..MAX_STEP_ITEMS {
            let is_full = self.is_full(&file);
            let Some((session, page)) = self.sweep.moved.pop_if(|_| !is_full) else {
                break;
            };
            debug_assert!(
                self.sweep.sparse.contains(&page.file),
                "no room was planned for the copy of this page"
            );
            // If the page has left its backlog since the search, `write_file` ignores the copy.
            // A page that can't be read now stays where it is.
            self.add_page(&mut file, session, &[page], &[]);
        }
        self.write_file(file);
    }
}
