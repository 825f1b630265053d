//! Receiving side of log replication, on the follower.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dunlin_log::{Disk, LogOffset, LogReplica, OutdatedMark, is_unreadable};
use dunlin_meta::{Incarnation, StoreId};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::time::timeout;

use crate::frame::{Extent, ReplicationRequest, ReplicationResponse, read_frame, write_frame};
use crate::space::{Allowance, AmpleSpace, FullDiskSpaceShare, ReserveUse};

/// The streams over which other nodes replicate their logs to this process, at most one per session store.
#[derive(Default)]
pub struct ReplicaStreams {
    by_store: Mutex<BTreeMap<StoreId, LatestStream>>,
    /// Stores for which a stream was opened since the last call of [`ReplicaStreams::take_opened`].
    opened: Mutex<BTreeSet<StoreId>>,
    /// Counter that is incremented before and after each truncation of a replica.
    truncations: AtomicU64,
    /// Locks that keep streams and repairs from changing the end of a replica at the same time.
    writers: Mutex<BTreeMap<StoreId, Arc<tokio::sync::Mutex<()>>>>,
    bytes_fetched_for_repairs: AtomicU64,
    reserve_use: ReserveUse,
}

/// Latest known incarnation of a store, and a sender that ends the store's stream when it is dropped.
type LatestStream = (Incarnation, Option<oneshot::Sender<()>>);

impl ReplicaStreams {
    /// Returns a number that changes whenever a replica is truncated. While it stays the same, data that was read from
    /// a replica is still valid.
    pub fn truncations(&self) -> u64 {
        self.truncations.load(Ordering::SeqCst)
    }

    /// Returns whether a stream writes the replica of a store.
    pub fn is_open(&self, store: StoreId) -> bool {
        let streams = self.by_store.lock();
        let sender = streams.get(&store).and_then(|(_, sender)| sender.as_ref());
        sender.is_some_and(|sender| !sender.is_closed())
    }

    /// Returns the stores for which a stream was opened since the last call, even if it has already ended.
    pub fn take_opened(&self) -> BTreeSet<StoreId> {
        std::mem::take(&mut *self.opened.lock())
    }

    /// Returns whether a stream was opened for a store since the last call of [`ReplicaStreams::take_opened`].
    pub fn was_opened(&self, store: StoreId) -> bool {
        self.opened.lock().contains(&store)
    }

    /// Ends the stream that writes the replica of a store, which releases the replica.
    pub fn close(&self, store: StoreId) {
        if let Some((_, sender)) = self.by_store.lock().get_mut(&store) {
            *sender = None;
        }
    }

    /// Takes exclusive access to the replica of a store, by closing the replication stream through which the store's
    /// owner writes it. New replication streams for the store wait until the returned guard is dropped.
    pub async fn claim(&self, store: StoreId) -> OwnedMutexGuard<()> {
        /// Interval at which the replication stream is closed again while waiting for the replica's lock, because the
        /// store's owner may have opened a new stream that got the lock first.
        const RETRY_INTERVAL: Duration = Duration::from_millis(100);
        loop {
            self.close(store);
            if let Ok(claim) = timeout(RETRY_INTERVAL, self.lock_replica(store)).await {
                self.truncations.fetch_add(1, Ordering::SeqCst);
                return claim;
            }
        }
    }

    async fn lock_replica(&self, store: StoreId) -> OwnedMutexGuard<()> {
        let lock = self.writers.lock().entry(store).or_default().clone();
        lock.lock_owned().await
    }

    /// Records that the replica of a store was deleted, so that other replicas can use its space on a full disk.
    pub fn record_deletion(&self, store: StoreId) {
        self.reserve_use.release_deleted(store);
    }

    pub fn count_repair(&self, fetched_bytes: u64) {
        self.bytes_fetched_for_repairs
            .fetch_add(fetched_bytes, Ordering::Relaxed);
    }

    /// Returns the number of bytes that repairs in this process have fetched from other nodes.
    pub fn bytes_fetched_for_repairs(&self) -> u64 {
        self.bytes_fetched_for_repairs.load(Ordering::Relaxed)
    }

    /// Receives another node's log over a stream and writes it to the disk that `open` returns for the session store,
    /// until the stream ends or is replaced by a newer one. `latest` returns the incarnation of a store according to
    /// the metadata log. `share` limits the writes while less than `reserve` bytes are free. Blocks on disk access, so
    /// run it on its own thread.
    ///
    /// # Errors
    /// The disk fails or has no room for the replica, the sender no longer owns the store, or the stream does not
    /// follow the protocol.
    pub async fn receive<D: Disk>(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        reserve: u64,
        share: impl AsyncFn(StoreId) -> FullDiskSpaceShare,
        latest: impl AsyncFnOnce(StoreId) -> Option<Incarnation>,
        open: impl AsyncFnOnce(StoreId) -> io::Result<D>,
    ) -> io::Result<()> {
        let (store, incarnation, syncs) = match read_frame(&mut stream).await {
            Ok(ReplicationRequest::BeginIncarnation {
                store,
                incarnation,
                syncs,
            }) => (store, incarnation, syncs),
            Ok(_) => {
                return Err(io::Error::other(
                    "replication stream does not start with a store",
                ));
            }
            // The owner has given up this stream.
            Err(_) => return Ok(()),
        };
        let replaced = self.register(store, incarnation, latest(store).await)?;
        let written = async {
            let disk = Arc::new(open(store).await?);
            let _lock = self.lock_replica(store).await;
            self.write_replica(stream, store, disk, reserve, share, syncs)
                .await
        };
        tokio::select! {
            biased;
            _ = replaced => Ok(()),
            written = written => written,
        }
    }

    /// Ends the previous stream of a store. Returns a receiver that completes when the new stream must end.
    fn register(
        &self,
        store: StoreId,
        incarnation: Incarnation,
        logged: Option<Incarnation>,
    ) -> io::Result<oneshot::Receiver<()>> {
        let mut streams = self.by_store.lock();
        let (latest, sender) = streams.entry(store).or_default();
        *latest = logged.unwrap_or_default().max(incarnation).max(*latest);
        if incarnation < *latest {
            return Err(io::Error::other("the sender no longer owns these sessions"));
        }
        let (replace, replaced) = oneshot::channel();
        *sender = Some(replace);
        self.opened.lock().insert(store);
        Ok(replaced)
    }

    async fn write_replica(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        store: StoreId,
        disk: Arc<impl Disk>,
        reserve: u64,
        share: impl AsyncFn(StoreId) -> FullDiskSpaceShare,
        syncs: bool,
    ) -> io::Result<()> {
        // An outdated mark is left over if the promotion of this replica was cancelled because the owner returned.
        OutdatedMark(&*disk).remove()?;
        let mut replica = LogReplica::new(disk.clone());
        let extents = replica.extents()?.into_iter();
        let extents = extents.map(|(segment, bytes)| Extent { segment, bytes });
        let extents = extents.collect();
        respond(&mut stream, &ReplicationResponse::Segments { extents }).await;
        let mut allowance: Option<Allowance> = None;
        let mut ample_space = AmpleSpace::default();
        while let Ok(request) = read_frame(&mut stream).await {
            let needed_bytes = match &request {
                ReplicationRequest::Write { bytes, .. } => Some(bytes.0.len() as u64),
                ReplicationRequest::Sync {} | ReplicationRequest::SyncUntil { .. } => Some(0),
                _ => None,
            };
            if let Some(bytes) = needed_bytes
                && !ample_space.try_use(bytes)
            {
                let free_bytes = disk.free_bytes()?;
                ample_space = AmpleSpace::new(free_bytes.saturating_sub(reserve), bytes);
                let take = |allowance: &Allowance| {
                    self.reserve_use
                        .try_use_reserved_space(store, bytes, free_bytes, allowance)
                };
                allowance.take_if(|allowance| !allowance.count_write_and_check_validity(bytes));
                if free_bytes >= reserve {
                    self.reserve_use.reset();
                } else if !allowance.as_ref().is_some_and(take) {
                    // The cached limits may be stale, so they are determined again before a write is refused.
                    let current = Allowance::new(share(store).await, disk.disk_reserve_bytes());
                    if !take(allowance.insert(current)) {
                        respond(&mut stream, &ReplicationResponse::NoRoom {}).await;
                        return Err(io::Error::other(
                            "less free disk space than limits.disk_reserve",
                        ));
                    }
                }
            }
            match request {
                ReplicationRequest::BeginIncarnation { .. } => {
                    return Err(io::Error::other("replication has already started"));
                }
                ReplicationRequest::Check { segment, bytes } => {
                    let checksum = match replica.checksum(segment, bytes) {
                        // No checksum has this value, so the owner sends the data again.
                        Err(error) if is_unreadable(&error) => u64::MAX,
                        checksum => checksum?,
                    };
                    respond(&mut stream, &ReplicationResponse::Checksum { checksum }).await;
                }
                ReplicationRequest::Truncate { segment, bytes } => {
                    self.truncations.fetch_add(1, Ordering::SeqCst);
                    let freed = replica.truncate(segment, bytes);
                    self.truncations.fetch_add(1, Ordering::SeqCst);
                    self.reserve_use.release(store, freed?);
                }
                ReplicationRequest::Write {
                    segment,
                    offset,
                    bytes,
                } => replica.write(segment, offset, &bytes.0)?,
                ReplicationRequest::DropBefore { segment } => {
                    let freed = replica.drop_before(segment)?;
                    self.reserve_use.release(store, freed);
                }
                ReplicationRequest::Remove { segment } => {
                    let freed = replica.remove(segment)?;
                    self.reserve_use.release(store, freed);
                }
                ReplicationRequest::Sync {} | ReplicationRequest::SyncUntil { .. } => {
                    if syncs {
                        replica.sync()?;
                    }
                    if let ReplicationRequest::SyncUntil { segment, offset } = request {
                        replica.mark_end(LogOffset { segment, offset }, syncs)?;
                    }
                    respond(&mut stream, &ReplicationResponse::Synced {}).await;
                }
            }
        }
        Ok(())
    }
}

async fn respond(stream: &mut (impl AsyncWrite + Unpin), response: &ReplicationResponse) {
    // If the owner of the log is gone, the next read fails, and the owner starts again with a new stream.
    let _ = write_frame(stream, response).await;
    let _ = stream.flush().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_previous_owner_cannot_replace_the_stream_of_the_current_one() {
        let (streams, store) = (ReplicaStreams::default(), StoreId::new(1).expect("not 0"));
        let register =
            |sent, logged| streams.register(store, Incarnation(sent), Some(Incarnation(logged)));
        assert!(register(4, 5).is_err());
        let mut first = register(5, 5).expect("the current owner");
        let _second = register(7, 5).expect("the metadata log of this node is behind");
        assert_eq!(first.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        assert!(register(5, 5).is_err() && streams.is_open(store));
        streams.close(store);
        assert!(!streams.is_open(store));
    }

    #[test]
    fn a_stream_that_ends_between_two_checks_is_reported_once() {
        let (streams, store) = (ReplicaStreams::default(), StoreId::new(1).expect("not 0"));
        let stream = streams.register(store, Incarnation::default(), None);
        drop(stream.expect("the latest incarnation"));
        assert!(!streams.is_open(store));
        assert!(streams.was_opened(store));
        assert_eq!(streams.take_opened(), BTreeSet::from([store]));
        assert!(!streams.was_opened(store));
    }
}
