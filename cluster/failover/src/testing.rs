//! Helpers for the unit tests of several modules.

#[path = "../../meta/tests/meta/golden.rs"]
#[allow(dead_code, reason = "the tests of other crates use the rest")]
pub(crate) mod golden;
#[path = "../../node/src/testing/states.rs"]
mod states;

use dunlin_meta::{ClusterState, Command, StoreId, Versions};
use dunlin_node::ClusterView;
use dunlin_peer::PeerStatus;

pub(crate) use states::{apply_command, cluster_of_version, id};

/// Returns the state of a cluster whose three nodes are up.
pub(crate) fn three_nodes() -> ClusterState {
    cluster_of_version(Versions::SUPPORTED.newest)
}

/// Lets the owner of a store name its follower.
pub(crate) fn follow(state: &mut ClusterState, store: StoreId, owner: u64, follower: u64) {
    let named = Command::AssignStore {
        store,
        incarnation: state.store(store).expect("a store").incarnation,
        owner: id(owner),
        follower: Some(id(follower)),
    };
    apply_command(state, owner, named);
}

/// Returns the status of a peer to which there was no link yet.
pub(crate) fn peer(node: u64) -> PeerStatus {
    PeerStatus {
        node: id(node),
        address: None,
        software: String::new(),
        links: 0,
        disconnected_for: None,
        last_error: None,
        refusal: None,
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
        stalled: Default::default(),
        damage: Default::default(),
        term: 1,
        voters: Vec::new(),
        applied: Default::default(),
        clock_offsets_ms: Default::default(),
        diverged: Default::default(),
        deleted_stores: Vec::new(),
        stopped_for: Default::default(),
        proposal_count: 0,
        is_current: true,
        awaited_for_recovery: None,
        is_up: true,
        is_partitioned: false,
        failover: None,
        has_full_replica: true,
        has_handed_over_retained: true,
        awaited_replicas: Vec::new(),
    }
}
