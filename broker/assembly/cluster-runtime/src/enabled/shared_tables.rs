//! Lets a node and its failover instances use one copy of the cluster's filters and session locations.
//!
//! Whether a command is refused depends on the rows of all stores, so an instance needs them all. A node that starts
//! one writes them into sealed memory, the *image*, which both processes map. Each compares its rows with the image in
//! the background, the instance once it serves. Until then, it has the copy from its snapshot. The node writes a new
//! image when a quarter of the rows differ, and drops it when the last instance has exited.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dunlin_node::Node;
use dunlin_os::shared_memory::{self, SharedMemory};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Number of sessions and filters below which sharing them would save less than a megabyte.
const MIN_ROWS: usize = 20_000;

/// Interval at which a process with an image checks whether the image is still of use.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Image of a node's tables, as [`ClusterState::write_image`](dunlin_node::ClusterState::write_image) writes it.
#[derive(Clone)]
pub struct Image(pub Arc<SharedMemory>);

/// Socket from which a failover instance reads the messages of its parent node.
pub struct ParentSocket {
    socket: UnixStream,
    images: watch::Sender<Option<Image>>,
}

/// The images that a [`ParentSocket`] receives.
pub struct ParentTables(watch::Receiver<Option<Image>>);

impl Image {
    /// Writes an image of the node's tables. Returns `None` during shutdown, or if they are small and the node
    /// isn't sharing yet. An earlier image is always replaced, because instances keep theirs until they get another one.
    pub async fn of(node: &Node, is_sharing: bool) -> io::Result<Option<Self>> {
        let view = node.view().await;
        let Some(view) = view.filter(|view| is_sharing || view.state.image_rows() >= MIN_ROWS)
        else {
            return Ok(None);
        };
        let write = move || SharedMemory::new(|out| view.state.write_image(out));
        Ok(Some(Image(Arc::new(spawn_blocking(write).await??))))
    }
}

impl AsRef<[u8]> for Image {
    fn as_ref(&self) -> &[u8] {
        (*self.0).as_ref()
    }
}

impl ParentSocket {
    pub fn new(socket: UnixStream) -> (Self, ParentTables) {
        let (images, received) = watch::channel(None);
        (ParentSocket { socket, images }, ParentTables(received))
    }
}

impl Read for ParentSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (bytes, file) = shared_memory::receive(&self.socket, buffer)?;
        match file.map(SharedMemory::map) {
            Some(Ok(memory)) => drop(self.images.send_replace(Some(Image(Arc::new(memory))))),
            Some(Err(error)) => log_failure(&error),
            None => {}
        }
        Ok(bytes)
    }
}

impl ParentTables {
    /// Makes the failover instance use each image of its parent node. Returns when the parent has exited.
    pub(super) async fn follow(mut self, node: Arc<Node>) {
        loop {
            match timeout(CHECK_INTERVAL, self.0.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return,
                Err(_) if has_left_image(&node).await => {}
                Err(_) => continue,
            }
            let Some(image) = self.0.borrow_and_update().clone() else {
                continue;
            };
            let rebased = rebase(&node, Some(image.clone())).await;
            // The comparison has read all pages. Tools that add up the memory of processes would count them twice.
            if let Err(error) = rebased.and_then(|()| image.0.release_pages()) {
                log_failure(&error);
            }
        }
    }
}

/// Makes a process keep only the differences between its tables and an image. Without an image, it keeps all rows again.
pub async fn rebase(node: &Node, image: Option<Image>) -> io::Result<()> {
    let Some(view) = node.view().await else {
        return Ok(());
    };
    let is_sharing = image.is_some();
    let tables = spawn_blocking(move || view.state.rebase(image.map(Bytes::from_owner))).await?;
    let previous = node.adopt_tables(tables.map_err(io::Error::other)?).await;
    spawn_blocking(move || drop(previous)).await?;
    node.release_dropped_tables();
    if is_sharing && let Some(view) = node.view().await {
        tracing::info!(
            rows = view.state.image_rows(),
            unshared_rows = view.state.private_rows(),
            "sharing the cluster's filters and session locations with the other processes of this node"
        );
    }
    Ok(())
}

/// Returns whether a process stores many rows itself, because they have changed or a snapshot has replaced them.
pub async fn has_left_image(node: &Node) -> bool {
    let view = node.view().await;
    view.is_some_and(|view| 4 * view.state.private_rows() > view.state.image_rows().max(MIN_ROWS))
}

pub fn log_failure(error: &io::Error) {
    tracing::warn!(
        %error,
        "cannot share the cluster's filters and session locations between this node and its failover instance; each \
         keeps its own copy, which needs more memory"
    );
}
