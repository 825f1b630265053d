//! Helpers for the unit tests of several modules.

use bytes::Bytes;
use dunlin_meta::{
    ClusterIdentity, ClusterState, Command, Epoch, NodeId, NodeInfo, Proposal, TokenHash, UnixTime,
    Versions,
};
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
        memory: Default::default(),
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

/// Returns the state of a cluster of this version whose nodes `n1`, `n2` and `n3` are up.
pub(crate) fn cluster_of_version(version: u16) -> ClusterState {
    let node = |number| NodeInfo {
        id: id(number),
        name: format!("n{number}"),
        addresses: Vec::new(),
        zone: String::new(),
        versions: Versions {
            oldest: 1,
            newest: version,
        },
    };
    let up = |number| Proposal::Up {
        node: node(number),
        previous_epoch: Epoch(0),
        process: number,
    };
    let (cluster, first_node) = (
        ClusterIdentity {
            id: 1,
            client_id_key: [0; 16],
        },
        node(1),
    );
    let mut state = ClusterState::default();
    apply(
        &mut state,
        Proposal::Bootstrap {
            cluster,
            first_node,
        },
    );
    apply(&mut state, up(1));
    let (token, now, expires) = (TokenHash([0; 32]), UnixTime(0), UnixTime(1));
    apply_command(
        &mut state,
        1,
        Command::AddToken {
            token,
            now,
            expires,
        },
    );
    for number in [2, 3] {
        let node = node(number);
        apply_command(&mut state, 1, Command::Join { node, token, now });
        apply(&mut state, up(number));
    }
    state
}

/// Applies a command of a node that is up.
pub(crate) fn apply_command(state: &mut ClusterState, from: u64, command: Command) {
    let member = state.member(id(from)).expect("a member");
    let batch = Proposal::Batch {
        node: id(from),
        epoch: member.epoch,
        sequence: member.sequence + 1,
        commands: vec![command],
    };
    apply(state, batch);
}

fn apply(state: &mut ClusterState, proposal: Proposal) {
    let changes = state.apply(state.last_applied() + 1, proposal);
    assert_eq!(changes.expect("a valid proposal").refused, []);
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

    fn shut_down(&self) -> BoxFuture<()> {
        Box::pin(async {})
    }
}
