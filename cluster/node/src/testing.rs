//! Helpers for the unit tests of several modules.

mod broker;
mod states;

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use dunlin_meta::NodeId;
use dunlin_peer::{BoxFuture, Channel, LinkStream, PeerStatus, SendError, Transport};
use parking_lot::Mutex;

pub(crate) use broker::Broker;
pub(crate) use states::{apply, apply_command, cluster_of_version, id};

/// Transport that collects frames instead of sending them.
#[derive(Default)]
pub(crate) struct MockTransport {
    frames: Mutex<Vec<(NodeId, Bytes)>>,
    /// Number of frames that are still accepted, or `None` if unlimited.
    pub capacity: Mutex<Option<usize>>,
    /// Whether other nodes refuse links because this node was removed from the cluster.
    pub is_removed: AtomicBool,
    /// Nodes that are refused because they were removed.
    pub removed_peers: Mutex<Vec<NodeId>>,
}

impl MockTransport {
    pub fn take(&self) -> Vec<(NodeId, Bytes)> {
        std::mem::take(&mut *self.frames.lock())
    }
}

impl Transport for MockTransport {
    fn set_peer(&self, _: NodeId, _: Vec<String>) {}

    fn remove_peer(&self, node: NodeId) {
        self.removed_peers.lock().push(node);
    }

    fn peer_exited(&self, _: NodeId) {}

    fn send(&self, to: NodeId, _: Channel, _: u8, frame: Bytes) -> Result<(), SendError> {
        if let Some(room) = &mut *self.capacity.lock() {
            *room = room.checked_sub(1).ok_or(SendError::Full)?;
        }
        self.frames.lock().push((to, frame));
        Ok(())
    }

    fn open(&self, _: NodeId) -> BoxFuture<std::io::Result<LinkStream>> {
        Box::pin(async { Err(std::io::ErrorKind::Unsupported.into()) })
    }

    fn status(&self) -> Vec<PeerStatus> {
        Vec::new()
    }

    fn is_refused_as_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }

    fn shut_down(&self) -> BoxFuture<()> {
        Box::pin(async {})
    }
}
