//! Moves the messages of backlogs between memory and files.
//!
//! ```text
//!  queue ◀── load.rs ── pages ◀── spill.rs ── tail
//!    ▲                    ↺ sweep.rs            │
//!    └───────────────── load.rs ────────────────┘
//! ```
//!
//! A declared queue chooses its messages with `select.rs`. `budget.rs` drops messages when the disk budget is used up.
//!
//! Only the pager removes messages from a backlog or changes its pages, so a backlog's existing messages and pages stay
//! the same while the pager has unlocked the journal, unless the session ends. The exception is `prepend.rs`, for
//! backlogs that are not being loaded.
//!
//! # Pages and files
//!
//! A page has up to 256 KiB, and a file about 4 MiB. Sessions share files, so a message for many is in a file once.
//! Until a file is written, its pages are unreadable, but not damaged. Readers of a damaged page wait for its repair.
//! Copies of a page list share their chunks, so compaction and moves process them outside the store's locks.
//!
//! Small pages are merged, and files that are less than half used are rewritten. Writing a file delays later commits by
//! two syncs, so sweeps and the deletion of a tenant keep at most three rewritten files waiting in the log.
//!
//! The record for loading a page has no payloads, so its file stays until compaction has passed that record, and a
//! start reads such pages again. A backlog that moves by pages keeps its files until the move ends.
//!
//! The pager tells the router which queues are full, so that messages need no shared counter for the disk budget.

mod budget;
mod budget_state;
mod erase;
mod erase_progress;
mod large_pages;
mod load;
mod new_file;
mod owners;
mod select;
mod spill;
mod sweep;
mod sweep_progress;
#[cfg(test)]
pub(crate) mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dunlin_journal::{Amount, Page, PageEntry, StoreState};
use dunlin_metrics::{Counter, Incident, Recipient, WorkerCounters};
use dunlin_router::{MemoryPressure, Paging, QueueMemory, Router, Session};
use dunlin_session::{MessageId, SessionId};

use self::budget_state::Budget;
use self::erase_progress::RunningErasure;
use self::large_pages::LargePages;
use self::sweep_progress::Sweep;
use crate::DiskStore;
use crate::damage::Loss;
use crate::page_reader::{PageReader, is_written};
use crate::retention::Trimmer;

/// Sizes that determine the memory use and the files of backlogs, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct PagerOptions {
    /// Memory for the queued messages of all sessions. Once the messages need more, each queue keeps at most
    /// `page_bytes` in memory instead of `queue_bytes`, and puts the rest into its backlog. Backlog messages that wait
    /// to be written to files may use this amount in addition, and the page cache half of it (an eighth under memory
    /// pressure).
    pub memory_bytes: u64,
    /// Maximum number of bytes of messages that one queue keeps in memory. Further messages go to its backlog on disk.
    pub queue_bytes: usize,
    /// Size of the messages of one backlog that are written to one file.
    pub file_bytes: usize,
    /// Size of the messages in one page, which are read together.
    pub page_bytes: usize,
    /// Disk budget of all backlogs.
    pub disk_bytes: u64,
}

impl PagerOptions {
    /// Returns the options for a process that may use this much memory.
    pub fn for_memory(process_bytes: Option<u64>) -> Self {
        PagerOptions {
            memory_bytes: (process_bytes.unwrap_or(u64::MAX) / 8).clamp(8 << 20, 256 << 20),
            queue_bytes: 8 << 20,
            file_bytes: 4 << 20,
            page_bytes: 256 << 10,
            disk_bytes: u64::MAX,
        }
    }

    /// Returns these options with the disk budget set to `disk_bytes`. A small budget also reduces the memory limits
    /// and the sizes of files and pages, because messages that are held in memory take up disk space in the log as
    /// well.
    #[must_use]
    pub fn with_disk(self, disk_bytes: u64) -> Self {
        let share = |divisor: u64, size: usize| {
            (disk_bytes / divisor).clamp(16 << 10, size as u64) as usize
        };
        PagerOptions {
            memory_bytes: self.memory_bytes.min(disk_bytes / 4),
            queue_bytes: share(8, self.queue_bytes),
            file_bytes: share(64, self.file_bytes),
            page_bytes: share(256, self.page_bytes),
            disk_bytes,
        }
    }
}

/// Time at which [`Pager::step`] must be called again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NextStep {
    /// Run the next step when [`DiskStore::wait_for_pager_work`] returns, or after about 100 ms at the latest. An idle
    /// process may wait for [`Pager::idle_time`].
    WhenWoken,
    /// Run the next step in about a millisecond, because a client waits for messages that aren't written to the log
    /// yet.
    Soon,
    Now,
}

/// Moves the backlogs of a router's queues between memory and files. Its steps block on the disk, so it needs a thread
/// that serves no connections.
pub struct Pager {
    store: Arc<DiskStore>,
    router: Arc<Router>,
    counters: Arc<WorkerCounters>,
    options: PagerOptions,
    paging: Paging,
    budget: Budget,
    trimmer: Trimmer,
    erasure: Option<RunningErasure>,
    reader: PageReader,
    large_pages: LargePages,
    /// Number of reads in the current step that wait for a repair or for memory.
    waiting_reads: usize,
    /// Last session whose in-memory backlog messages were written to a file. The next file starts with the following
    /// session, so that all sessions get their turn.
    last_spilled: SessionId,
    /// Number of the newest file that a sweep or an erasure has appended to the log, or 0.
    last_rewritten_file: u64,
    sweep: Sweep,
    /// Failure of a read in the current step.
    error: Option<io::Error>,
}

impl Pager {
    /// Creates the pager of a store that was [restored](DiskStore::restore) into `router`.
    pub fn new(store: Arc<DiskStore>, router: Arc<Router>, options: PagerOptions) -> Self {
        let counters = router.metrics().register_thread();
        let mut pager = Pager {
            store,
            paging: Paging::new(router.clone(), counters.clone()),
            counters,
            router,
            options,
            budget: Budget::default(),
            trimmer: Trimmer::default(),
            erasure: None,
            reader: PageReader::default(),
            large_pages: LargePages::default(),
            waiting_reads: 0,
            last_spilled: SessionId::default(),
            last_rewritten_file: 0,
            sweep: Sweep::default(),
            error: None,
        };
        pager.set_options(options);
        pager
    }

    /// Replaces the options, for example because the disk has grown.
    pub fn set_options(&mut self, options: PagerOptions) {
        self.options = options;
        self.store
            .backlog_limit
            .store(options.disk_bytes, Ordering::Relaxed);
        self.store
            .pager
            .set_max_unwritten_backlog_bytes(2 * options.memory_bytes);
        self.adapt_memory_limits_to_pressure();
    }

    /// Does a limited amount of work, and returns when to continue.
    ///
    /// # Errors
    /// A file could not be read. Other backlogs were served, and later steps try again.
    pub fn step(&mut self) -> io::Result<NextStep> {
        self.adapt_memory_limits_to_pressure();
        self.trimmer.trim(&self.store, &self.router, &self.paging);
        self.enforce_budget();
        let mut next = self.load_requested_backlog_pages();
        next = next.max(self.offer_ended_backlog_to_shared_subscribers());
        // No files are written while the log is behind, because they would only wait in its buffer in memory.
        if !self.store.log.is_behind() {
            let has_spilled = self.spill();
            let is_sweeping = self.sweep();
            if has_spilled || is_sweeping {
                next = NextStep::Now;
            }
            next = next.max(self.run_tenant_erasure_step());
        }
        self.report_damage();
        match self.error.take() {
            Some(error) => Err(error),
            None => Ok(next),
        }
    }

    /// Returns the time until the next step has work if nothing changes, or `None` if work is waiting for something that
    /// must be polled.
    pub fn idle_time(&self) -> Option<Duration> {
        let has_work = self.paging.requests() > 0
            || self.router.has_orphaned_backlogs()
            || self.erasure.is_some()
            || self.budget.before.is_some()
            || !self.sweep.moved.is_empty()
            || !self.paging.retentions().is_empty();
        (!has_work).then(|| self.sweep.next_at - self.router.now().monotonic)
    }

    fn adapt_memory_limits_to_pressure(&self) {
        let is_short = self.router.memory_pressure() > MemoryPressure::Normal;
        let cache_bytes = self.options.memory_bytes / if is_short { 8 } else { 2 };
        self.store.page_cache.set_max_bytes(cache_bytes as usize);
        let options = &self.options;
        let state = &self.store.journal.lock().state;
        let is_scarce =
            state.memory_bytes() > options.memory_bytes + state.tail_bytes() || is_short;
        let memory = if is_scarce {
            QueueMemory {
                connected_bytes: options.page_bytes,
                offline_bytes: 0,
                read_ahead_bytes: options.page_bytes.div_ceil(16),
            }
        } else {
            QueueMemory {
                connected_bytes: options.queue_bytes,
                offline_bytes: options.queue_bytes,
                read_ahead_bytes: 4 * options.page_bytes,
            }
        };
        self.paging.set_memory(memory);
    }

    /// Returns the messages of a page, or `None` if the read has failed or the file is being written or repaired.
    fn read(&mut self, page: &Page) -> Option<Vec<Option<PageEntry>>> {
        let store = &self.store;
        // A sweep may still list a page whose session has ended.
        let is_current = || store.journal.lock().state.files.is_used(page.file);
        let read = self.reader.read_or_repair(&store.damage, page, is_current);
        if store.damage.waits_for_repair(page) {
            self.waiting_reads += 1;
        }
        match read {
            Ok(entries) => entries,
            Err(error) => {
                self.error = Some(error);
                None
            }
        }
    }

    /// Like [`Pager::read`], for messages that stay in memory. Also returns `None` while there is no room for them.
    fn read_to_load(&mut self, session: &Session, page: &Page) -> Option<Vec<Option<PageEntry>>> {
        let needs_reservation = LargePages::is_large(page, self.options.page_bytes)
            && is_written(&self.store.log, page)
            && !self.store.damage.waits_for_repair(page);
        if needs_reservation && !self.large_pages.admit(&self.router, session, page) {
            self.waiting_reads += 1;
            return None;
        }
        self.read(page)
    }

    /// Returns the router's session with this ID, unless it has ended.
    fn session(&self, id: SessionId) -> Option<Arc<Session>> {
        let journal = self.store.journal.lock();
        let client_id = journal.state.sessions.get(&id)?.client_id.clone();
        drop(journal);
        self.router
            .session(&client_id)
            .filter(|session| session.id == id)
    }

    /// Counts and logs the repairs and losses of all readers.
    fn report_damage(&self) {
        let unreported = self.store.damage.take_unreported();
        self.counters
            .add(Counter::FilesRepaired, unreported.repaired_backlog_files);
        if unreported.restored_files > 0 {
            let event = "deleted log file restored";
            let cause = "the newest log file in data_dir was deleted while in use: stop the program that deletes files there";
            let incidents = self.counters.incidents();
            incidents.record(event, cause, || Incident {
                event,
                cause: cause.into(),
                ..Incident::default()
            });
        }
        for loss in &unreported.losses {
            self.report_loss(loss);
        }
    }

    fn report_loss(&self, loss: &Loss) {
        let messages = loss.messages;
        self.counters.add(Counter::DroppedDamaged, messages as u64);
        let journal = self.store.journal.lock();
        let record = journal.state.sessions.get(&loss.session);
        let client_id = record.map(|record| record.client_id.clone());
        drop(journal);
        let client_id = client_id.as_deref().unwrap_or_default();
        let file = dunlin_log::segment_name(loss.file);
        let incidents = self.counters.incidents();
        incidents.record(Recipient(client_id), "damaged", || Incident {
            event: "message dropped",
            client_id: Some(client_id.into()),
            cause: format!("{messages} queued messages in {file} are damaged: check the disk"),
            ..Incident::default()
        });
    }
}

/// Returns whether the session is a stream whose messages have offsets. Its messages may only be removed oldest first,
/// because a removal from the middle would shift the offsets of the later ones.
fn is_stream_with_offsets(state: &StoreState, session: SessionId) -> bool {
    let record = state.sessions.get(&session);
    record.is_some_and(|record| record.offsets().is_some())
}

/// Takes entries until they need at least `bytes` of memory.
fn take_bytes(entries: impl Iterator<Item = PageEntry>, bytes: usize) -> Vec<PageEntry> {
    let mut taken = 0;
    let fits = |entry: &PageEntry| {
        let had_room = taken < bytes;
        taken += entry.memory_bytes();
        had_room
    };
    entries.take_while(fits).collect()
}

fn ids_of(entries: &[PageEntry]) -> Vec<MessageId> {
    let ids = entries.iter().filter_map(|paged| paged.entry.message);
    ids.collect()
}

fn amount_of(entries: &[PageEntry]) -> Amount {
    let each = entries
        .iter()
        .map(|entry| Amount::one(entry.memory_bytes()));
    each.sum()
}
