//! Runs the checks of this machine's copies of stores, and lets other nodes read them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dunlin_config::Config;
use dunlin_data_dir::storage::repair::mark_unrepairable;
use dunlin_failover::{CheckDepth, StoreCheck, check_before_serving, check_own_store, own_store};
use dunlin_log::{Directory, Disk};
use dunlin_node::{FailoverDirectories, Node, StoreId};
use dunlin_replication::serve_copy;
use tokio::sync::{oneshot, watch};

use super::problems::report_startup_wait;
use super::replication::spawn_thread;
use super::waiting;
use crate::view::StartupWaitReason;

/// Lets other nodes read the copies below a data directory from now on, also while this node is not ready.
pub fn serve_copies(node: &Arc<Node>, data: PathBuf) {
    let own = node.clone();
    node.dispatcher().repair.serve(async move |call, ()| {
        let node = own.clone();
        let data = data.clone();
        spawn_thread("repair", async move || {
            let open = async |store| open_copy(&node, &data, store).await;
            if let Err(error) = serve_copy(call.into_stream(), open).await {
                tracing::info!(
                    %error,
                    "cannot answer another node's request for store data, which that node needs to check or repair \
                     its copy of the store; dropping the request"
                );
            }
        })
    });
}

async fn open_copy(node: &Node, data: &Path, store: StoreId) -> io::Result<Option<Arc<dyn Disk>>> {
    let path = if own_store(node).await? == store {
        data.into()
    } else {
        match find_copy(node, data, store).await? {
            Some(path) => path,
            None => return Ok(None),
        }
    };
    Ok(Some(Arc::new(open(path)?)))
}

/// Returns the directory with this machine's copy of another node's store.
///
/// # Errors
/// The disk failed, or the node has stopped.
pub async fn find_copy(node: &Node, data: &Path, store: StoreId) -> io::Result<Option<PathBuf>> {
    let directories = FailoverDirectories(data.into());
    if let Some(path) = directories.copy_of(store)? {
        return Ok(Some(path));
    }
    // The lookup above relies on a file with the store ID in each failover instance's directory. That file can be
    // lost or damaged, so fall back to the directory that is named after the store's current owner.
    let view = node.view().await.ok_or(io::ErrorKind::NotConnected)?;
    let instance = view
        .state
        .store(store)
        .map(|store| directories.instance(store.owner));
    Ok(instance.filter(|path| path.exists()))
}

/// Compares the store of a starting node with its other copies, and passes the reason for each wait to `report`. This
/// process or its parent must have locked the data directory.
///
/// # Errors
/// The disk failed, or the node has stopped.
pub async fn check_store(
    node: &Arc<Node>,
    config: &Config,
    depth: CheckDepth,
    damaged: Vec<u64>,
    report: impl Fn(StartupWaitReason),
) -> io::Result<StoreCheck> {
    const COMPARING_ACTIVITY: &str = "comparing its store with the copies on other nodes";
    let (sender, activity) = watch::channel(COMPARING_ACTIVITY.to_owned());
    let disk = open(config.data_dir.clone())?;
    let own = node.clone();
    let checked = on_thread(async move || {
        let describe = |obstacle: String| {
            if sender.send_replace(obstacle.clone()) != obstacle {
                tracing::warn!(
                    reason = obstacle,
                    "this node cannot serve its sessions yet, because it must first check or repair its store with \
                     the copies on other nodes; retrying until the problem in `reason` is resolved"
                );
            }
        };
        check_own_store(&own, &disk, depth, &damaged, describe).await
    });
    let report = |wait: StartupWaitReason| {
        let awaits_copy = wait.has_leader && wait.text != COMPARING_ACTIVITY;
        if awaits_copy {
            report_startup_wait(node, config, &wait.text);
        }
        report(StartupWaitReason {
            awaits_copy,
            ..wait
        });
    };
    let checked = tokio::select! {
        checked = checked => checked?,
        never = waiting::report_changes(node, || activity.borrow().clone(), None, report) => match never {},
    };
    // After other results, this process ends, and the other nodes forget its reason.
    if matches!(checked, StoreCheck::Unchanged { .. }) && *activity.borrow() != COMPARING_ACTIVITY {
        report_startup_wait(node, config, "");
    }
    Ok(checked)
}

/// Calls [`check_before_serving`] for the copy in a directory.
///
/// # Errors
/// The copy must not be served yet.
pub async fn check_copy(
    node: Arc<Node>,
    store: StoreId,
    path: PathBuf,
    depth: CheckDepth,
) -> io::Result<()> {
    on_thread(async move || {
        let copy = open(path)?;
        let is_intact = check_before_serving(&node, store, &copy, depth).await?;
        mark_unrepairable(copy.path(), !is_intact)
    })
    .await
}

/// Opens a directory below the data directory without locking it. The lock of the data directory keeps other brokers
/// out.
pub fn open(path: PathBuf) -> io::Result<Directory> {
    Directory::open_unlocked(path).map_err(io::Error::other)
}

async fn on_thread<T: Send + 'static>(
    work: impl AsyncFnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (done, result) = oneshot::channel();
    // Sending fails if the caller no longer waits.
    spawn_thread("repair", async move || drop(done.send(work().await)))?;
    result.await.map_err(io::Error::other)?
}
