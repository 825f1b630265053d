//! Appends and commits records, and notifies tasks that wait for a commit.

mod commit;
pub(crate) mod committer;
mod removal;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Duration;

use dunlin_metrics::HistogramSnapshot;
use parking_lot::{Condvar, Mutex, MutexGuard};

use self::committer::{CommitOutcome, Committer};
use crate::batch::Records;
use crate::cursor::LogCursor;
use crate::disk::{Disk, DiskFile};
use crate::error::{CommitError, OpenError};
use crate::format::{MAX_BATCH_BYTES, SegmentKind, file_name, record_bytes};
use crate::newest::NewestSegment;
use crate::options::{CommitStage, MAX_SEGMENT_BYTES, Options};
use crate::queue::{Appended, Position, Queue, Urgency};
use crate::recovery::{Recovered, RecoveryProgress, RecoveryReport, ReplayFn};
use crate::repairs::Repairs;
use crate::replicator::{LogOffset, Replicator};
use crate::segments::Segments;
use crate::space::SpaceStatus;
use crate::stats::{Counters, LogStats};
use crate::watermark::Watermark;
use crate::writer::Writer;

/// A log on a disk. All methods can be called from any thread.
pub struct Log {
    disk: Arc<dyn Disk>,
    low_space_bytes: u64,
    has_follower_with_full_disk: AtomicBool,
    buffer_bytes: usize,
    pub(crate) commit_delay: Duration,
    pub(crate) sync_delay: Duration,
    found: RecoveryReport,
    // Appended records that are not written yet. Locked to append records, or to take a batch for writing.
    pub(crate) queue: Arc<Mutex<Queue>>,
    /// Wakes the committer thread, which writes and syncs appended records.
    pub(crate) wake_committer: Condvar,
    /// Bytes appended but not yet committed.
    buffered: Arc<AtomicUsize>,
    appended: AtomicU64,
    // State of the thread that commits. Locked while a batch is written and synced, so that batches are written one at
    // a time.
    committer: Mutex<Committer>,
    /// Position up to which all records have reached each stage, indexed by [`CommitStage`].
    stages: [Arc<Watermark>; 3],
    space: SpaceStatus,
    repairs: Repairs,
    segments: Arc<Segments>,
    newest: Arc<NewestSegment>,
    counters: Arc<Counters>,
    // Locked while segments are removed, so that only one call removes segments at a time.
    drop_lock: Mutex<()>,
}

impl Log {
    /// Opens the log on a disk, or creates it. Calls `replay` with each record and its segment number, in the order in
    /// which the records were appended. Calls `progress` about every 4 MiB and at the end, unless the log is new.
    ///
    /// Removes a torn write left by a crash, see [`Log::recovery_report`]. All records are synced before this function
    /// returns, because some may only be in the page cache. Needs memory for the largest batch on the disk, and at
    /// least 1 MiB.
    ///
    /// # Errors
    /// See [`OpenError`]. An error returned by `replay` is reported with the file and offset of the record's batch.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: Options,
        replay: ReplayFn<'_>,
        progress: &mut dyn FnMut(RecoveryProgress),
    ) -> Result<Log, OpenError> {
        let recovered = LogCursor::default().read_rest(&*disk, replay, progress)?;
        Log::resume(disk, options, recovered)
    }

    /// Like [`Log::open`], for a log that [`LogCursor::read_rest`] has just read.
    ///
    /// # Errors
    /// The options are invalid, or the disk failed.
    pub fn resume(
        disk: Arc<dyn Disk>,
        options: Options,
        recovered: Recovered,
    ) -> Result<Log, OpenError> {
        if options.segment_bytes > MAX_SEGMENT_BYTES {
            return Err(OpenError::SegmentBytes(options.segment_bytes));
        }
        let found = recovered.found.clone();
        let counters = Arc::new(Counters::default());
        let writer = Writer::resume(disk.clone(), &options, recovered, counters.clone())?;
        let position = writer.position();
        let mut queue = Queue::new(position + 1, writer.end(), &options);
        if options.has_copies || writer.ends_on_reopen() || writer.kind() == SegmentKind::Attachment
        {
            queue.end_segment();
        }
        let repairs = Repairs::new(disk.clone(), writer.segments.clone());
        let log = Log {
            disk,
            low_space_bytes: options.low_space_bytes,
            has_follower_with_full_disk: AtomicBool::new(false),
            buffer_bytes: options.buffer_bytes,
            commit_delay: options.commit_delay,
            sync_delay: options.sync_delay,
            found,
            queue: Arc::new(Mutex::new(queue)),
            wake_committer: Condvar::new(),
            buffered: Arc::default(),
            appended: AtomicU64::new(position),
            stages: [(); 3].map(|()| Arc::new(Watermark::new(position))),
            space: SpaceStatus::default(),
            repairs,
            segments: writer.segments.clone(),
            newest: writer.newest.clone(),
            counters,
            committer: Mutex::new(Committer::new(writer)),
            drop_lock: Mutex::new(()),
        };
        log.check_space();
        Ok(log)
    }

    /// Statistics of the recovery when the log was opened.
    pub fn recovery_report(&self) -> &RecoveryReport {
        &self.found
    }

    /// Appends a record. It is durable once [`Log::committed`] reaches the returned position.
    ///
    /// Never blocks. Records stay in memory until they are committed, so check [`Log::is_behind`] before appending
    /// large amounts. After a disk failure, new records are discarded and never committed.
    ///
    /// # Panics
    /// If the record exceeds [`MAX_RECORD_BYTES`](crate::MAX_RECORD_BYTES).
    pub fn append(&self, record: &[u8], urgency: Urgency) -> Appended {
        self.append_together(&[record], urgency)
    }

    /// Appends several records atomically: after a crash, either all of them exist or none.
    ///
    /// # Panics
    /// If the records together exceed [`MAX_RECORD_BYTES`](crate::MAX_RECORD_BYTES), counting 4 additional bytes for
    /// each record after the first.
    pub fn append_together(&self, records: &[&[u8]], urgency: Urgency) -> Appended {
        self.append_records(Records::Borrowed(records), urgency)
    }

    /// Like [`Log::append`], for a large record that consists of these pieces. The committer thread copies the pieces,
    /// not the calling thread.
    ///
    /// # Panics
    /// If the record exceeds [`MAX_RECORD_BYTES`](crate::MAX_RECORD_BYTES).
    pub fn append_pieces(&self, pieces: Vec<Vec<u8>>, urgency: Urgency) -> Appended {
        self.append_records(Records::Pieces(pieces), urgency)
    }

    #[inline]
    fn append_records(&self, records: Records<'_>, urgency: Urgency) -> Appended {
        let bytes = records.bytes();
        assert!(bytes <= MAX_BATCH_BYTES, "records of {bytes} bytes");
        let mut queue = self.queue.lock();
        let pushed = queue.push(records, urgency);
        self.finish_append(queue, pushed)
    }

    /// Writes `content` to a segment file of its own, an [`Attachment`](crate::Attachment), and returns the number of
    /// that segment. The content is durable before all records that are appended later. It can be read once it is
    /// written, which is the case when [`Log::end`] has a higher segment number.
    ///
    /// # Panics
    /// If the content exceeds [`MAX_RECORD_BYTES`](crate::MAX_RECORD_BYTES).
    pub fn append_attachment(&self, content: &[u8]) -> u64 {
        let bytes = record_bytes(content);
        assert!(bytes as u64 <= MAX_BATCH_BYTES, "{bytes} bytes attached");
        let mut queue = self.queue.lock();
        let pushed = queue.push_attachment(content);
        self.finish_append(queue, pushed).segment
    }

    /// Starts a new segment with an empty record, so that the current segment can be dropped. Returns its number.
    pub fn start_segment(&self) -> u64 {
        self.queue.lock().end_segment();
        self.append(&[], Urgency::Later).segment
    }

    /// Makes the result of an append visible to other threads.
    fn finish_append(
        &self,
        queue: MutexGuard<'_, Queue>,
        (appended, wakes): (Appended, bool),
    ) -> Appended {
        self.buffered.store(queue.bytes(), Ordering::Relaxed);
        debug_assert!(
            self.appended() <= appended.position,
            "the positions of appended records go back"
        );
        self.appended.store(appended.position.0, Ordering::Release);
        drop(queue);
        if wakes {
            self.wake_committer.notify_one();
        }
        appended
    }

    /// Commits all appended records as soon as the disk is idle, as if they had [`Urgency::Now`].
    pub fn commit_now(&self) {
        self.expedite(self.appended());
    }

    /// Commits the records up to `position` as soon as the disk is idle.
    pub fn expedite(&self, position: Position) {
        if self.queue.lock().make_urgent(position) {
            self.wake_committer.notify_one();
        }
    }

    /// Keeps the sync of the records up to `position` from being deferred, because the caller waits for their commit.
    pub fn request_commit(&self, position: Position) {
        if self.queue.lock().request_commit(position) {
            self.wake_committer.notify_one();
        }
    }

    /// Commits all appended records on the calling thread. Only for a log that has no replicator and no committer
    /// thread.
    ///
    /// # Errors
    /// The disk has failed or is full.
    pub fn commit_all(&self) -> io::Result<()> {
        while self.committed() < self.appended() {
            if !self.commit().map_err(io::Error::other)? {
                let reason = self.out_of_space_reason().unwrap_or_default();
                return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
            }
        }
        Ok(())
    }

    /// Position of the last appended record.
    pub fn appended(&self) -> Position {
        Position(self.appended.load(Ordering::Acquire))
    }

    /// Position up to which all records are committed.
    pub fn committed(&self) -> Position {
        Position(self.watermark(CommitStage::Committed).reached())
    }

    /// Returns the position up to which all records have reached a stage. To wait for it, use [`Log::wake_at_stage`].
    pub fn watermark(&self, stage: CommitStage) -> &Watermark {
        &self.stages[stage as usize]
    }

    /// Whether at least [`Options::buffer_bytes`] bytes were appended but not committed yet. Callers that append much
    /// should then wait for the next commit. Costs one atomic load.
    pub fn is_behind(&self) -> bool {
        self.buffered_bytes() >= self.buffer_bytes
    }

    /// Whether at least twice [`Options::buffer_bytes`] bytes were appended but not committed yet, which usually means
    /// that a caller ignores [`Log::is_behind`].
    pub fn is_far_behind_with_writes(&self) -> bool {
        self.buffered_bytes() / 2 >= self.buffer_bytes
    }

    /// Number of uncommitted bytes in memory.
    pub fn buffered_bytes(&self) -> usize {
        self.buffered.load(Ordering::Relaxed)
    }

    /// Wakes `waker` once when all records up to `position` are committed. Returns `false` if they are already
    /// committed.
    ///
    /// Each call registers another waker, so a task has to remember for which position it has registered. No waker is
    /// called after a disk failure.
    pub fn wake_at(&self, position: Position, waker: &Waker) -> bool {
        self.wake_at_stage(position, CommitStage::Committed, waker)
    }

    /// Wakes `waker` once when all records up to `position` have reached `stage`. Returns `false` if they already have.
    pub fn wake_at_stage(&self, position: Position, stage: CommitStage, waker: &Waker) -> bool {
        let must_wait = self.watermark(stage).wake_at(position.0, waker);
        if must_wait && stage != CommitStage::Written {
            self.request_commit(position);
        }
        must_wait
    }

    /// Writes the next batch, and syncs it if [`Options::durability`] requires that. Returns `false` if there is none,
    /// if the disk is full ([`Log::out_of_space_reason`]), or if the batch is not replicated yet. In the last two
    /// cases, the next call continues with the same batch.
    ///
    /// # Errors
    /// The disk has failed, now or earlier. The process has to end.
    pub fn commit(&self) -> Result<bool, CommitError> {
        let outcome = self.commit_next(false, None)?;
        Ok(matches!(outcome, CommitOutcome::Written { .. }))
    }

    /// Commits appended records until [`Log::close`] is called. Run it on its own thread.
    ///
    /// # Errors
    /// The disk has failed, and the process has to end because nothing can be acknowledged any more. Or the disk was
    /// too full to write the remaining records at the end.
    pub fn run(&self) -> Result<(), CommitError> {
        self.commit_until_closed()?;
        self.sync_end_mark()
    }

    /// Makes the end mark durable, so that a loss of the batches committed so far is noticed even after a power failure.
    ///
    /// # Errors
    /// The disk has failed, and the process has to end.
    pub fn sync_end_mark(&self) -> Result<(), CommitError> {
        self.committer.lock().writer.sync_end_mark()
    }

    /// Makes [`Log::run`] commit the remaining records and return. It also returns if the replicator doesn't confirm a
    /// batch.
    pub fn close(&self) {
        self.queue.lock().closed = true;
        self.wake_committer.notify_all();
    }

    /// Returns why callers should append no more than necessary: the disk is full, has less than
    /// [`Options::low_space_bytes`] left, or doesn't report its free space. Returns `None` if there is enough space,
    /// which costs one atomic load.
    ///
    /// Appended records stay in memory, and [`Log::run`] writes them within a second after space becomes available.
    pub fn low_space_reason(&self) -> Option<String> {
        self.space.low_space_reason()
    }

    /// Returns why nothing can be committed at the moment because the disk is full, or `None` if it isn't full.
    pub fn out_of_space_reason(&self) -> Option<String> {
        self.space.write_failure_reason()
    }

    /// Returns whether commits depend on a replica whose disk is full. The log should then get no new messages.
    pub fn has_follower_with_full_disk(&self) -> bool {
        self.has_follower_with_full_disk.load(Ordering::Relaxed)
    }

    /// Records whether commits depend on a replica whose disk is full, for [`Log::has_follower_with_full_disk`].
    pub fn set_follower_disk_full(&self, is_full: bool) {
        let was_full = self
            .has_follower_with_full_disk
            .swap(is_full, Ordering::Relaxed);
        if is_full != was_full {
            self.space.watcher.wake();
        }
    }

    /// Wakes `waker` once, when [`Log::low_space_reason`] appears or disappears, or
    /// [`Log::has_follower_with_full_disk`] changes. Replaces an earlier waker. Call it before reading either.
    pub fn wake_at_space_change(&self, waker: &Waker) {
        self.space.watcher.register(waker);
    }

    /// Sets the replicator, which copies the log to another machine. From now on, records count as committed only after
    /// the replicator has confirmed them. Only the first call has an effect. If [`Log::run`] is already running, this
    /// call waits for the current commit.
    pub fn set_replicator(&self, replicator: Arc<dyn Replicator>) {
        let writer = &mut self.committer.lock().writer;
        // Only the first replicator is used.
        writer.replicator.get_or_insert(replicator);
        self.repairs.set_replicated();
    }

    /// Returns the requests to repair segments from other copies.
    pub fn repairs(&self) -> &Repairs {
        &self.repairs
    }

    /// Returns the number and length of each segment, oldest first. The length includes unsynced data. The first
    /// numbers may have gaps, because [attachments](crate::Attachment) (segment files that are read on demand) remain
    /// when the segments between them are dropped.
    pub fn extents(&self) -> Vec<(u64, u64)> {
        self.segments.all()
    }

    /// Returns the first of [`Log::extents`] with at least this number.
    pub fn first_segment_number_and_length_from(&self, segment: u64) -> Option<(u64, u64)> {
        self.segments.first_number_and_length_from(segment)
    }

    /// Returns the length of a segment, or `None` if it doesn't exist.
    pub fn segment_bytes(&self, segment: u64) -> Option<u64> {
        self.segments.length(segment)
    }

    /// Returns the end of the written data.
    pub fn end(&self) -> LogOffset {
        let (segment, offset) = self.segments.newest();
        LogOffset { segment, offset }
    }

    /// Returns the segment numbers of all attachments, oldest first.
    pub fn attachments(&self) -> Vec<u64> {
        self.segments.attachments()
    }

    /// Returns a number that changes whenever a segment is removed.
    pub fn removed_segment_count(&self) -> u64 {
        self.segments.removed_segment_count()
    }

    /// Returns the disk that contains the log.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// Opens a segment for reading, up to its length in [`Log::extents`].
    ///
    /// # Errors
    /// The disk failed. [`io::ErrorKind::NotFound`] if the segment was dropped.
    pub fn open_segment(&self, segment: u64) -> io::Result<Box<dyn DiskFile>> {
        if segment == self.end().segment {
            self.newest.open_when_restored(segment)
        } else {
            self.disk.open(&file_name(segment))
        }
    }

    /// Writes the newest segment again from its open file, if that file was deleted. Each commit begins with this step
    /// too. Doesn't wait for a commit that waits for replicas.
    ///
    /// # Errors
    /// The disk failed or is full.
    pub fn restore_newest_segment(&self) -> io::Result<()> {
        self.newest.restore_if_deleted()
    }

    /// Returns how often a deleted segment was [written again](Log::restore_newest_segment). When the number changes,
    /// files from [`Log::open_segment`] must be opened again to read later batches.
    pub fn restored_segment_count(&self) -> u64 {
        self.newest.restored_count()
    }

    /// Returns the numbers of the oldest segment that is not dropped, and of the newest one, to which the log writes.
    pub fn segment_range(&self) -> (u64, u64) {
        (self.segments.oldest(), self.segments.newest().0)
    }

    /// Returns the number and the total size of the segments that are replayed when the log is opened, without those
    /// before `from`.
    pub fn replayed_segment_count_and_bytes(&self, from: u64) -> (u64, u64) {
        let mut segments = self.segments.replayed_segment_numbers_and_lengths();
        segments.retain(|(number, _)| *number >= from);
        let bytes = segments.iter().map(|(_, bytes)| bytes).sum();
        (segments.len() as u64, bytes)
    }

    /// Total size of all segments in bytes, without the preallocated space of the newest one.
    pub fn bytes(&self) -> u64 {
        self.segments.bytes()
    }

    /// Returns statistics of the log.
    pub fn stats(&self) -> LogStats {
        self.counters.read()
    }

    /// Returns a histogram of the durations of commits in [`Log::run`].
    pub fn commit_times(&self) -> HistogramSnapshot {
        self.counters.commit_times.snapshot()
    }

    /// Returns the free space on the disk in bytes, or `None` if it is unknown.
    pub fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes().ok()
    }
}
