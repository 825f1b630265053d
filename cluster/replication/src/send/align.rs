//! Finds the part of a replica that matches the local log, so that only the rest is sent.
//!
//! Each segment header has a random number, so equal headers imply equal history. Only the newest common segment has to
//! be compared.

use std::collections::BTreeMap;
use std::io;

use dunlin_log::{LogOffset, LogReplica, RepairState, is_unreadable};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::sleep;

use super::{BACKGROUND_PAUSE, READ_TIMEOUT, ReplicaSender, unexpected_response};
use crate::frame::{Extent, ReplicationRequest, ReplicationResponse, write_frame};

/// Upper limit for the preallocated space at the end of a segment.
const MAX_PADDING_BYTES: u64 = 2 << 20;

impl<S: AsyncRead + AsyncWrite + Unpin> ReplicaSender<'_, S> {
    /// Truncates the follower's replica to the part that matches the local log. Data that differs is damaged, was never
    /// committed, or was discarded when an outdated replica was promoted. Segments that the local log has dropped are
    /// kept until the follower has caught up, because its replica may soon be the only copy.
    pub(super) async fn truncate_replica_to_common_history(
        &mut self,
        extents: &[Extent],
    ) -> io::Result<()> {
        while !self.try_align(extents).await? {}
        Ok(())
    }

    /// Makes one attempt to align the replica. Returns `false` if the local log was repaired during the attempt, so
    /// that the comparison has to be repeated.
    async fn try_align(&mut self, extents: &[Extent]) -> io::Result<bool> {
        let own = self.log.extents();
        let lengths: BTreeMap<_, _> = extents.iter().map(|it| (it.segment, it.bytes)).collect();
        let has = |segment| lengths.get(&segment).copied().unwrap_or(0);
        // Search backwards for the newest segment whose header is equal in both copies. The content of older segments
        // is not compared, so the time needed doesn't grow with the size of the store.
        let mut newest_common = 0;
        for &(segment, _) in own.iter().rev() {
            let header = LogReplica::HEADER_BYTES;
            if has(segment) >= header && self.has_same_prefix(segment, header).await? {
                newest_common = segment;
                break;
            }
        }
        // The newest common segment may be an attachment, a file with queued messages that is older than the rest of
        // the local log. Then treat it like the other old files, and don't truncate what directly follows it in the
        // replica, which may be the replica's last complete log.
        let is_dropped = newest_common < self.log.segment_range().0;
        let compared_from = newest_common + u64::from(is_dropped);
        let older = own.partition_point(|(segment, _)| *segment < compared_from);
        let mut incomplete = Vec::new();
        let attachments = self.log.attachments();
        for &(segment, bytes) in &own[..older] {
            // An attachment that was cut short is later repaired from the replica.
            let is_cut = has(segment) > bytes && attachments.binary_search(&segment).is_ok();
            if is_cut {
                continue;
            }
            // A power failure during a catch-up can tear the newest file of the replica without changing its length.
            let is_torn = segment == newest_common
                && !self
                    .has_same_prefix(segment, has(segment).min(bytes))
                    .await?;
            if is_torn || !self.replica_has_whole_segment(segment, has(segment), bytes) {
                incomplete.push((segment, bytes));
            }
        }
        let mut common_end = LogOffset::default();
        let mut kept = BTreeMap::new();
        for &(segment, bytes) in &own[older..] {
            let offset = if segment == newest_common {
                self.common_bytes(segment, has(segment).min(bytes)).await?
            } else {
                0
            };
            kept.insert(segment, offset);
            common_end = LogOffset { segment, offset };
            if offset < bytes {
                break;
            }
        }
        let first = own.get(older).map_or(0, |(segment, _)| *segment);
        let mut cuts = Vec::new();
        // The newest segments are truncated first, so that the replica has no gap after an interruption.
        for (&segment, &has) in lengths.range(first..).rev() {
            let bytes = kept.get(&segment).copied().unwrap_or(0);
            if has > bytes || has == 0 {
                cuts.push((segment, bytes));
            }
        }
        for &(segment, _) in cuts.iter().chain(&incomplete) {
            if has(segment) > 0 && !self.may_replace(segment).await? {
                return Ok(false);
            }
        }
        // Before truncating a segment of the replica, check that its first differing byte still differs. The difference
        // may have come from damage in the local file, which a scrub has repaired in the meantime.
        for &(segment, bytes) in &cuts {
            let different = LogReplica::HEADER_BYTES.max(bytes + 1);
            let compared = own.iter().find(|(number, _)| *number == segment);
            let common = compared.map_or(0, |(_, length)| has(segment).min(*length));
            if different <= common && self.has_same_prefix(segment, different).await? {
                return Ok(false);
            }
        }
        for (segment, bytes) in incomplete {
            self.send_missing_part(segment, has(segment), bytes).await?;
        }
        for (segment, bytes) in cuts {
            write_frame(
                &mut self.stream,
                &ReplicationRequest::Truncate { segment, bytes },
            )
            .await?;
        }
        self.sent = common_end;
        Ok(true)
    }

    /// Verifies the local file of a segment that differs from the replica's, and repairs the local file if it is
    /// damaged. Returns whether the replica's file may be overwritten. After a repair, returns `false`, because the two
    /// files may be equal now and must be compared again.
    async fn may_replace(&mut self, segment: u64) -> io::Result<bool> {
        match self.verify(segment).await? {
            // Even a failed repair has copied all valid data from the replica, so overwriting the replica loses
            // nothing.
            None | Some(RepairState::Failed) => Ok(true),
            Some(RepairState::Repaired) => Ok(false),
            Some(RepairState::Pending) => Err(io::Error::other(
                "a damaged file of this node has to be repaired first",
            )),
        }
    }

    /// Sends the part of an old segment that the replica lacks, although the replica has later segments. `has` is the
    /// length of the segment in the replica, possibly 0. This happens if the follower owned the store before a
    /// failover, and its compaction has deleted segments that the new owner still has.
    pub(super) async fn send_missing_part(
        &mut self,
        segment: u64,
        has: u64,
        bytes: u64,
    ) -> io::Result<()> {
        let offset = self.common_bytes(segment, has.min(bytes)).await?;
        if has > offset {
            let truncate = ReplicationRequest::Truncate {
                segment,
                bytes: offset,
            };
            write_frame(&mut self.stream, &truncate).await?;
        }
        self.sent = LogOffset { segment, offset };
        // Compaction can remove the segment at any time.
        let log = self.log;
        let exists = || log.segment_bytes(segment).is_some();
        if offset < bytes && exists() {
            self.verify(segment).await?;
        }
        while self.sent.offset < bytes && exists() {
            self.send_from(self.sent, bytes).await?;
            sleep(BACKGROUND_PAUSE).await;
        }
        Ok(())
    }

    /// Returns whether a replica with the first `replica_bytes` of a finished segment has all its data. After a power
    /// failure, the local file can end with preallocated space, which the replica lacks.
    fn replica_has_whole_segment(
        &self,
        segment: u64,
        replica_bytes: u64,
        local_bytes: u64,
    ) -> bool {
        if replica_bytes >= local_bytes
            || replica_bytes < LogReplica::HEADER_BYTES
            || local_bytes - replica_bytes > MAX_PADDING_BYTES
        {
            return replica_bytes == local_bytes;
        }
        let mut rest = vec![0; (local_bytes - replica_bytes) as usize];
        let read = self
            .log
            .open_segment(segment)
            .and_then(|file| file.read_at(replica_bytes, &mut rest));
        read.is_ok_and(|read| read == rest.len()) && rest.iter().all(|byte| *byte == 0)
    }

    /// Returns the number of bytes at the start of a segment that are the same in the local log and in the replica. If
    /// only the end differs, one node may have lost it in a power failure. The replica keeps the common part, because
    /// it would be the only copy of that data if this node failed before sending it again.
    async fn common_bytes(&mut self, segment: u64, max: u64) -> io::Result<u64> {
        if max < LogReplica::HEADER_BYTES {
            return Ok(0);
        }
        if self.has_same_prefix(segment, max).await? {
            return Ok(max);
        }
        let (mut equal, mut different) = (0, max);
        while different - equal > 1 {
            let middle = equal.midpoint(different);
            if self.has_same_prefix(segment, middle).await? {
                equal = middle
            } else {
                different = middle
            }
        }
        // A header is only written as a whole.
        Ok(if equal < LogReplica::HEADER_BYTES {
            0
        } else {
            equal
        })
    }

    async fn has_same_prefix(&mut self, segment: u64, bytes: u64) -> io::Result<bool> {
        let response = self
            .request_response(&ReplicationRequest::Check { segment, bytes }, READ_TIMEOUT)
            .await?;
        let ReplicationResponse::Checksum { checksum } = response else {
            return Err(unexpected_response());
        };
        let file = self.log.open_segment(segment);
        match file.and_then(|file| LogReplica::checksum_of(&*file, bytes)) {
            Err(error) if is_unreadable(&error) => Ok(false),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            // If compaction has removed the local file, fail this replication stream. Replication then reconnects, and
            // compares the replica with the local log from the start.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.verify(segment).await.and(Err(error))
            }
            own => Ok(own? == checksum),
        }
    }
}
