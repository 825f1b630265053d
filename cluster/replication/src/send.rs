//! Sending side of log replication: first the part of the log that the follower is missing, then
//! each batch as it is written.
//!
//! A follower's timeout measures a lack of progress. It grows with the segments of a commit, up to 3.2 s, and starts
//! again with each confirmation. It doesn't run while the owner syncs its own disk. A follower that a commit doesn't
//! need, because enough others have stored it, gets less time, so that one slow node doesn't set the pace.
//!
//! A replica deletes no segment until it has caught up, and a promotion discards segments behind a gap. Streams carry
//! the store's incarnation, so a previous owner can't change the replica.

mod align;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use dunlin_log::{
    CommitStage, DiskFile, Log, LogOffset, RepairState, is_segment_intact,
    read_zeroing_unreadable_sectors,
};
use dunlin_meta::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::time::{sleep, timeout};

use crate::frame::{
    LogBytes, PIECE_BYTES, ReplicationRequest, ReplicationResponse, read_frame, write_frame,
};
use crate::progress::Replication;

/// Time within which a follower must make progress. Afterwards, commits continue without the
/// follower, once the metadata log no longer names it.
const PROGRESS_TIMEOUT: Duration = Duration::from_millis(800);
/// Amount of log data after which a follower confirms its progress, also within a commit.
const PROGRESS_BYTES: u64 = 4 << 20;
/// Amount of log data that the deletion of a file counts as.
const DELETION_BYTES: u64 = PROGRESS_BYTES / 4;
/// Number of steps in which a timeout is measured. If this thread doesn't run for a while, the follower loses only one.
const TIMEOUT_STEPS: u32 = 4;
/// Number of steps at whose end commits may wait for a follower that others have overtaken, until it stores one in time.
const MAX_LATE_STEPS: u32 = 1;
/// Timeout for requests that can take long, because the follower reads or syncs a large part of its
/// replica.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after each part of the existing log that is sent to a new follower, to limit the effect on
/// clients.
const BACKGROUND_PAUSE: Duration = Duration::from_millis(5);
/// Commits start to wait for a follower once it lacks at most this many bytes of the log.
const MAX_MISSING_BYTES: u64 = 1 << 20;

/// Interval at which the repair of a segment is checked.
const REPAIR_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Replication of the log to one follower.
pub struct ReplicaSender<'a, S> {
    log: &'a Log,
    replication: &'a Replication,
    to: NodeId,
    /// Buffered, so that a small batch and the request for its sync share a packet.
    stream: BufWriter<S>,
    /// End of the log data that was sent to the follower or that it already had.
    sent: LogOffset,
    /// Numbers of the log segments that the follower may have.
    segments: BTreeSet<u64>,
    /// Value of [`Log::removed_segment_count`] when the follower was last told to delete segments.
    removed_segment_count: Option<u64>,
    /// End of the log data that the follower has stored.
    stored: LogOffset,
    /// Log segment that is being read, with its number.
    file: Option<(u64, Box<dyn DiskFile>)>,
    /// Value of [`Log::restored_segment_count`] before `file` was opened.
    restored_segment_count: u64,
    /// Whether the follower has caught up, so that it gets only data that was just written.
    is_following: bool,
    /// Amount of work that the follower has got since the last request for a sync, see [`PROGRESS_BYTES`].
    unsynced_bytes: u64,
    /// Number of requests for a sync whose responses are not read yet.
    unanswered_syncs: u32,
    /// Number of steps that count towards [`MAX_LATE_STEPS`].
    late_steps: Arc<AtomicU32>,
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> ReplicaSender<'a, S> {
    /// Starts replication to a follower with the request `begin`, and compares its existing replica with the local log.
    /// Fails if the follower has no room.
    pub async fn begin(
        log: &'a Log,
        replication: &'a Replication,
        to: NodeId,
        stream: S,
        begin: &ReplicationRequest,
    ) -> io::Result<Self> {
        let mut sending = ReplicaSender {
            log,
            replication,
            to,
            stream: BufWriter::new(stream),
            sent: LogOffset::default(),
            segments: BTreeSet::new(),
            removed_segment_count: None,
            stored: LogOffset::default(),
            file: None,
            restored_segment_count: 0,
            is_following: false,
            unsynced_bytes: 0,
            unanswered_syncs: 0,
            late_steps: Arc::default(),
        };
        let ReplicationResponse::Segments { extents } =
            sending.request_response(begin, READ_TIMEOUT).await?
        else {
            return Err(unexpected_response());
        };
        sending.segments = extents.iter().map(|it| it.segment).collect();
        sending.truncate_replica_to_common_history(&extents).await?;
        sending
            .sync(ReplicationRequest::Sync {}, READ_TIMEOUT)
            .await?;
        Ok(sending)
    }

    /// Sends the existing log to the follower, with pauses that leave room for other traffic. When at most
    /// [`MAX_MISSING_BYTES`] are left to send, commits start to wait for this follower. When the function returns, the
    /// follower has all acknowledged changes.
    pub async fn catch_up(&mut self) -> io::Result<()> {
        while self.missing_bytes() > MAX_MISSING_BYTES {
            self.send_piece(LogOffset::MAX).await?;
            sleep(BACKGROUND_PAUSE).await;
        }
        self.sync(ReplicationRequest::Sync {}, READ_TIMEOUT).await?;
        self.report_stored();
        self.send_written(self.log.end()).await
    }

    async fn send_until(&mut self, written: LogOffset) -> io::Result<()> {
        while self.sent < written {
            self.request_progress_if_due().await?;
            let timeout = self.timeout(PROGRESS_TIMEOUT);
            timeout.run(self.send_piece(written)).await?;
        }
        Ok(())
    }

    /// Asks the follower to confirm its work so far, if there is much of it. Doesn't wait for the response.
    async fn request_progress_if_due(&mut self) -> io::Result<()> {
        if self.unsynced_bytes >= PROGRESS_BYTES {
            self.send(&ReplicationRequest::Sync {}, PROGRESS_TIMEOUT)
                .await?;
            self.unsynced_bytes = 0;
            self.unanswered_syncs += 1;
        }
        Ok(())
    }

    /// Sends the log up to `written`, and waits until the follower has stored it.
    async fn send_written(&mut self, written: LogOffset) -> io::Result<()> {
        // Each new segment has its own batch, which the follower syncs separately. The follower may still be syncing
        // batches that were sent earlier, so the timeout grows with the number of new segments.
        let segments = written.segment.saturating_sub(self.stored.segment);
        let batches = segments.clamp(1, Log::MAX_SEGMENTS_PER_COMMIT.into()) as u32;
        let late_steps = self.late_steps.load(Ordering::Relaxed);
        self.send_until(written).await?;
        let LogOffset { segment, offset } = written;
        let request = ReplicationRequest::SyncUntil { segment, offset };
        self.sync(request, PROGRESS_TIMEOUT * batches).await?;
        if self.late_steps.load(Ordering::Relaxed) == late_steps {
            self.late_steps.store(0, Ordering::Relaxed);
        }
        self.report_stored();
        Ok(())
    }

    /// Reports that the follower has stored everything that was sent. Commits wait for the follower
    /// from now on.
    fn report_stored(&mut self) {
        debug_assert!(
            self.sent <= self.log.end(),
            "a replica is never ahead of its owner: {:?} is after {:?}",
            self.sent,
            self.log.end()
        );
        debug_assert!(
            self.sent >= self.stored,
            "the replicated part of the log never shrinks: {:?} follows {:?}",
            self.sent,
            self.stored
        );
        self.stored = self.sent;
        self.replication
            .require_follower_for_commits(self.to, self.sent);
    }

    /// Sends new log data to the follower as it is written. The follower only syncs it for a commit. Removed
    /// segments are noticed at the next write, or at [`Replication::wake_senders`].
    pub async fn follow_log(&mut self) -> io::Result<Infallible> {
        self.is_following = true;
        loop {
            self.drop_removed_segments().await?;
            let grown = self.replication.grown.notified();
            let is_awaited = self.replication.awaited() > self.stored;
            let written = self.log.end();
            if is_awaited {
                self.send_written(written).await?;
            } else if written > self.sent {
                self.send_until(written).await?;
                let timeout = self.timeout(PROGRESS_TIMEOUT);
                timeout.run(self.stream.flush()).await?;
            } else {
                grown.await;
            }
        }
    }

    fn missing_bytes(&self) -> u64 {
        let extents = self.log.extents().into_iter();
        let rest = extents.filter(|(segment, _)| *segment >= self.sent.segment);
        rest.map(|(segment, bytes)| {
            if segment == self.sent.segment {
                bytes.saturating_sub(self.sent.offset)
            } else {
                bytes
            }
        })
        .sum()
    }

    /// Sends the next bytes of one log segment to the follower, at most up to `end`.
    async fn send_piece(&mut self, end: LogOffset) -> io::Result<()> {
        if !self.is_following
            && let Some((segment, _)) = self
                .log
                .first_segment_number_and_length_from(self.sent.segment)
            && self.file.as_ref().is_none_or(|(open, _)| *open != segment)
        {
            // If no node can repair the file now, it is sent as it is, because its other data needs a replica too.
            self.verify(segment).await?;
        }
        let Some((segment, bytes)) = self
            .log
            .first_segment_number_and_length_from(self.sent.segment)
        else {
            return Err(io::Error::other("the next segment was already deleted"));
        };
        let offset = if segment == self.sent.segment {
            self.sent.offset
        } else {
            0
        };
        let until = if segment == end.segment {
            end.offset
        } else {
            bytes
        };
        if offset >= until {
            (self.sent.segment, self.sent.offset) = (segment + 1, 0);
            return Ok(());
        }
        self.send_from(LogOffset { segment, offset }, until).await
    }

    /// Sends one piece of a segment from `start`, at most up to the offset `until` in that segment.
    async fn send_from(&mut self, start: LogOffset, until: u64) -> io::Result<()> {
        let LogOffset { segment, offset } = start;
        let mut piece = vec![0; (until - offset).min(PIECE_BYTES as u64) as usize];
        let is_following = self.is_following;
        let file = self.open(segment)?;
        if !is_following {
            read_zeroing_unreadable_sectors(file, offset, &mut piece)?;
        } else if file.read_at(offset, &mut piece)? < piece.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.sent = LogOffset {
            segment,
            offset: offset + piece.len() as u64,
        };
        self.segments.insert(segment);
        self.unsynced_bytes += piece.len() as u64;
        let request = ReplicationRequest::Write {
            segment,
            offset,
            bytes: LogBytes(piece),
        };
        write_frame(&mut self.stream, &request).await?;
        if !is_following {
            // A pause or a repair may come next.
            self.stream.flush().await?;
        }
        Ok(())
    }

    fn open(&mut self, segment: u64) -> io::Result<&dyn DiskFile> {
        let restored = self.log.restored_segment_count();
        if restored != self.restored_segment_count {
            // The open file may be a deleted one, which has zeros in place of later batches.
            self.file = None;
            self.restored_segment_count = restored;
        }
        if self.file.as_ref().map(|(number, _)| *number) != Some(segment) {
            self.file = Some((segment, self.log.open_segment(segment)?));
        }
        let file = self.file.as_ref().map(|(_, file)| &**file);
        file.ok_or_else(unexpected_response)
    }

    /// Tells the follower to delete the segments that the local log has removed.
    async fn drop_removed_segments(&mut self) -> io::Result<()> {
        let removed_segment_count = Some(self.log.removed_segment_count());
        if std::mem::replace(&mut self.removed_segment_count, removed_segment_count)
            == removed_segment_count
        {
            return Ok(());
        }
        let own = self.log.extents();
        let first = own.first().map_or(0, |(segment, _)| *segment);
        let is_kept = |segment| own.binary_search_by_key(&segment, |it| it.0).is_ok();
        let older = self.segments.range(..self.sent.segment).copied();
        let removed: Vec<_> = older.filter(|segment| !is_kept(*segment)).collect();
        // Deleting many large files takes long, so the follower confirms its progress in between.
        for &segment in &removed {
            self.request_progress_if_due().await?;
            let request = ReplicationRequest::Remove { segment };
            self.send(&request, PROGRESS_TIMEOUT).await?;
            self.segments.remove(&segment);
            self.unsynced_bytes += DELETION_BYTES;
        }
        // The replica may also have old files from a repair, which this stream doesn't know.
        if removed.first().is_some_and(|segment| *segment < first) {
            let request = ReplicationRequest::DropBefore { segment: first };
            self.send(&request, PROGRESS_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Repairs a damaged segment of the local log from the reachable nodes. Returns `None` if it was intact.
    async fn verify(&mut self, segment: u64) -> io::Result<Option<RepairState>> {
        let repairs = self.log.repairs();
        let mut result = None;
        while !is_segment_intact(&**self.log.disk(), segment)? {
            let mut state = repairs.request(segment);
            while state == RepairState::Pending && repairs.awaited().is_empty() {
                sleep(REPAIR_POLL_INTERVAL).await;
                state = repairs.request(segment);
            }
            result = Some(state);
            self.file = None;
            if state != RepairState::Repaired {
                break;
            }
        }
        Ok(result)
    }

    async fn sync(&mut self, request: ReplicationRequest, limit: Duration) -> io::Result<()> {
        self.unsynced_bytes = 0;
        match self.request_response(&request, limit).await? {
            ReplicationResponse::Synced {} => Ok(()),
            _ => Err(unexpected_response()),
        }
    }

    /// Sends a request, and waits for its response. `limit` starts again whenever the follower confirms earlier work.
    async fn request_response(
        &mut self,
        request: &ReplicationRequest,
        limit: Duration,
    ) -> io::Result<ReplicationResponse> {
        self.send(request, limit).await?;
        while self.unanswered_syncs > 0 {
            let ReplicationResponse::Synced {} = self.receive(limit).await? else {
                return Err(unexpected_response());
            };
            self.unanswered_syncs -= 1;
        }
        self.receive(limit).await
    }

    /// Sends a request together with all buffered frames.
    async fn send(&mut self, request: &ReplicationRequest, limit: Duration) -> io::Result<()> {
        let timeout = self.timeout(limit);
        timeout.run(write_frame(&mut self.stream, request)).await?;
        timeout.run(self.stream.flush()).await
    }

    async fn receive(&mut self, limit: Duration) -> io::Result<ReplicationResponse> {
        let timeout = self.timeout(limit);
        let response: ReplicationResponse = timeout.run(read_frame(&mut self.stream)).await?;
        match response {
            ReplicationResponse::NoRoom {} => Err(io::Error::other(
                "follower has no free disk space for the replica",
            )),
            response => Ok(response),
        }
    }

    fn timeout(&self, limit: Duration) -> FollowerTimeout<'a> {
        FollowerTimeout {
            limit,
            log: self.log,
            replication: self.replication,
            follower: self.to,
            late_steps: self.late_steps.clone(),
        }
    }
}

/// Time limit for a follower, which doesn't count the delays of the log's owner.
struct FollowerTimeout<'a> {
    limit: Duration,
    log: &'a Log,
    replication: &'a Replication,
    follower: NodeId,
    late_steps: Arc<AtomicU32>,
}

impl FollowerTimeout<'_> {
    async fn run<T>(&self, transfer: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let mut transfer = pin!(transfer);
        let mut steps = 0;
        while steps < TIMEOUT_STEPS {
            if let Ok(result) = timeout(self.limit / TIMEOUT_STEPS, &mut transfer).await {
                return result;
            }
            if self.is_suspended() {
                continue;
            }
            steps += 1;
            if self.replication.is_overtaken(self.follower)
                && self.late_steps.fetch_add(1, Ordering::Relaxed) >= MAX_LATE_STEPS
            {
                break;
            }
        }
        let message = "follower did not respond in time";
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    }

    /// Returns whether the follower delays nothing, because the owner has not synced its own data yet. Only applies to
    /// a required follower, whose silence blocks the next commit and so ends the suspension.
    fn is_suspended(&self) -> bool {
        let synced = self.log.watermark(CommitStage::Synced).reached();
        let written = self.log.watermark(CommitStage::Written).reached();
        synced < written
            && !self.replication.has_waiting_thread()
            && self.replication.requires(self.follower)
    }
}

fn unexpected_response() -> io::Error {
    io::Error::other("unexpected response from follower")
}
