//! Helpers for the unit tests of several modules.

use bytes::Bytes;
use dunlin_meta::{ClusterState, NodeId};
use dunlin_peer::{BoxFuture, Channel, LinkStream, PeerStatus, SendError, Transport};
use parking_lot::Mutex;

use crate::metadata::view::ClusterView;

/// Returns the node ID with this number, which must not be 0.
pub(crate) fn id(number: u64) -> NodeId {
    NodeId(number.try_into().expect("not 0"))
}

/// Returns the status of a peer to which there was no link yet.
pub(crate) fn peer(node: u64) -> PeerStatus {
    PeerStatus {
        node: id(node),
        address: None,
        software: String::new(),
        clock_ahead_ms: 0,
        attempts: 0,
        links: 0,
        disconnected_for: None,
        last_error: None,
        channels: Default::default(),
        packets_sent: 0,
        packets_lost: 0,
        round_trip: None,
        path_mtu: None,
        drops_larger_packets: false,
    }
}

/// Returns the view of a node that is up.
pub(crate) fn view_of(state: &ClusterState, node: u64) -> ClusterView {
    ClusterView {
        me: id(node),
        state: state.clone().into(),
        leader: Some(id(node)),
        hears_leader: true,
        conditions: Default::default(),
        term: 1,
        voters: Vec::new(),
        applied: Default::default(),
        clock_offsets_ms: Default::default(),
        diverged: Default::default(),
        proposal_count: 0,
        is_up: true,
        is_partitioned: false,
        failover: None,
        has_full_replica: true,
    }
}

/// Transport that collects frames instead of sending them.
#[derive(Default)]
pub(crate) struct MockTransport {
    frames: Mutex<Vec<(NodeId, Bytes)>>,
    /// Number of frames that are still accepted, or `None` if unlimited.
    pub capacity: Mutex<Option<usize>>,
}

impl MockTransport {
    pub fn take(&self) -> Vec<(NodeId, Bytes)> {
        std::mem::take(&mut *self.frames.lock())
    }
}

impl Transport for MockTransport {
    fn set_peer(&self, _: NodeId, _: Vec<String>) {}

    fn remove_peer(&self, _: NodeId) {}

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

    fn shut_down(&self) -> BoxFuture<()> {
        Box::pin(async {})
    }
}
