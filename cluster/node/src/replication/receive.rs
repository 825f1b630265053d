//! Receiving side of log replication, on the follower.

use std::cell::OnceCell;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use dunlin_log::{Directory, Disk, LogReplica};
use dunlin_meta::StoreId;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::frame::{Extent, ReplicationRequest, ReplicationResponse, read_frame, write_frame};

/// Listener name of streams over which another node replicates its log to this one.
pub const REPLICATION_LISTENER: &str = "$copy";

/// Returns the directory for the replica of a session store, below the data directory.
pub fn replica_directory(data: &Path, store: StoreId) -> PathBuf {
    data.join("copies").join(store.to_string())
}

/// Maximum time to wait until an earlier replication stream has ended and released its replica.
const PREVIOUS_STREAM_TIMEOUT: Duration = Duration::from_secs(2);

/// Wakes the tasks that write replicas when a replica was deleted or has become the data directory of a failover instance.
static REPLICA_MOVED: Notify = Notify::const_new();

/// Makes the task that writes a moved replica release it at once, instead of at its next check.
pub(crate) fn notify_replica_moved() {
    REPLICA_MOVED.notify_waiters();
}

/// Changes before and after each truncation of a replica.
static TRUNCATIONS: AtomicU64 = AtomicU64::new(0);

/// Returns a number that changes whenever this process truncates a replica. While it stays the same, data that was read
/// from a replica is still valid.
pub fn replica_truncations() -> u64 {
    TRUNCATIONS.load(Ordering::SeqCst)
}

/// Receives another node's log over a stream and writes it to disk, until the stream ends or a
/// failover instance uses the replica. Blocks on disk access, so run it on its own thread.
///
/// `served` is the session store that this process serves, if any. After a failover, a node that
/// was only disconnected doesn't know yet that it has to restart before it can take its store back.
/// If it accepted the replica, the store would be given back to a process that never reads it.
///
/// # Errors
/// Returns an error if the log belongs to the store `served`, if the disk fails, if less than
/// `reserve` bytes are free, or if another stream replicates the same store.
pub async fn receive_replica(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    data: &Path,
    reserve: u64,
    served: Option<StoreId>,
) -> io::Result<()> {
    let replica = OnceCell::<PathBuf>::new();
    let received = receive_replica_into(stream, reserve, async |store| {
        if served == Some(store) {
            return Err(io::Error::other(
                "this node has to restart before it takes its sessions back",
            ));
        }
        let path = replica_directory(data, store);
        let directory = open(&path).await?;
        // The `OnceCell` is still empty, so setting it cannot fail.
        let _ = replica.set(path);
        Ok(directory)
    });
    let taken_over = async {
        loop {
            let moved = REPLICA_MOVED.notified();
            if replica.get().is_some_and(|path| !path.exists()) {
                return;
            }
            let _ = timeout(PREVIOUS_STREAM_TIMEOUT / 2, moved).await;
        }
    };
    tokio::select! {
        received = received => received,
        // The replica was moved: a failover instance uses it now, although the stream may still be
        // open.
        () = taken_over => Ok(()),
    }
}

/// Receives another node's log over a stream and writes it to the disk that `open` returns for the
/// session store.
///
/// # Errors
/// Returns an error if the disk fails, if less than `reserve` bytes are free, or if the stream does
/// not follow the protocol.
pub async fn receive_replica_into<D: Disk>(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    reserve: u64,
    open: impl AsyncFnOnce(StoreId) -> io::Result<D>,
) -> io::Result<()> {
    let Ok(ReplicationRequest::Begin { store, syncs }) = read_frame(&mut stream).await else {
        return Err(io::Error::other(
            "replication stream does not start with a store",
        ));
    };
    let disk = Arc::new(open(store).await?);
    let mut replica = LogReplica::new(disk.clone());
    let extents = replica.extents()?.into_iter();
    let extents = extents.map(|(segment, bytes)| Extent { segment, bytes });
    let extents = extents.collect();
    // If the response cannot be sent, the owner of the log is gone and will start again with a new
    // stream.
    if respond(&mut stream, &ReplicationResponse::Segments { extents })
        .await
        .is_err()
    {
        return Ok(());
    }
    while let Ok(request) = read_frame(&mut stream).await {
        let needs_space = matches!(
            request,
            ReplicationRequest::Write { .. } | ReplicationRequest::Sync {}
        );
        if needs_space && disk.free_bytes()? < reserve {
            let _ = respond(&mut stream, &ReplicationResponse::NoRoom {}).await;
            return Err(io::Error::other(
                "less free disk space than limits.disk_reserve",
            ));
        }
        match request {
            ReplicationRequest::Begin { .. } => {
                return Err(io::Error::other("replication has already started"));
            }
            ReplicationRequest::Check { segment, bytes } => {
                let checksum = replica.checksum(segment, bytes)?;
                let _ = respond(&mut stream, &ReplicationResponse::Checksum { checksum }).await;
            }
            ReplicationRequest::Truncate { segment, bytes } => {
                TRUNCATIONS.fetch_add(1, Ordering::SeqCst);
                let truncated = replica.truncate(segment, bytes);
                TRUNCATIONS.fetch_add(1, Ordering::SeqCst);
                truncated?;
            }
            ReplicationRequest::Write {
                segment,
                offset,
                bytes,
            } => replica.write(segment, offset, &bytes.0)?,
            ReplicationRequest::DropBefore { segment } => replica.drop_before(segment)?,
            ReplicationRequest::Sync {} => {
                if syncs != 0 {
                    replica.sync()?;
                }
                let _ = respond(&mut stream, &ReplicationResponse::Synced {}).await;
            }
        }
    }
    Ok(())
}

async fn open(path: &Path) -> io::Result<Directory> {
    let started = Instant::now();
    loop {
        match Directory::open(path) {
            Err(_) if started.elapsed() < PREVIOUS_STREAM_TIMEOUT => {
                sleep(PREVIOUS_STREAM_TIMEOUT / 20).await
            }
            directory => return directory.map_err(io::Error::other),
        }
    }
}

async fn respond(
    stream: &mut (impl AsyncWrite + Unpin),
    respond: &ReplicationResponse,
) -> io::Result<()> {
    write_frame(stream, respond).await?;
    stream.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_refuses_the_replica_of_the_store_that_it_serves() {
        let data = tempfile::TempDir::new().expect("create directory");
        let store = StoreId::new(1).expect("not 0");
        for (served, is_refused) in [(Some(store), true), (StoreId::new(2), false), (None, false)] {
            let (mut near, far) = tokio::io::duplex(1 << 10);
            let begin = ReplicationRequest::Begin { store, syncs: 1 };
            write_frame(&mut near, &begin).await.expect("sent");
            near.shutdown().await.expect("closed");
            let received = receive_replica(far, data.path(), 0, served).await;
            assert_eq!(received.is_err(), is_refused, "{served:?}: {received:?}");
            assert_eq!(replica_directory(data.path(), store).exists(), !is_refused);
        }
    }
}
