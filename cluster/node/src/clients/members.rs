//! Cluster members that are up, and the choice of the one that is responsible for a client ID.

use dunlin_meta::hash::{hash, hash_with, mix};
use dunlin_meta::{ClusterState, Epoch, MemberStatus, NodeId};

/// Cluster members that are up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LiveMembers {
    pub nodes: Vec<NodeId>,
    /// Hash that identifies this list. It also changes when a node in the list restarts.
    pub id: u64,
}

impl LiveMembers {
    /// ID that a process uses while it is not up, so that nodes that are up ignore its reports and claims.
    pub const NO_ID: u64 = 0;

    /// Returns the nodes that are up according to the metadata log.
    pub fn from_state(state: &ClusterState) -> Self {
        let mut id = hash(&(state.removed_count() as u64).to_le_bytes());
        let mut nodes = Vec::new();
        for member in state.members().filter(|it| it.epoch != Epoch::default()) {
            let is_up = member.status != MemberStatus::Down;
            for part in [member.node.id.0.get(), member.epoch.0, u64::from(is_up)] {
                id = hash_with(id, &part.to_le_bytes());
            }
            nodes.extend(is_up.then_some(member.node.id));
        }
        LiveMembers { nodes, id }
    }

    pub fn coordinator(&self, client_id: &str) -> Option<NodeId> {
        rendezvous_node(self.nodes.iter().copied(), client_id)
    }
}

/// Returns the node that is responsible for a client ID, chosen by rendezvous hashing. If a node
/// joins or leaves, only the client IDs that it gets or had are reassigned.
pub(crate) fn rendezvous_node(
    nodes: impl Iterator<Item = NodeId>,
    client_id: &str,
) -> Option<NodeId> {
    let client_id = hash(client_id.as_bytes());
    nodes.max_by_key(|node| mix(client_id ^ node.0.get()))
}
