//! Replicates the sessions of this node to another one, and stores the replicas of other nodes.

use std::io;
use std::sync::Arc;
use std::thread::Builder;

use dunlin_config::{Config, Durability};
use dunlin_net::ByteStream;
use dunlin_node::{Node, Replication, StoreId, replicate};
use dunlin_store::DiskStore;
use tokio::runtime;
use tokio::task::LocalSet;

/// Starts the thread that replicates the sessions of this node to another node. If `cluster.copies` is 1, the thread
/// runs, but selects no node.
///
/// # Errors
/// The thread cannot be started.
pub fn replicate_store(node: &Arc<Node>, disk: &Arc<DiskStore>, config: &Config) -> io::Result<()> {
    let copies = Arc::new(Replication::default());
    disk.log().set_replicator(copies.clone());
    let (node, log) = (node.clone(), disk.log().clone());
    let is_wanted = config.cluster.copies > 1;
    let syncs = config.durability == Durability::Fsync;
    spawn_thread("copy", move || {
        replicate(node, log, copies, is_wanted, syncs)
    })
}

/// Starts a thread that stores the replica of another node's sessions. The thread stops when `stream` ends, or when the
/// disk has less free space than `limits.disk_reserve`. A replica of the session store `served`, which this process
/// serves itself, is refused.
///
/// # Errors
/// The thread cannot be started.
pub fn receive_replica(
    stream: Box<dyn ByteStream>,
    config: &Config,
    served: Option<StoreId>,
) -> io::Result<()> {
    let (data, reserve) = (config.data_dir.clone(), config.limits.disk_reserve.0);
    spawn_thread("follower", move || async move {
        if let Err(error) = dunlin_node::receive_replica(stream, &data, reserve, served).await {
            tracing::warn!(%error, "cannot store the data that another node replicates to this node, waiting until that node sends the data again");
        }
    })
}

/// Runs a task on its own thread, because the task blocks while it reads and syncs files.
fn spawn_thread<W: Future<Output = ()>>(
    name: &str,
    work: impl FnOnce() -> W + Send + 'static,
) -> io::Result<()> {
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let run = move || LocalSet::new().block_on(&runtime, work());
    Builder::new().name(name.into()).spawn(run).map(drop)
}
