//! Reads another node's copy of a log.

use std::collections::BTreeMap;
use std::io;

use dunlin_framing::FrameStream;
use dunlin_log::{Disk, LogEnd, LogOffset, LogReplica, SegmentImage};
use dunlin_meta::StoreId;
use tokio::io::{AsyncRead, AsyncWrite};

use super::frame::{RepairRequest, RepairResponse};
use crate::frame::PIECE_BYTES;

/// A copy of a log on another node.
pub struct RemoteCopy<S> {
    /// `None` after a request has failed.
    stream: Option<S>,
    /// Whether the metadata log says that this copy has all acknowledged changes.
    pub(super) is_current: bool,
    is_complete: bool,
    pub(super) position: u64,
    pub(super) end: LogOffset,
    pub(super) oldest: u64,
    /// Lengths of the files that aren't empty, by segment number.
    pub(super) files: BTreeMap<u64, u64>,
    pub(super) fetched_bytes: u64,
}

/// The end mark of a [`RemoteCopy`].
struct RemoteMark {
    end: LogOffset,
    /// Whether the copy has confirmed nothing after `end`. After a reboot, `end` is only a lower limit.
    is_exact: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> RemoteCopy<S> {
    /// Asks [`serve_copy`](crate::serve_copy) at the other end of a stream for its copy of a store.
    ///
    /// # Errors
    /// The other node didn't answer.
    pub async fn open(mut stream: S, store: StoreId, is_current: bool) -> io::Result<Self> {
        let response =
            request_from_remote_copy(&mut stream, &RepairRequest::Describe { store }).await?;
        let RepairResponse::Described { copy } = response else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let files = copy.extents.iter().filter(|file| file.bytes > 0);
        Ok(RemoteCopy {
            stream: Some(stream),
            is_current,
            is_complete: copy.is_complete,
            position: copy.position,
            end: LogOffset {
                segment: copy.end_segment,
                offset: copy.end_offset,
            },
            oldest: copy.oldest,
            files: files.map(|file| (file.segment, file.bytes)).collect(),
            fetched_bytes: 0,
        })
    }

    /// Returns whether the other node has answered all requests.
    pub fn has_answered(&self) -> bool {
        self.stream.is_some()
    }

    /// Returns the numbers of the segments in this copy.
    pub fn segments(&self) -> impl Iterator<Item = u64> {
        self.files.keys().copied()
    }

    /// Returns whether this copy has valid data beyond the end of another one.
    pub fn is_ahead_of(&self, other: &LogEnd) -> bool {
        (self.position, self.end) > (other.position, other.valid)
    }

    /// Returns whether this copy is known to contain every acknowledged change, because it is up to date and has lost
    /// nothing at its end.
    pub(super) fn has_all_acknowledged_changes(&self) -> bool {
        self.is_current && self.is_complete
    }

    /// Returns whether this copy has its own end mark and its data reaches that mark. If so, there is no sign of data
    /// loss or of a rollback.
    pub(super) async fn reaches_its_recorded_end(&mut self) -> bool {
        if self.is_complete || self.end.segment == 0 {
            return self.is_complete;
        }
        let Some(mut stream) = self.stream.take() else {
            return false;
        };
        let response = request_from_remote_copy(&mut stream, &RepairRequest::CheckMark {}).await;
        let Ok(RepairResponse::Mark { is_reached }) = response else {
            return false;
        };
        self.stream = Some(stream);
        is_reached
    }

    /// Returns the offset after which this copy has confirmed nothing, although damage makes it report an earlier end.
    /// Returns `None` if the damage may have hit its end too. `local` has the local copy of the log.
    pub(super) async fn end_behind_damage(
        &mut self,
        local: &dyn Disk,
    ) -> io::Result<Option<LogOffset>> {
        let Some(mark) = self.read_mark().await else {
            return Ok(None);
        };
        if mark.is_exact {
            return Ok(Some(mark.end));
        }
        // The mark is only a lower limit, so the batches must show the end. If they reach the mark, that is the same
        // evidence as in `reaches_its_recorded_end`.
        let Some(&segment) = self.files.keys().next_back() else {
            return Ok(None);
        };
        let Some(image) = self.fetch(segment, u64::MAX).await else {
            return Ok(None);
        };
        let own_header = SegmentImage::read_until(local, segment, LogReplica::HEADER_BYTES)?;
        let offset = image.find_clean_end(&own_header);
        let end = offset.map(|offset| LogOffset { segment, offset });
        Ok(end.filter(|end| *end >= mark.end))
    }

    /// Returns the end mark of this copy, which tells how far the copy went before it was damaged. Returns `None` if it
    /// has no mark of its own, or the node can't tell.
    async fn read_mark(&mut self) -> Option<RemoteMark> {
        let request = RepairRequest::ReadMark {};
        // A node without a copy would close the stream, and then count as absent.
        if self.files.is_empty() {
            return None;
        }
        let mut stream = self.stream.take()?;
        let response = request_from_remote_copy(&mut stream, &request).await;
        let Ok(RepairResponse::MarkOffset {
            segment,
            offset,
            is_exact,
        }) = response
        else {
            return None;
        };
        self.stream = Some(stream);
        let end = LogOffset { segment, offset };
        (segment > 0).then_some(RemoteMark { end, is_exact })
    }

    /// Returns whether segments are missing, as in a replica whose catch-up was interrupted.
    pub(super) fn has_gap(&self) -> bool {
        !(self.oldest..=self.end.segment).all(|segment| self.files.contains_key(&segment))
    }

    /// Fetches at most `limit` bytes of a segment. Returns `None` if the copy lacks it, or the node doesn't answer.
    pub(super) async fn fetch(&mut self, segment: u64, limit: u64) -> Option<SegmentImage> {
        let length = limit.min(*self.files.get(&segment)?);
        let mut stream = self.stream.take()?;
        let mut content = Vec::new();
        while (content.len() as u64) < length {
            let offset = content.len() as u64;
            let bytes = (length - offset).min(PIECE_BYTES as u64);
            match request_from_remote_copy(
                &mut stream,
                &RepairRequest::Read {
                    segment,
                    offset,
                    bytes,
                },
            )
            .await
            .ok()?
            {
                RepairResponse::Data { bytes } if bytes.0.is_empty() => break,
                RepairResponse::Data { bytes } => content.extend(bytes.0),
                RepairResponse::Described { .. }
                | RepairResponse::Mark { .. }
                | RepairResponse::MarkOffset { .. } => return None,
            }
        }
        self.stream = Some(stream);
        self.fetched_bytes += content.len() as u64;
        Some(SegmentImage::new(segment, content))
    }
}

async fn request_from_remote_copy(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: &RepairRequest,
) -> io::Result<RepairResponse> {
    let mut stream = FrameStream(stream);
    stream.send(request).await?;
    stream.receive().await
}
