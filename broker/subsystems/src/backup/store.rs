//! Sends the store of this process to the node that collects a backup.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use dunlin_backup::chunks;
use dunlin_log::Log;
use dunlin_net::ByteStream;
use dunlin_router::Router;
use dunlin_store::{DiskStore, SegmentPin};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::error::StoreError;
use super::protocol::{CUT, Reply, SEND};
use crate::storage::Storage;

/// Time for which a backup waits until the latest changes are written. Acknowledged changes always are.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// The store of this process, as a part of backups.
#[derive(Clone)]
pub struct LocalStore {
    pub storage: Storage,
    pub router: Arc<Router>,
}

impl LocalStore {
    /// Answers the requests on a stream until it ends. Files are read on other threads.
    pub async fn serve(self, mut stream: Box<dyn ByteStream>) {
        let stream = &mut *stream;
        let outcome = match self.cut(stream).await {
            Ok((disk, pin, segments)) => send(stream, disk.log(), &pin, segments).await,
            Err(StoreError::Io(error)) => Err(error.into()),
            Err(refusal) => {
                let written = Reply::Refused(refusal.to_string()).write(stream).await;
                written.map_err(StoreError::Io)
            }
        };
        if let Err(error) = outcome {
            return tracing::warn!(%error, "a backup has ended before it had the store of this node");
        }
        // The other node closes the stream when it has read everything, and has nothing more to say.
        let _ = stream.read_u8().await;
    }

    /// Pins the log, and reports its begin and then its end. Returns the number and length of the segments.
    async fn cut(
        &self,
        stream: &mut dyn ByteStream,
    ) -> Result<(&Arc<DiskStore>, SegmentPin, Vec<(u64, u64)>), StoreError> {
        let Storage::Disk(disk) = &self.storage else {
            return Err(StoreError::InMemory);
        };
        let pinned = disk.clone();
        let pin = spawn_blocking(move || pinned.pin_segments()).await;
        let pin = pin.map_err(io::Error::other)?;
        let (oldest, end) = (disk.log().segment_range().0, disk.log().end());
        Reply::Pinned((end.segment, end.offset))
            .write(stream)
            .await?;
        expect(stream, CUT).await?;
        // Without this, messages that were delivered a moment ago would be in the backup.
        let written = self.router.commit_now(self.router.last_recorded());
        let _ = timeout(WRITE_TIMEOUT, written).await;
        let segments = disk.log().extents();
        // A node with a lease owns its store, so no other node can have acknowledged anything for this store.
        if !self.router.may_serve(self.router.now().monotonic) {
            return Err(StoreError::NoLease);
        }
        if disk.log().segment_range().0 != oldest {
            return Err(StoreError::Compacted);
        }
        Reply::Cut(segments.clone()).write(stream).await?;
        Ok((disk, pin, segments))
    }
}

async fn send(
    stream: &mut dyn ByteStream,
    log: &Arc<Log>,
    pin: &SegmentPin,
    segments: Vec<(u64, u64)>,
) -> Result<(), StoreError> {
    expect(stream, SEND).await?;
    for (segment, bytes) in segments {
        for (offset, length) in chunks(bytes) {
            let log = log.clone();
            let chunk = spawn_blocking(move || read(&log, segment, offset, length)).await;
            stream.write_all(&chunk.map_err(io::Error::other)??).await?;
        }
        pin.release_before(segment + 1);
    }
    Ok(stream.flush().await?)
}

fn read(log: &Log, segment: u64, offset: u64, length: usize) -> Result<Vec<u8>, StoreError> {
    let file = match log.open_segment(segment) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(StoreError::Compacted),
        file => file?,
    };
    let (mut chunk, mut filled) = (vec![0; length], 0);
    while filled < length {
        match file.read_at(offset + filled as u64, &mut chunk[filled..])? {
            0 => return Err(StoreError::Io(ErrorKind::UnexpectedEof.into())),
            read => filled += read,
        }
    }
    Ok(chunk)
}

async fn expect(stream: &mut dyn ByteStream, request: u8) -> io::Result<()> {
    if stream.read_u8().await? == request {
        Ok(())
    } else {
        Err(ErrorKind::InvalidData.into())
    }
}
