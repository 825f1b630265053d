//! Replicates the sessions of this node to another one, and stores the replicas of other nodes.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::Builder;
use std::time::Duration;

use dunlin_config::{Config, Durability};
use dunlin_failover::{ReplicationSettings, replicate};
use dunlin_log::Directory;
use dunlin_net::ByteStream;
use dunlin_node::{FailoverDirectories, Node, StoreId, replica_directory};
use dunlin_replication::Replication;
use dunlin_store::DiskStore;
use tokio::runtime;
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep};

/// Maximum time to wait until an earlier stream or a failover instance has released a replica.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(12);
const RELEASE_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Starts the thread that replicates the sessions of this node to other nodes. If `cluster.copies` is 1, the thread
/// runs, but selects no node.
///
/// # Errors
/// The thread cannot be started.
pub fn replicate_store(node: &Arc<Node>, disk: &Arc<DiskStore>, config: &Config) -> io::Result<()> {
    let copies = Arc::new(Replication::default());
    disk.log().set_replicator(copies.clone());
    let (node, log) = (node.clone(), disk.log().clone());
    let settings = ReplicationSettings {
        copies: config.cluster.copies.into(),
        min_copies: config.cluster.min_copies.0.map(usize::from),
        rebuild_after: config.cluster.rebuild_after,
        syncs: config.durability == Durability::Fsync,
    };
    spawn_thread("copy", move || replicate(node, log, copies, settings))
}

/// Starts a thread that stores the replica of another node's sessions. The thread stops when `stream` ends, or when the
/// disk has no room for the replica. The node's own session store is refused, unless the node `is_returning`.
///
/// # Errors
/// The thread cannot be started.
pub fn receive_replica(
    node: &Arc<Node>,
    stream: Box<dyn ByteStream>,
    config: &Config,
    is_returning: bool,
) -> io::Result<()> {
    let (node, data, reserve) = (
        node.clone(),
        config.data_dir.clone(),
        config.limits.disk_reserve.0,
    );
    let min_copies = config.cluster.min_copies.0.map(usize::from);
    spawn_thread("follower", move || async move {
        let open = async |store, is_own: bool| {
            if !is_own {
                return open_replica(&data, store).await;
            }
            if is_returning {
                // The parent process holds the lock of the data directory.
                return Directory::open_unlocked(&data).map_err(io::Error::other);
            }
            // Another node has taken over this node's store and now sends it back, but this process still has the old
            // state in memory, for example after a network partition. Refuse the data: otherwise, the cluster would
            // hand the store back, and this process would serve its outdated state.
            Err(io::Error::other(
                "another node has taken over the sessions of this node, which restarts itself and takes them back once it reaches all nodes that are up",
            ))
        };
        if let Err(error) = node
            .receive_replica(stream, reserve, min_copies, open)
            .await
        {
            tracing::warn!(
                %error,
                "cannot store the data that another node replicates to this node, so this replica falls behind until \
                 that node reconnects and sends the data again; if this repeats, check `error`, the disk and the \
                 network"
            );
        }
    })
}

/// Opens and locks the directory of a replica, once nothing else uses it.
async fn open_replica(data: &Path, store: StoreId) -> io::Result<Directory> {
    let (directories, deadline) = (
        FailoverDirectories(data.into()),
        Instant::now() + RELEASE_TIMEOUT,
    );
    loop {
        let opened = if directories.has_instance_of(store)? {
            Err(io::Error::other(
                "a failover instance on this node still has these sessions",
            ))
        } else {
            Directory::open(replica_directory(data, store)).map_err(io::Error::other)
        };
        if opened.is_ok() || Instant::now() >= deadline {
            return opened;
        }
        sleep(RELEASE_CHECK_INTERVAL).await;
    }
}

/// Runs a task on its own thread, because the task blocks while it reads and syncs files.
pub fn spawn_thread<W: Future<Output = ()>>(
    name: &str,
    work: impl FnOnce() -> W + Send + 'static,
) -> io::Result<()> {
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let run = move || LocalSet::new().block_on(&runtime, work());
    Builder::new().name(name.into()).spawn(run).map(drop)
}
