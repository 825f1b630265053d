//! Receives the logs that other nodes replicate to this one.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dunlin_log::Disk;
use dunlin_meta::{NodeId, StoreId};
use dunlin_replication::FullDiskSpaceShare;
use dunlin_session::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep};

use super::Node;
use crate::messages::retained::AwaitedReplica;
use crate::metadata::handle::MetadataEvent;

/// Maximum time for which an incoming replication stream waits until this node has read the ID of its own session store
/// from the metadata log.
const STORE_ID_TIMEOUT: Duration = Duration::from_secs(2);
const STORE_ID_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Node {
    /// Merges all retained messages of a replica, which were read after [`Node::view`] had listed it as awaited.
    pub fn merge_retained_of_replica(&self, replica: AwaitedReplica, messages: Vec<Message>) {
        self.metadata
            .send(MetadataEvent::RetainedOfReplica(replica, messages));
    }

    /// Returns the number of copies that a change of this node's store needs at present.
    pub fn min_copies(&self) -> usize {
        self.min_copies.load(Ordering::Relaxed)
    }

    /// Records the value for [`Node::min_copies`].
    pub fn set_min_copies(&self, count: usize) {
        self.min_copies.store(count, Ordering::Relaxed);
    }

    /// Reports that a follower has stopped responding, so that it is replaced sooner if it is the leader.
    pub fn suspect(&self, follower: NodeId) {
        self.metadata.send(MetadataEvent::Suspected(follower));
    }

    /// Receives another node's log over a stream, see [`receive`](dunlin_replication::ReplicaStreams::receive). `open`
    /// gets the store, and whether it is this node's own one.
    ///
    /// # Errors
    /// Fails like that method, or if this node doesn't know its own store yet.
    pub async fn receive_replica<D: Disk>(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        reserve: u64,
        min_copies: Option<usize>,
        open: impl AsyncFnOnce(StoreId, bool) -> io::Result<D>,
    ) -> io::Result<()> {
        // The stream may carry this node's own store, sent back after a failover, so its ID must be known first. If it
        // were saved as another node's replica, this node would later resume its store from its outdated log.
        let own = self.wait_for_store_id().await?;
        let open = async move |store: StoreId| open(store, store == own).await;
        let share = async |store| match self.view().await {
            Some(view) => view.disk_reserve_usable_by_replica(store, min_copies),
            None => FullDiskSpaceShare::Nothing,
        };
        let latest = async |store| Some(self.view().await?.state.store(store)?.incarnation);
        self.replica_streams
            .receive(stream, reserve, share, latest, open)
            .await
    }

    /// Returns the ID of this node's store, which is unknown while the node recovers its metadata log.
    async fn wait_for_store_id(&self) -> io::Result<StoreId> {
        let deadline = Instant::now() + STORE_ID_TIMEOUT;
        loop {
            if let Some(store) = self.store_id() {
                return Ok(store);
            }
            if Instant::now() >= deadline {
                return Err(io::Error::other(
                    "this node has not received the metadata log yet",
                ));
            }
            sleep(STORE_ID_POLL_INTERVAL).await;
        }
    }
}
