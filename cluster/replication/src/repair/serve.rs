//! Lets other nodes read this node's copies of logs.

use std::io;
use std::sync::Arc;

use dunlin_framing::FrameStream;
use dunlin_log::{Disk, EndState, LogEnd, LogReplica};
use dunlin_meta::StoreId;
use tokio::io::{AsyncRead, AsyncWrite};

use super::frame::{CopyDescription, RepairRequest, RepairResponse};
use crate::frame::{Extent, LogBytes, PIECE_BYTES};

/// Answers the requests of a [`RemoteCopy`](crate::RemoteCopy) until the stream ends. `open` returns the disk with this
/// machine's copy of a store, if it has one. Blocks on disk access, and changes nothing.
///
/// # Errors
/// The disk or the stream has failed.
pub async fn serve_copy(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    open: impl AsyncFnOnce(StoreId) -> io::Result<Option<Arc<dyn Disk>>>,
) -> io::Result<()> {
    let mut stream = FrameStream(stream);
    let RepairRequest::Describe { store } = stream.receive().await? else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    let disk = open(store).await?;
    let (copy, end) = disk.as_ref().map(describe).transpose()?.unwrap_or_default();
    stream.send(&RepairResponse::Described { copy }).await?;
    let files = disk.map(LogReplica::new);
    // The other node checks its own files between two requests, which can take long.
    while let Ok(request) = stream.receive_within(None).await
        && let Some(files) = &files
    {
        let response = match request {
            RepairRequest::Read {
                segment,
                offset,
                bytes,
            } => {
                // If the file was removed or moved meanwhile, the other node starts again.
                let bytes = LogBytes(files.read(segment, offset, bytes.min(PIECE_BYTES as u64))?);
                RepairResponse::Data { bytes }
            }
            RepairRequest::CheckMark {} => RepairResponse::Mark {
                is_reached: end.is_some_and(|end| end.state != EndState::Lost),
            },
            RepairRequest::ReadMark {} => {
                let marked = end.and_then(|end| end.marked).unwrap_or_default();
                RepairResponse::MarkOffset {
                    segment: marked.segment,
                    offset: marked.offset,
                    is_exact: end.is_some_and(|end| end.is_exact),
                }
            }
            RepairRequest::Describe { .. } => break,
        };
        stream.send(&response).await?;
    }
    Ok(())
}

/// Returns the description of a copy of a log, and its end if it has an end mark, the offset that it has recorded as
/// written. An end mark that was copied from elsewhere together with the files doesn't count.
fn describe(disk: &Arc<dyn Disk>) -> io::Result<(CopyDescription, Option<LogEnd>)> {
    let end = LogEnd::examine(&**disk)?;
    let files = LogReplica::new(disk.clone()).files()?.into_iter();
    let copy = CopyDescription {
        is_complete: end.state == EndState::Complete,
        position: end.position,
        oldest: end.oldest,
        end_segment: end.valid.segment,
        end_offset: end.valid.offset,
        extents: files
            .map(|(segment, bytes)| Extent { segment, bytes })
            .collect(),
    };
    let has_own_mark = end.marked.is_some() && !end.is_copied;
    Ok((copy, has_own_mark.then_some(end)))
}
