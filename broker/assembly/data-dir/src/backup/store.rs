//! Sends the store of this process to the node that collects a backup.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use dunlin_backup::chunks;
use dunlin_log::{Log, RepairState, read_exact_at, read_zeroing_unreadable_sectors, segment_name};
use dunlin_router::Router;
use dunlin_service::{BackupReply, BackupRequest, Call};
use dunlin_store::{DiskStore, SegmentPin, scrub_file};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::error::StoreError;
use crate::storage::Storage;

/// Maximum time that a backup waits for the latest changes to be written. Acknowledged changes are already written.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which a backup waits for the repair of a file before it fails. The collecting node waits longer.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(10);

/// The store of this process, as a part of backups.
#[derive(Clone)]
pub struct LocalStore {
    pub storage: Storage,
    pub router: Arc<Router>,
}

impl LocalStore {
    /// Answers the requests of a call until it ends. Files are read on other threads.
    pub async fn serve(self, mut call: Call) {
        let outcome = match self.agree_on_backup_segments(&mut call).await {
            Ok((disk, pin, segments)) => send(&mut call, disk, &pin, segments).await,
            Err(StoreError::Io(error)) => Err(error.into()),
            Err(refusal) => {
                let reason = refusal.to_string();
                let written = call.send(&BackupReply::Refused { reason }).await;
                written.map_err(StoreError::Io)
            }
        };
        if let Err(error) = outcome {
            return tracing::warn!(
                %error,
                "cannot add this node's sessions and messages to a backup; the command or the node that makes the \
                 backup reports the cause"
            );
        }
        // The other node sends no further request, and closes the stream when it has read everything.
        let _ = call.stream().read_u8().await;
    }

    /// Agrees with the collecting node on the log segments of a backup. First protects the segments from deletion, and
    /// sends the current end of the log. Then waits until that node asks to end the backup at the current log position,
    /// and sends the final list of segments. Returns the store, the guard that protects the segments, and the number
    /// and length of each segment.
    async fn agree_on_backup_segments(
        &self,
        call: &mut Call,
    ) -> Result<(&Arc<DiskStore>, SegmentPin, Vec<(u64, u64)>), StoreError> {
        let Storage::Disk(disk) = &self.storage else {
            return Err(StoreError::InMemory);
        };
        let pinned = disk.clone();
        let pin = spawn_blocking(move || pinned.pin_segments()).await;
        let pin = pin.map_err(io::Error::other)?;
        let (oldest, end) = (disk.log().segment_range().0, disk.log().end());
        let newest = (end.segment, end.offset);
        call.send(&BackupReply::Pinned { newest }).await?;
        expect_request(call, BackupRequest::EndHere {}).await?;
        // Write the latest changes first. Otherwise, the backup would contain messages that were delivered a moment ago.
        let written = self
            .router
            .commit_now(self.router.last_recorded_log_position());
        let _ = timeout(WRITE_TIMEOUT, written).await;
        let segments = disk.log().extents();
        // Require a valid lease. Without one, another node may have taken over this store and acknowledged messages
        // that this copy lacks.
        if !self.router.may_serve(self.router.now().monotonic) {
            return Err(StoreError::NoLease);
        }
        if disk.log().segment_range().0 != oldest {
            return Err(StoreError::Compacted);
        }
        let cut = BackupReply::Cut {
            segments: segments.clone(),
        };
        call.send(&cut).await?;
        Ok((disk, pin, segments))
    }
}

async fn send(
    call: &mut Call,
    disk: &Arc<DiskStore>,
    pin: &SegmentPin,
    segments: Vec<(u64, u64)>,
) -> Result<(), StoreError> {
    expect_request(call, BackupRequest::Send {}).await?;
    let stream = call.stream();
    let newest = segments.last().map(|(segment, _)| *segment);
    for (segment, bytes) in segments {
        let full_bytes = (Some(segment) != newest).then_some(bytes);
        let has_lost_data = repair(disk, segment, full_bytes).await?;
        for (offset, length) in chunks(bytes) {
            let log = disk.log().clone();
            let read = if has_lost_data {
                read_damaged_part
            } else {
                read
            };
            let chunk = spawn_blocking(move || read(&log, segment, offset, length)).await;
            stream.write_all(&chunk.map_err(io::Error::other)??).await?;
        }
        pin.release_before(segment + 1);
    }
    Ok(stream.flush().await?)
}

/// Verifies a segment file before it is sent, and waits for its repair if it is damaged. `full_bytes` is the length
/// that the backup has announced for the file, or `None` if the log was still writing the file.
///
/// Returns `false` if the file is intact now. Returns `true` if the repair has failed, but the file only contains
/// queued messages. The backup can then continue, and restoring it drops and counts the damaged messages.
async fn repair(
    disk: &Arc<DiskStore>,
    segment: u64,
    full_bytes: Option<u64>,
) -> Result<bool, StoreError> {
    let store = disk.clone();
    let checked = spawn_blocking(move || scrub_file(&store, segment)).await;
    checked
        .map_err(io::Error::other)??
        .ok_or(StoreError::Compacted)?;
    let deadline = Instant::now() + REPAIR_TIMEOUT;
    let mut state = disk.damage().state(segment);
    while state == Some(RepairState::Pending) && Instant::now() < deadline {
        sleep(REPAIR_TIMEOUT / 200).await;
        state = disk.damage().state(segment);
    }
    let log = disk.log();
    let is_backlog = log.attachments().binary_search(&segment).is_ok();
    // A repair can make a file longer than the backup has announced.
    let is_cut_short =
        is_backlog && full_bytes.is_some() && log.segment_bytes(segment) > full_bytes;
    let is_replayed = segment >= log.segment_range().0;
    match state {
        None if !is_cut_short => Ok(false),
        Some(RepairState::Failed) if !is_replayed && !is_cut_short => Ok(true),
        _ => Err(StoreError::Damaged(segment_name(segment))),
    }
}

/// Reads a part of a damaged file. Missing or unreadable bytes are returned as zeros.
fn read_damaged_part(
    log: &Log,
    segment: u64,
    offset: u64,
    length: usize,
) -> Result<Vec<u8>, StoreError> {
    let mut chunk = vec![0; length];
    match log.open_segment(segment) {
        Ok(file) => drop(read_zeroing_unreadable_sectors(&*file, offset, &mut chunk)?),
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
        Err(_) if log.segment_bytes(segment).is_none() => return Err(StoreError::Compacted),
        Err(_) => {}
    }
    Ok(chunk)
}

fn read(log: &Log, segment: u64, offset: u64, length: usize) -> Result<Vec<u8>, StoreError> {
    let file = match log.open_segment(segment) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(StoreError::Compacted),
        file => file?,
    };
    let mut chunk = vec![0; length];
    read_exact_at(&*file, offset, &mut chunk)?;
    Ok(chunk)
}

async fn expect_request(call: &mut Call, request: BackupRequest) -> io::Result<()> {
    // The collecting node serves the other stores in between, which can take hours.
    if call.receive_within::<BackupRequest>(None).await? == request {
        Ok(())
    } else {
        Err(ErrorKind::InvalidData.into())
    }
}
