//! Replicas of a node's MQTT sessions on other nodes, and the bugs that can be injected into them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use dunlin_log::{Disk, DiskFile, FaultyDisk, LogOffset, Replicator, SyncPoint};
use dunlin_net::ByteStream;
use dunlin_node::{Node, Replication, StoreId};
use parking_lot::Mutex;

use crate::bug::Bug;

/// Free space below which a node considers its disk full, like the server's `limits.disk_reserve`.
pub const DISK_RESERVE_BYTES: u64 = 64 << 20;

/// Replicates the log of a session store to another node. Never blocks, because all simulated nodes share one thread.
pub struct PolledReplicator {
    replicas: Arc<Replication>,
    bug: Option<Bug>,
    /// The last two log offsets for which [`Replicator::wait_replicated`] was called, newest first.
    requested: Mutex<[LogOffset; 2]>,
    /// Number of calls of [`Replicator::wait_replicated`] for the newest offset.
    attempts: AtomicU32,
}

impl PolledReplicator {
    pub fn new(replicas: Arc<Replication>, bug: Option<Bug>) -> Self {
        PolledReplicator {
            replicas,
            bug,
            requested: Mutex::default(),
            attempts: AtomicU32::default(),
        }
    }
}

impl Replicator for PolledReplicator {
    fn appended(&self, end: LogOffset) {
        self.replicas.appended(end);
    }

    fn wait_replicated(&self, end: LogOffset) -> bool {
        let mut requested = self.requested.lock();
        if requested[0] != end {
            *requested = [end, requested[0]];
            self.attempts.store(0, Ordering::Relaxed);
        }
        let attempts = self.attempts.fetch_add(1, Ordering::Relaxed);
        match self.bug {
            Some(Bug::ReplicaNotAwaited) => true,
            Some(Bug::ReplicaBehind) => self.replicas.has_replicated(requested[1]),
            Some(Bug::SlowReplicaIgnored) if attempts > 3 => true,
            _ => self.replicas.has_replicated(end),
        }
    }
}

/// Replicas of other nodes' MQTT sessions that a node stores.
#[derive(Clone)]
pub struct StoredReplicas {
    pub replicas: Arc<Mutex<BTreeMap<StoreId, FaultyDisk>>>,
    pub node: Arc<Node>,
    /// Disk with the node's own MQTT sessions, whose free space the replicas share.
    pub store: FaultyDisk,
    pub bug: Option<Bug>,
}

impl StoredReplicas {
    pub async fn receive(self, stream: Box<dyn ByteStream>) {
        let open = async |store_id: StoreId| {
            let mut replicas = self.replicas.lock();
            let name = match self.bug {
                Some(Bug::ReplicasMixed) => StoreId::new(1).unwrap_or(store_id),
                _ => store_id,
            };
            let disk = replicas.entry(name).or_insert_with(|| {
                let disk = FaultyDisk::new(store_id.get().into());
                plant_bug(&disk, self.bug);
                disk
            });
            Ok(ReplicaDisk {
                disk: disk.clone(),
                store: self.store.clone(),
                bug: self.bug,
            })
        };
        // Errors are ignored. They are caused by injected bugs, by a full disk, or by a previous owner.
        let _ = self
            .node
            .receive_replica(stream, DISK_RESERVE_BYTES, open)
            .await;
    }
}

/// Injects `bug` into the disk of a replica, if it is one that affects syncs of replicas.
pub fn plant_bug(disk: &FaultyDisk, bug: Option<Bug>) {
    match bug {
        Some(Bug::ReplicaNotSynced) => disk.ignore_sync(SyncPoint::Batch),
        Some(Bug::ReplicaDirectoryNotSynced) => disk.ignore_sync(SyncPoint::Created),
        _ => {}
    }
}

/// Disk of a replica, with the injected bug that affects its writes, if any.
struct ReplicaDisk {
    disk: FaultyDisk,
    /// Disk that determines the free space.
    store: FaultyDisk,
    bug: Option<Bug>,
}

impl ReplicaDisk {
    fn file(&self, file: Box<dyn DiskFile>) -> Box<dyn DiskFile> {
        Box::new(ReplicaFile {
            file,
            bug: self.bug,
            writes: AtomicU32::default(),
        })
    }
}

impl Disk for ReplicaDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.file(self.disk.create(name)?))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.file(self.disk.open(name)?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync_names(&self, point: SyncPoint) -> io::Result<()> {
        self.disk.sync_names(point)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.store.free_bytes()
    }
}

struct ReplicaFile {
    file: Box<dyn DiskFile>,
    bug: Option<Bug>,
    writes: AtomicU32,
}

impl DiskFile for ReplicaFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, into)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let is_twentieth = self.writes.fetch_add(1, Ordering::Relaxed) % 20 == 19;
        match self.bug.filter(|_| is_twentieth) {
            Some(Bug::ReplicaWriteLost) => Ok(()),
            Some(Bug::ReplicaWriteShifted) => self.file.write_at(offset + 1, bytes),
            Some(Bug::ReplicaWriteShort) => self.file.write_at(offset, &bytes[..bytes.len() / 2]),
            _ => self.file.write_at(offset, bytes),
        }
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        self.file.reserve(bytes)
    }

    fn sync(&self, point: SyncPoint) -> io::Result<()> {
        self.file.sync(point)
    }
}
