//! Finds the part of a replica that matches the local log, so that only the rest is sent.

use std::collections::BTreeMap;
use std::io;

use dunlin_log::{LogOffset, LogReplica};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::sleep;

use super::{BACKGROUND_PAUSE, READ_TIMEOUT, ReplicaSender, unexpected_response};
use crate::frame::{Extent, ReplicationRequest, ReplicationResponse, write_frame};

/// Upper limit for the preallocated space at the end of a segment.
const MAX_PADDING_BYTES: u64 = 2 << 20;

impl<S: AsyncRead + AsyncWrite + Unpin> ReplicaSender<'_, S> {
    /// Truncates the follower's replica to the part that matches the local log. Whatever differs was never committed, or
    /// was given up by a promotion. Segments that the local log has dropped are kept until the follower has caught up,
    /// because its replica may soon be the only one.
    pub(super) async fn align(&mut self, extents: &[Extent]) -> io::Result<()> {
        let own = self.log.extents();
        let lengths: BTreeMap<_, _> = extents.iter().map(|it| (it.segment, it.bytes)).collect();
        let has = |segment| lengths.get(&segment).copied().unwrap_or(0);
        // Only the end of the common history is read, so that the comparison takes the same time for all stores.
        let mut newest_common = 0;
        for &(segment, _) in own.iter().rev() {
            let header = LogReplica::HEADER_BYTES;
            if has(segment) >= header && self.is_same(segment, header).await? {
                newest_common = segment;
                break;
            }
        }
        // If only an old attachment is common, the segments after it may be the replica's last complete log.
        let is_dropped = newest_common < self.log.segment_range().0;
        let compared_from = newest_common + u64::from(is_dropped);
        let older = own.partition_point(|(segment, _)| *segment < compared_from);
        let attachments = self.log.attachments();
        for &(segment, bytes) in &own[..older] {
            // An attachment that was cut short is later repaired from the replica.
            let is_cut = has(segment) > bytes && attachments.binary_search(&segment).is_ok();
            if !is_cut && !self.is_whole(segment, has(segment), bytes)? {
                self.repair(segment, has(segment), bytes).await?;
            }
        }
        let mut kept = BTreeMap::new();
        for &(segment, bytes) in &own[older..] {
            let offset = if segment == newest_common {
                self.common_bytes(segment, has(segment).min(bytes)).await?
            } else {
                0
            };
            kept.insert(segment, offset);
            self.sent = LogOffset { segment, offset };
            if offset < bytes {
                break;
            }
        }
        // The newest segments go first, so that the replica has no gap after an interruption.
        let first = own.get(older).map_or(0, |(segment, _)| *segment);
        for (&segment, &has) in lengths.range(first..).rev() {
            let bytes = kept.get(&segment).copied().unwrap_or(0);
            if has > bytes || has == 0 {
                let truncate = ReplicationRequest::Truncate { segment, bytes };
                write_frame(&mut self.stream, &truncate).await?;
            }
        }
        Ok(())
    }

    /// Completes a segment before the end of the common history, of which the replica `has` some bytes or none. A previous
    /// owner lacks the segments that it has dropped after the failover.
    async fn repair(&mut self, segment: u64, has: u64, bytes: u64) -> io::Result<()> {
        let offset = self.common_bytes(segment, has.min(bytes)).await?;
        if has > offset {
            let truncate = ReplicationRequest::Truncate {
                segment,
                bytes: offset,
            };
            write_frame(&mut self.stream, &truncate).await?;
        }
        self.sent = LogOffset { segment, offset };
        let end = LogOffset {
            segment,
            offset: bytes,
        };
        while self.sent < end {
            self.send_piece(end).await?;
            sleep(BACKGROUND_PAUSE).await;
        }
        Ok(())
    }

    /// Returns whether a replica with the first `has` bytes of a finished segment has all its data. After a power failure,
    /// the local file can end with preallocated space, which the replica lacks.
    fn is_whole(&self, segment: u64, has: u64, bytes: u64) -> io::Result<bool> {
        if has >= bytes || has < LogReplica::HEADER_BYTES || bytes - has > MAX_PADDING_BYTES {
            return Ok(has == bytes);
        }
        let mut rest = vec![0; (bytes - has) as usize];
        let read = self.log.open_segment(segment)?.read_at(has, &mut rest)?;
        Ok(read == rest.len() && rest.iter().all(|byte| *byte == 0))
    }

    /// Returns the number of bytes at the start of a segment that are the same in the local log and
    /// in the replica. If only the end differs, one node may have lost it in a power failure. The
    /// common part is kept, because the replica may soon be the only one.
    async fn common_bytes(&mut self, segment: u64, max: u64) -> io::Result<u64> {
        if max < LogReplica::HEADER_BYTES {
            return Ok(0);
        }
        if self.is_same(segment, max).await? {
            return Ok(max);
        }
        let (mut equal, mut different) = (0, max);
        while different - equal > 1 {
            let middle = equal.midpoint(different);
            if self.is_same(segment, middle).await? {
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

    async fn is_same(&mut self, segment: u64, bytes: u64) -> io::Result<bool> {
        let response = self
            .request_response(&ReplicationRequest::Check { segment, bytes }, READ_TIMEOUT)
            .await?;
        let ReplicationResponse::Checksum { checksum } = response else {
            return Err(unexpected_response());
        };
        let own = LogReplica::checksum_of(&*self.log.open_segment(segment)?, bytes)?;
        Ok(own == checksum)
    }
}
