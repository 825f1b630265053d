//! The steps of a commit: write, sync, and wait for the replica.

use std::sync::atomic::Ordering;

use super::Log;
use super::committer::{CommitOutcome, Committer};
use crate::batch::Batch;
use crate::error::CommitError;
use crate::options::CommitStage;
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
        let is_unfinished = committer.awaits_replica || committer.pending_write.is_some();
        drop(committer);
        if !is_unfinished && self.queue.lock().urgency().is_none() {
            return Ok(false);
        }
        Ok(match self.commit_next(true)? {
            CommitOutcome::Written | CommitOutcome::Deferred => true,
            CommitOutcome::Nothing | CommitOutcome::NoSpace => false,
        })
    }

    /// Commits the next batch and all deferred ones. With `may_defer`, only writes the next batch and defers its sync,
    /// unless a task waits for one of these batches.
    pub(crate) fn commit_next(&self, may_defer: bool) -> Result<CommitOutcome, CommitError> {
        let mut committer = self.committer.lock();
        committer.check()?;
        if !committer.awaits_replica {
            self.write_next(&mut committer)?;
        }
        if may_defer
            && !committer.awaits_replica
            && let Some(first) = committer.written.as_ref().map(Batch::first_position)
            && committer.writer.may_defer_sync()
            && self.queue.lock().try_defer_sync(first)
        {
            self.recycle_written_batch_if_any(committer.written.take());
            return Ok(CommitOutcome::Deferred);
        }
        if !committer.awaits_replica && committer.writer.replicator.is_set() {
            self.add_small_queued_segments_to_commit(&mut committer)?;
        }
        let position = committer.writer.position();
        // Deferred batches are also committed on a full disk, because compaction may wait for them to free space.
        let is_committed = position > self.committed().0 && self.commit_written(&mut committer)?;
        Ok(if committer.pending_write.is_some() {
            CommitOutcome::NoSpace
        } else if is_committed {
            CommitOutcome::Written
        } else {
            CommitOutcome::Nothing
        })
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

    /// Commits all written batches. Returns `false` if they are not replicated yet.
    fn commit_written(&self, committer: &mut Committer) -> Result<bool, CommitError> {
        let position = committer.writer.position();
        if !committer.awaits_replica {
            if let Err(WriteError::Temporary(error) | WriteError::Failed(error)) =
                committer.writer.sync()
            {
                return Err(self.fail(committer, error));
            }
            self.queue.lock().clear_deferred_sync();
            self.watermark(CommitStage::Synced).advance(position);
        }
        committer.awaits_replica = !committer.writer.finish();
        if committer.awaits_replica {
            return Ok(false);
        }
        debug_assert!(
            self.watermark(CommitStage::Synced).reached() >= position,
            "a batch is reported as committed before it is reported as synced"
        );
        self.recycle_written_batch_if_any(committer.written.take());
        self.watermark(CommitStage::Committed).advance(position);
        Ok(true)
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
