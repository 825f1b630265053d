//! Sending side of log replication: first the part of the log that the follower is missing, then
//! each batch as it is written.

mod align;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use dunlin_log::{
    DiskFile, Log, LogOffset, RepairState, is_segment_intact, read_zeroing_unreadable_sectors,
};
use dunlin_meta::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::frame::{
    LogBytes, PIECE_BYTES, ReplicationRequest, ReplicationResponse, read_frame, write_frame,
};
use crate::progress::Replication;

/// Timeout for a follower to store a batch of log data. Afterwards, commits continue without the
/// follower, once the metadata log no longer names it.
const BATCH_TIMEOUT: Duration = Duration::from_millis(800);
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
    stream: S,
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
            stream,
            sent: LogOffset::default(),
            segments: BTreeSet::new(),
            removed_segment_count: None,
            stored: LogOffset::default(),
            file: None,
            restored_segment_count: 0,
            is_following: false,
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
            timeout(BATCH_TIMEOUT, self.send_piece(written))
                .await
                .map_err(|_| timed_out())??;
        }
        Ok(())
    }

    /// Sends the log up to `written`, and waits until the follower has stored it.
    async fn send_written(&mut self, written: LogOffset) -> io::Result<()> {
        // Each new segment has its own batch, which the follower syncs separately. The follower may still be syncing
        // batches that were sent earlier, so the timeout grows with the number of new segments.
        let segments = written.segment.saturating_sub(self.stored.segment);
        let batches = segments.clamp(1, Log::MAX_SEGMENTS_PER_COMMIT.into()) as u32;
        self.send_until(written).await?;
        let LogOffset { segment, offset } = written;
        let request = ReplicationRequest::SyncUntil { segment, offset };
        self.sync(request, BATCH_TIMEOUT * batches).await?;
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

    /// Sends new log data to the follower as it is written. The follower only syncs it for a commit.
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
                let flushed = timeout(BATCH_TIMEOUT, self.stream.flush()).await;
                flushed.map_err(|_| timed_out())??;
            } else {
                let _ = timeout(BATCH_TIMEOUT, grown).await;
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
        let request = ReplicationRequest::Write {
            segment,
            offset,
            bytes: LogBytes(piece),
        };
        write_frame(&mut self.stream, &request).await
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
        if removed.first().is_some_and(|segment| *segment < first) {
            let request = ReplicationRequest::DropBefore { segment: first };
            write_frame(&mut self.stream, &request).await?;
        }
        for segment in removed {
            self.segments.remove(&segment);
            // `Remove` is only needed if an older segment stays, which is only the case for attachments (files with
            // queued messages).
            if segment > first {
                write_frame(&mut self.stream, &ReplicationRequest::Remove { segment }).await?;
            }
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
        match self.request_response(&request, limit).await? {
            ReplicationResponse::Synced {} => Ok(()),
            _ => Err(unexpected_response()),
        }
    }

    async fn request_response(
        &mut self,
        request: &ReplicationRequest,
        limit: Duration,
    ) -> io::Result<ReplicationResponse> {
        write_frame(&mut self.stream, request).await?;
        self.stream.flush().await?;
        let response = timeout(limit, read_frame(&mut self.stream)).await;
        match response.map_err(|_| timed_out())?? {
            ReplicationResponse::NoRoom {} => Err(io::Error::other(
                "follower has no free disk space for the replica",
            )),
            response => Ok(response),
        }
    }
}

fn timed_out() -> io::Error {
    let message = "follower did not respond in time";
    io::Error::new(io::ErrorKind::TimedOut, message)
}

fn unexpected_response() -> io::Error {
    io::Error::other("unexpected response from follower")
}
