//! The disk store, which writes changes to sessions and messages to a log.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::Duration;

use dunlin_journal::{
    Amount, Arrivals, Change, EncodedDeliveries, Excerpt, FilePin, History, HistoryPart, Page,
    PageEntry, PinnedQueue, Progress, ProgressChange, QueueEntry, QueueSnapshot, QueuedDelivery,
    ReceivedRange, SessionRecord, StoreState, StreamName,
};
use dunlin_log::{
    CommitError, CommitStage, Disk, Log, OpenError, Options, Position, RecoveryProgress,
};
use dunlin_router::ports::{Commit, Durability, Store, StoreError, Urgency};
use dunlin_router::{EarlierMessages, Session};
use dunlin_session::{Delivery, Provenance, SessionId};
use dunlin_time::ClockReading;
use parking_lot::Mutex;

use crate::backlog_space::BacklogSpace;
use crate::damage::Damage;
use crate::history::MAX_STREAM_READ_BYTES;
use crate::journal::{Journal, SharedJournal};
use crate::page_cache::PageCache;
use crate::page_reader::PageReader;
use crate::pager_signal::PagerSignal;
use crate::pin::{Pins, SegmentPin};
use crate::preload::Preload;
use crate::{history, prepend, recovery};

/// Maximum number of backlogs whose first message is looked up while the state is locked.
const MAX_BACKLOGS_PER_STEP: usize = 256;

/// A store that keeps sessions, queues and retained messages through restarts and power loss.
///
/// [`DiskStore::restore`] loads the stored data into a router. The store needs two threads: one for [`DiskStore::run`],
/// and one that calls [`DiskStore::compact`] and [`Pager::step`](crate::Pager::step).
pub struct DiskStore {
    pub(crate) log: Arc<Log>,
    pub(crate) journal: SharedJournal,
    // Locked to add a pin, and while segments are removed.
    pub(crate) pins: Mutex<Pins>,
    pub(crate) pager: PagerSignal,
    /// Disk budget of all backlogs, in bytes.
    pub(crate) backlog_limit: AtomicU64,
    pub(crate) damaged_at_start: recovery::DamageAtStart,
    /// Whether the log was marked as outdated when the store was opened.
    pub(crate) has_reset_ids: bool,
    pub(crate) damage: Damage,
    pub(crate) page_cache: PageCache,
    /// While the disk budget for backlogs is used up, the session whose backlog is the first to be limited: the largest
    /// backlog in the group that exceeds its share of the budget.
    pub(crate) largest_over_budget: Mutex<Option<Arc<Session>>>,
    /// Messages from before a long downtime, if one has preceded this process.
    pub(crate) earlier_messages: OnceLock<EarlierMessages>,
}

/// Maximum capacity of the buffer for encoding records that is kept for the next record.
pub(crate) const MAX_SCRATCH_BYTES: usize = 1024 * 1024;

impl DiskStore {
    /// Reads the changes that follow a preloaded part of the log.
    pub(crate) fn open_from_preload(
        storage: Arc<dyn Disk>,
        options: Options,
        mut preload: Preload,
        progress: &mut dyn FnMut(RecoveryProgress),
    ) -> Result<Self, OpenError> {
        let recovered = preload.read_rest(&*storage, progress)?;
        let log = Log::resume(storage.clone(), options, recovered)?;
        let mut state = preload.state;
        let damaged_at_start = recovery::finish(&mut state, &*storage, log.segment_range().1)?;
        recovery::reconcile_backlog_files_with_log(&mut state, &log, &damaged_at_start)?;
        state.index_feeds();
        let log = Arc::new(log);
        Ok(DiskStore {
            damage: Damage::new(log.clone()),
            page_cache: PageCache::default(),
            largest_over_budget: Mutex::default(),
            log,
            pins: Mutex::default(),
            pager: PagerSignal::new(),
            backlog_limit: u64::MAX.into(),
            damaged_at_start,
            has_reset_ids: false,
            earlier_messages: OnceLock::new(),
            journal: SharedJournal::new(state),
        })
    }

    /// Commits recorded changes until [`DiskStore::close`] is called. Run it on its own thread.
    ///
    /// # Errors
    /// The disk failed, so the process has to end. Or the disk was too full to write the remaining changes at the end.
    pub fn run(&self) -> Result<(), CommitError> {
        self.log.run()
    }

    /// Commits the next batch of recorded changes. Returns `false` if there is none, or if it cannot be committed yet.
    /// For tests and tools that don't call [`DiskStore::run`].
    ///
    /// # Errors
    /// The disk has failed, now or earlier. The process has to end.
    pub fn commit(&self) -> Result<bool, CommitError> {
        self.log.commit()
    }

    /// Returns the log that contains the store's data.
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// Returns the files in which damage was found since the store was opened.
    pub fn damage(&self) -> &Damage {
        &self.damage
    }

    /// Keeps compaction from removing segments of the log. Blocks while a segment is being removed.
    pub fn pin_segments(&self) -> SegmentPin {
        self.pins.lock().add()
    }

    /// Blocks until the [`Pager`](crate::Pager) may have work or the store is closed, but at most for `timeout`.
    pub fn wait_for_pager_work(&self, timeout: Duration) {
        self.pager.wait(timeout);
    }

    /// Makes the current or next call of [`DiskStore::wait_for_pager_work`] return.
    pub fn wake_pager(&self) {
        self.pager.wake();
    }

    /// Sets the spill limit: the pager thread is woken to write backlog messages to files when those that are only in
    /// memory reach `limit` bytes. Returns whether they have reached the limit already.
    pub(crate) fn set_spill_limit(&self, limit: u64) -> bool {
        let journal = self.journal.lock();
        let bytes = journal.state.tail_bytes();
        if self
            .pager
            .set_write_threshold_and_try_end_backpressure(limit, bytes)
        {
            // An empty record causes a commit, because waiting publishers only check after a commit whether the store
            // is still busy.
            self.log.append(&[], dunlin_log::Urgency::Now);
        }
        bytes >= limit
    }

    /// Makes [`DiskStore::run`] commit the remaining changes and return.
    pub fn close(&self) {
        self.log.close();
        self.pager.wake();
    }

    /// Calls `read` with all live data. The store is locked meanwhile.
    pub fn read_state<T>(&self, read: impl FnOnce(&StoreState) -> T) -> T {
        read(&self.journal.lock().state)
    }

    /// Returns the latest clock reading that was saved with [`DiskStore::record_clock`], by this process or before a
    /// restart.
    pub fn clock(&self) -> Option<ClockReading> {
        self.journal.lock().state.clock()
    }

    /// Records the time, so that the clock of the next process continues from there. An idle store only rarely writes
    /// the time to its log.
    pub fn record_clock(&self, reading: ClockReading) {
        self.journal.lock().record_clock(&self.log, reading);
    }

    /// Returns the total size of the files, and the size of the live data in them.
    pub fn bytes(&self) -> (u64, u64) {
        let state = &self.journal.lock().state;
        (
            self.log.bytes(),
            state.live_bytes + state.files.used_bytes(),
        )
    }

    /// Returns the disk space that backlogs use, and their budget.
    pub fn backlog_space(&self) -> BacklogSpace {
        let state = &self.journal.lock().state;
        BacklogSpace {
            used: state.files.used_bytes() + state.tail_bytes(),
            limit: self.backlog_limit.load(Ordering::Relaxed),
        }
    }

    /// Returns the session to which the disk budget is applied first. Returns `None` while the budget has room, or only
    /// tenants within their quotas use it.
    pub fn largest_over_budget(&self) -> Option<Arc<Session>> {
        self.largest_over_budget.lock().clone()
    }

    /// Number of segment files of the log.
    pub fn segment_count(&self) -> u64 {
        self.log.extents().len() as u64
    }

    /// Number of stored messages in memory. A message in several queues counts once.
    pub fn message_count(&self) -> u64 {
        self.journal.lock().state.messages.len() as u64
    }

    /// Number of bytes written to the log's buffer but not committed yet.
    pub fn uncommitted_bytes(&self) -> u64 {
        self.log.buffered_bytes() as u64
    }

    /// Writes changes to the log as one record, and applies them to the state in memory. If the first change queues a
    /// message for very many sessions, the caller passes the encoded list of those sessions in `large`, so that it
    /// needn't be encoded under the lock. Otherwise `large` is `None`, and the change lists its sessions itself.
    pub(crate) fn append(
        &self,
        Journal { state, scratch, .. }: &mut Journal,
        changes: &[Change<'_>],
        large: Option<&EncodedDeliveries>,
        urgency: Urgency,
    ) -> Commit {
        scratch.clear();
        let changes = state.assign_message_ids(changes);
        for (index, change) in changes.iter().enumerate() {
            match large {
                Some(queued) if index == 0 => queued.write(change, scratch),
                _ => change.write(scratch),
            }
        }
        let appended = self.log.append(scratch, log_urgency(urgency));
        match large {
            Some(_) => state.apply_without_recipients(changes.into_owned(), appended.segment),
            None => state.apply(changes.iter().cloned(), appended.segment),
        }
        self.pager
            .report_unwritten_backlog_bytes(state.tail_bytes());
        if scratch.capacity() > MAX_SCRATCH_BYTES {
            *scratch = Vec::new();
        }
        Commit(appended.position.0)
    }
}

impl Store for DiskStore {
    fn is_durable(&self) -> bool {
        true
    }

    fn unavailable_reason(&self) -> Option<StoreError> {
        let what = self.log.out_of_space_reason()?;
        Some(StoreError { message: what })
    }

    fn is_busy(&self) -> bool {
        self.log.is_behind() || self.pager.needs_publisher_backpressure()
    }

    fn is_overloaded(&self) -> bool {
        self.log.is_far_behind_with_writes() || self.pager.is_unwritten_backlog_at_limit()
    }

    fn record(&self, changes: &[Change<'_>], urgency: Urgency) -> Commit {
        if let Some(earlier) = self.earlier_messages.get() {
            earlier.note_new_messages(changes, false);
        }
        match self
            .journal
            .try_append_on_fast_path(&self.log, changes, log_urgency(urgency))
        {
            Some(position) => Commit(position.0),
            None => self.append(&mut self.journal.lock(), changes, None, urgency),
        }
    }

    fn record_large(
        &self,
        changes: &[Change<'_>],
        queued: &EncodedDeliveries,
        urgency: Urgency,
    ) -> Commit {
        if let Some(earlier) = self.earlier_messages.get() {
            earlier.note_new_messages(changes, true);
        }
        self.append(&mut self.journal.lock(), changes, Some(queued), urgency)
    }

    fn apply_queued(&self, queued: &[QueuedDelivery], is_last: bool) {
        self.journal
            .step(|journal| journal.state.apply_queued(queued, is_last));
    }

    fn session(&self, session: SessionId) -> Option<SessionRecord> {
        let journal = self.journal.lock();
        let stored = journal.state.sessions.get(&session)?;
        let will = stored.will.as_deref().cloned();
        let mut record = SessionRecord::new(stored.client_id.clone(), stored.expiry, will);
        record.identity.clone_from(&stored.identity);
        record.set_disconnected_at(stored.disconnected_at());
        record.subscriptions.clone_from(&stored.subscriptions);
        record.received.clone_from(&stored.received);
        record.has_lost_packet_ids = stored.has_lost_packet_ids;
        record.progress = stored
            .progress
            .as_ref()
            .map(|progress| progress.for_session_copy_without_messages().into());
        Some(record)
    }

    fn visit_sessions(
        &self,
        sessions: &[SessionId],
        visit: &mut dyn FnMut(SessionId, &SessionRecord),
    ) {
        const SESSIONS_PER_STEP: usize = 256;
        for step in sessions.chunks(SESSIONS_PER_STEP) {
            self.journal.step(|journal| {
                for id in step {
                    if let Some(record) = journal.state.sessions.get(id) {
                        visit(*id, record);
                    }
                }
            });
        }
    }

    fn progress(&self, session: SessionId) -> Progress {
        let state = &self.journal.lock().state;
        let progress = state
            .sessions
            .get(&session)
            .and_then(|record| record.progress.as_deref());
        progress.cloned().unwrap_or_default()
    }

    fn knows_stream(&self, name: StreamName) -> bool {
        let names = &self.journal.lock().state.stream_names;
        names.contains_key(&name) || names.len() >= StreamName::MAX_REMEMBERED
    }

    fn received_range(&self, sequence: NonZeroU64) -> ReceivedRange {
        self.journal.lock().state.received_range(sequence)
    }

    fn earlier_messages(&self) -> Option<&EarlierMessages> {
        self.earlier_messages.get()
    }

    fn message_arrival_times(&self, session: SessionId) -> Option<Arrivals> {
        let state = &self.journal.lock().state;
        state.sessions.get(&session)?.arrivals().cloned()
    }

    fn merge_arrival_times(&self, session: SessionId, other: Arrivals, now: ClockReading) {
        // The lock is held until the change is applied, which would overwrite the arrival of a message in between.
        let mut journal = self.journal.lock();
        let record = journal.state.sessions.get(&session);
        let Some(mut arrivals) = record.and_then(|record| record.arrivals()).cloned() else {
            return;
        };
        arrivals.merge(other, now);
        let change = ProgressChange::ArrivalsSet(arrivals.into());
        let changes = [Change::Progressed { session, change }];
        self.append(&mut journal, &changes, None, Urgency::Later);
    }

    fn stream_offset_before_time(&self, session: SessionId, time_ms: u64) -> u64 {
        let state = &self.journal.lock().state;
        History::of(state, session).map_or(0, |history| history.stream_offset_before_time(time_ms))
    }

    fn history_in_memory(
        &self,
        session: SessionId,
        offset: u64,
        max_bytes: usize,
    ) -> Option<Excerpt> {
        let max_bytes = max_bytes.min(MAX_STREAM_READ_BYTES);
        match history::part_at(&self.journal, session, offset, max_bytes) {
            HistoryPart::Memory(excerpt) => Some(excerpt),
            HistoryPart::Page(page, first) => {
                let messages = self.page_cache.get(&page)?;
                Some(Excerpt { first, messages })
            }
        }
    }

    fn read_history(&self, session: SessionId, offset: u64) -> io::Result<Option<Excerpt>> {
        let find = || history::part_at(&self.journal, session, offset, MAX_STREAM_READ_BYTES);
        history::read(&self.damage, &self.page_cache, session, find)
    }

    fn snapshot_queue(&self, session: SessionId) -> Option<QueueSnapshot> {
        let mut journal = self.journal.lock();
        if journal.state.is_behind_log() {
            return None;
        }
        let pinned = PinnedQueue::of(&mut journal.state, session);
        drop(journal);
        Some(pinned.map(PinnedQueue::into_snapshot).unwrap_or_default())
    }

    fn read_page(&self, page: &Page) -> io::Result<Option<Vec<Option<Delivery>>>> {
        // The caller's `QueueSnapshot` prevents the removal of the file, so a missing message means damage.
        let entries = PageReader::default().read_or_repair(&self.damage, page, || true)?;
        let delivery = |paged: PageEntry| paged.entry.to_delivery(paged.message);
        Ok(entries
            .map(|entries| Vec::from_iter(entries.into_iter().map(|entry| entry.map(delivery)))))
    }

    fn remaining_backlog_budget_bytes(&self) -> u64 {
        let space = self.backlog_space();
        space.full_threshold_bytes().saturating_sub(space.used)
    }

    fn prepend(&self, session: SessionId, deliveries: Vec<Delivery>) -> Amount {
        let pages = prepend::write_pages(&self.log, deliveries);
        self.prepend_pages(session, &pages);
        self.journal.lock().state.files.add_file(pages[0].file);
        pages.iter().map(Amount::from).sum()
    }

    fn write_loose_pages(&self, pages: Vec<Vec<Delivery>>) -> Vec<Page> {
        prepend::write_file(&self.log, pages)
    }

    fn adopt_files(&self, files: BTreeSet<u64>) -> FilePin {
        self.journal.lock().state.files.add_pinned_files(files)
    }

    fn prepend_pages(&self, session: SessionId, pages: &[Page]) {
        let changes = prepend::changes_to_prepend_pages(session, pages);
        self.append(&mut self.journal.lock(), &changes, None, Urgency::Now);
    }

    fn rewrite_queue(
        &self,
        session: SessionId,
        change: &mut dyn FnMut(&mut VecDeque<QueueEntry>),
    ) -> bool {
        self.rewrite_session(session, Some(change)).is_some()
    }

    fn has_backlogs(&self) -> bool {
        true
    }

    fn oldest_backlog_message_time_ms(&self, sessions: &[SessionId]) -> Option<u64> {
        let oldest_in_step = |sessions: &[SessionId]| {
            self.journal.step(|journal| {
                let time_ms = |session| first_backlog_message_time_ms(&journal.state, session);
                sessions.iter().copied().filter_map(time_ms).min()
            })
        };
        let steps = sessions.chunks(MAX_BACKLOGS_PER_STEP);
        steps.filter_map(oldest_in_step).min()
    }

    fn wake_pager_to_load_backlog(&self) {
        self.pager.wake();
    }

    fn expedite(&self, commit: Commit) {
        self.log.expedite(Position(commit.0));
    }

    fn has_reset_ids(&self) -> bool {
        self.has_reset_ids
    }

    fn last_recorded_log_position(&self) -> Commit {
        Commit(self.log.appended().0)
    }

    fn last_committed(&self, durability: Durability) -> Commit {
        Commit(
            self.log
                .watermark(log_stage_for_durability(durability))
                .reached(),
        )
    }

    fn wake_on_commit(&self, commit: Commit, durability: Durability, waker: &Waker) -> bool {
        self.log.wake_at_stage(
            Position(commit.0),
            log_stage_for_durability(durability),
            waker,
        )
    }
}

fn first_backlog_message_time_ms(state: &StoreState, session: SessionId) -> Option<u64> {
    let backlog = state.backlog(session)?;
    if let Some(page) = backlog.pages.front() {
        return (page.accepted_ms > 0).then_some(page.accepted_ms);
    }
    let first = state.tail(backlog).next()?;
    Some(Provenance::decode(first.message.provenance())?.accepted_ms)
}

fn log_stage_for_durability(durability: Durability) -> CommitStage {
    match durability {
        Durability::Os => CommitStage::Written,
        Durability::Fsync => CommitStage::Synced,
        Durability::Full => CommitStage::Committed,
    }
}

fn log_urgency(urgency: Urgency) -> dunlin_log::Urgency {
    match urgency {
        Urgency::Now => dunlin_log::Urgency::Now,
        Urgency::Soon => dunlin_log::Urgency::Soon,
        Urgency::Later => dunlin_log::Urgency::Later,
    }
}
