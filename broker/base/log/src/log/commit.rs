//! The steps of a commit: write, sync, and wait for the replica.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};

use super::Log;
use super::committer::{CommitOutcome, Committer};
use crate::batch::Batch;
use crate::error::CommitError;
use crate::in_flight::CommitInFlight;
use crate::options::CommitStage;
use crate::queue::{Urgency, WaitState};
use crate::writer::WriteError;

/// Number of written bytes after which the free disk space is checked again, so that publishers can't use up the last
/// `Options::low_space_bytes` unnoticed.
const SPACE_CHECK_BYTES: u64 = 1 << 20;

/// Maximum size of a batch that is added to the commit of earlier batches. Writing a larger batch would delay that
/// commit by more than a round trip to the replica.
const MAX_BATCH_BYTES_TO_JOIN_COMMIT: usize = 1 << 20;

impl Log {
    /// Maximum number of segments that one commit writes before it waits for the replica.
    pub const MAX_SEGMENTS_PER_COMMIT: u32 = 4;

    /// Like [`Log::commit`], but defers syncs as [`Log::run`] does, without a time limit. Returns `true` if a batch was
    /// committed, or was written with its sync deferred. For simulations, which have no threads.
    ///
    /// # Errors
    /// The disk has failed, now or earlier. The process has to end.
    pub fn commit_or_defer(&self) -> Result<bool, CommitError> {
        let committer = self.committer.lock();
        committer.check()?;
        let is_unfinished = committer.in_flight.is_some() || committer.pending_write.is_some();
        drop(committer);
        if !is_unfinished && self.queue.lock().urgency().is_none() {
            return Ok(false);
        }
        Ok(match self.commit_next(true, None)? {
            CommitOutcome::Written { .. } | CommitOutcome::Deferred => true,
            CommitOutcome::Nothing | CommitOutcome::NoSpace => false,
        })
    }

    /// Commits the next batch and all deferred ones. With `may_defer`, only writes the next batch and defers its sync,
    /// unless a task waits for one of these batches. Only the committer thread passes `start`, the current time.
    pub(crate) fn commit_next(
        &self,
        may_defer: bool,
        start: Option<Instant>,
    ) -> Result<CommitOutcome, CommitError> {
        let mut committer = self.committer.lock();
        committer.check()?;
        if committer.in_flight.is_none() {
            self.write_next(&mut committer)?;
            if may_defer && self.try_defer_sync(&mut committer) {
                return Ok(CommitOutcome::Deferred);
            }
            if committer.writer.replicator.is_some() {
                self.add_small_queued_segments_to_commit(&mut committer)?;
            }
            // Deferred batches are also committed on a full disk, because compaction may wait for them to free space.
            let position = committer.writer.position();
            if position > self.committed().0 {
                let commit = self.sync_written(&mut committer, start)?;
                if self.try_hand_over(&committer, commit)
                    && let Some(start) = start
                {
                    let sleep = || self.sleep_during_replication(position, start);
                    MutexGuard::unlocked(&mut committer, sleep);
                    committer.check()?;
                }
            }
        }
        let outcome = self.finish_commit(&mut committer);
        Ok(if committer.pending_write.is_some() {
            CommitOutcome::NoSpace
        } else {
            outcome
        })
    }

    /// Defers the sync of the batch that was just written, if possible.
    fn try_defer_sync(&self, committer: &mut Committer) -> bool {
        let Some(first) = committer.written.as_ref().map(Batch::first_position) else {
            return false;
        };
        let is_deferred =
            committer.writer.may_defer_sync() && self.queue.lock().try_defer_sync(first);
        if is_deferred {
            self.recycle_written_batch_if_any(committer.written.take());
        }
        is_deferred
    }

    /// Writes further queued batches that are small and complete their segment, so that they join the current commit.
    /// Otherwise, each [attachment](crate::Attachment), which gets a segment file of its own, would cost two round
    /// trips to the replica.
    fn add_small_queued_segments_to_commit(
        &self,
        committer: &mut Committer,
    ) -> Result<(), CommitError> {
        for _ in 1..Self::MAX_SEGMENTS_PER_COMMIT {
            let bytes = self.queue.lock().next_batch_bytes_if_segment_complete();
            let is_small = bytes.is_some_and(|bytes| bytes <= MAX_BATCH_BYTES_TO_JOIN_COMMIT);
            if !is_small || committer.pending_write.is_some() {
                break;
            }
            self.recycle_written_batch_if_any(committer.written.take());
            self.write_next(committer)?;
        }
        Ok(())
    }

    /// Writes the next batch, if there is one and the disk has room for it.
    fn write_next(&self, committer: &mut Committer) -> Result<(), CommitError> {
        let pending = committer.pending_write.take();
        let Some(mut batch) = pending.or_else(|| self.queue.lock().take()) else {
            return Ok(());
        };
        let block = |(segment, offset): (u64, u64)| (segment, offset / SPACE_CHECK_BYTES);
        let before = block(committer.writer.end());
        match committer.writer.write(&mut batch) {
            Ok(()) => {
                if block(committer.writer.end()) != before {
                    self.check_space();
                }
                self.space.set_write_failure(None);
                self.watermark(CommitStage::Written).advance(batch.position);
                committer.written = Some(batch);
            }
            Err(WriteError::Temporary(error)) => {
                committer.pending_write = Some(batch);
                let reason = format!(
                    "{}: {}: free some space there",
                    error.operation, error.error
                );
                self.space.set_write_failure(Some(reason));
            }
            Err(WriteError::Failed(error)) => return Err(self.fail(committer, error)),
        }
        Ok(())
    }

    /// Syncs all written batches. Returns their commit, which is then in flight.
    fn sync_written(
        &self,
        committer: &mut Committer,
        start: Option<Instant>,
    ) -> Result<Arc<CommitInFlight>, CommitError> {
        if let Err(WriteError::Temporary(error) | WriteError::Failed(error)) =
            committer.writer.sync()
        {
            return Err(self.fail(committer, error));
        }
        let position = committer.writer.position();
        self.queue.lock().clear_deferred_sync();
        self.watermark(CommitStage::Synced).advance(position);
        let commit = Arc::new(CommitInFlight {
            position,
            records: committer.writer.take_synced_records(),
            batch: Mutex::new(committer.written.take()),
            buffered: self.buffered.clone(),
            start,
            committed: self.stages[CommitStage::Committed as usize].clone(),
            counters: self.counters.clone(),
            queue: self.queue.clone(),
            queued_at_end: OnceLock::new(),
        });
        committer.in_flight = Some(commit.clone());
        Ok(commit)
    }

    /// Lets the replicator complete a commit, so that the replica's response needn't wake the committer thread.
    fn try_hand_over(&self, committer: &Committer, commit: Arc<CommitInFlight>) -> bool {
        let Some(replicator) = &committer.writer.replicator else {
            return false;
        };
        replicator.complete_when_replicated(committer.writer.offset_at_end(), commit);
        true
    }

    /// Sleeps while the replicator completes the commit of `position`, at most until the next commit can be due.
    fn sleep_during_replication(&self, position: u64, start: Instant) {
        let mut queue = self.queue.lock();
        let is_complete = self.committed().0 >= position;
        if is_complete || queue.closed || queue.urgency() == Some(Urgency::Now) {
            return;
        }
        // This is the deadline of all records with `Urgency::Soon` that arrive before the commit ends.
        let until = start + self.commit_delay;
        queue.wait_state = WaitState::UntilUrgent;
        self.wake_committer.wait_until(&mut queue, until);
        queue.wait_state = WaitState::Running;
    }

    /// Waits until the commit in flight is replicated, and completes it unless the replicator has. Returns
    /// [`CommitOutcome::Nothing`] if there is no such commit, or if it is not replicated yet.
    fn finish_commit(&self, committer: &mut Committer) -> CommitOutcome {
        let writer = &committer.writer;
        // A follower that has joined since the completion may still lack the commit. Only the next one waits for it.
        let replicated = committer
            .in_flight
            .take_if(|commit| commit.is_complete() || writer.wait_replicated());
        let Some(commit) = replicated else {
            return CommitOutcome::Nothing;
        };
        let queued = commit.complete_and_get_queued();
        CommitOutcome::Written { queued }
    }

    fn recycle_written_batch_if_any(&self, batch: Option<Batch>) {
        if let Some(batch) = batch {
            let mut queue = self.queue.lock();
            queue.release(batch);
            self.buffered.store(queue.bytes(), Ordering::Relaxed);
        }
    }

    /// Records a disk failure, after which nothing more is committed.
    pub(super) fn fail(&self, committer: &mut Committer, error: CommitError) -> CommitError {
        committer.failed = Some(error.clone());
        self.queue.lock().fail();
        self.buffered.store(0, Ordering::Relaxed);
        error
    }

    /// Checks whether the disk has enough free space, and updates [`Log::low_space_reason`].
    pub(crate) fn check_space(&self) {
        let low = self.low_space_bytes;
        self.space.set_low_space(match self.disk.free_bytes() {
            Ok(free) if free >= low => None,
            Ok(free) => Some(format!(
                "the disk has {free} bytes left, but {low} are required: free some space there"
            )),
            Err(error) => Some(format!(
                "cannot determine the free space on the disk: {error}"
            )),
        });
    }
}
