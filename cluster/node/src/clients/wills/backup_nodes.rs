//! Nodes that can keep backups of wills, and the choice among them.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_meta::{Epoch, NodeId};
use dunlin_peer::{Channel, SendError, Transport};

use crate::clients::members::rendezvous_node;
use crate::frames::clients::{NodeEpoch, WillFrame};
use crate::frames::encode;

/// Minimum number of other independent nodes at which a will gets two backups. In a cluster of that size, two nodes can
/// be cut off together while the others continue.
const MIN_NODES_FOR_TWO_BACKUPS: usize = 3;

/// Nodes that are up, as far as this node has applied the metadata log.
pub(super) struct BackupNodes {
    me: NodeId,
    transport: Arc<dyn Transport>,
    /// Epoch of this process, or `None` while it is not up.
    own_epoch: Option<Epoch>,
    peers: BTreeMap<NodeId, Candidate>,
}

struct Candidate {
    epoch: Epoch,
    /// Whether the node is unlikely to fail together with this one or with another backup node.
    is_independent: bool,
    is_connected: bool,
}

impl BackupNodes {
    pub fn new(me: NodeId, transport: Arc<dyn Transport>) -> Self {
        BackupNodes {
            me,
            transport,
            own_epoch: None,
            peers: BTreeMap::new(),
        }
    }

    /// Returns this node with its epoch, or `None` while it is not up.
    pub fn me(&self) -> Option<NodeEpoch> {
        let node = self.me;
        self.own_epoch.map(|epoch| NodeEpoch { node, epoch })
    }

    pub fn set_own_epoch(&mut self, epoch: Option<Epoch>) {
        self.own_epoch = epoch;
    }

    pub fn insert(&mut self, NodeEpoch { node, epoch }: NodeEpoch, is_independent: bool) {
        let candidate = Candidate {
            epoch,
            is_independent,
            is_connected: true,
        };
        self.peers.insert(node, candidate);
    }

    pub fn remove(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }

    pub fn set_connected(&mut self, node: NodeId, is_connected: bool) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.is_connected = is_connected;
        }
    }

    /// Returns whether the given node is up, and `epoch` is its current epoch.
    pub fn is_up(&self, NodeEpoch { node, epoch }: NodeEpoch) -> bool {
        self.peers.get(&node).is_some_and(|it| it.epoch == epoch)
    }

    /// Returns whether a will needs an extra backup node, because this node has no link to any node in `backups`. Those
    /// nodes may be cut off from the cluster and discard their backups. If this node then failed before choosing new
    /// backup nodes, the will would be lost.
    pub fn needs_extra_backup(&self, backups: &[NodeEpoch]) -> bool {
        let is_connected = |backup: &NodeEpoch| {
            self.peers
                .get(&backup.node)
                .is_some_and(|peer| peer.is_connected)
        };
        !backups.iter().any(is_connected) && self.peers.values().any(|peer| peer.is_connected)
    }

    /// Returns all other nodes that are up.
    pub fn all(&self) -> Vec<NodeEpoch> {
        let peers = self.peers.iter();
        peers
            .map(|(node, peer)| peer.node_with_epoch(*node))
            .collect()
    }

    /// Returns a further backup node for a client's will, or `None` if the nodes in `chosen` are enough. Prefers nodes
    /// with a link, and among them nodes that are unlikely to fail together with others.
    pub fn choose(
        &self,
        client_id: &str,
        chosen: &[NodeEpoch],
        needs_all: bool,
    ) -> Option<NodeEpoch> {
        let independent = self.peers.values().filter(|it| it.is_independent).count();
        let wanted = if independent < MIN_NODES_FOR_TWO_BACKUPS {
            1
        } else {
            2
        };
        let are_enough = chosen.len() >= wanted && !self.needs_extra_backup(chosen);
        if are_enough && !needs_all {
            return None;
        }
        let unused = self.peers.iter();
        let unused = unused.filter(|(node, _)| chosen.iter().all(|it| it.node != **node));
        let rank = |peer: &Candidate| (peer.is_connected, peer.is_independent);
        let best_rank = unused.clone().map(|(_, peer)| rank(peer)).max()?;
        let best = unused.filter(|(_, peer)| rank(peer) == best_rank);
        let node = rendezvous_node(best.map(|(node, _)| *node), client_id)?;
        self.peers.get(&node).map(|peer| peer.node_with_epoch(node))
    }

    /// Sends a frame to a node. Returns whether the link has accepted it.
    pub fn send(&mut self, to: NodeId, frame: &WillFrame) -> bool {
        let sent = self.transport.send(to, Channel::Messages, 1, encode(frame));
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.is_connected = sent != Err(SendError::NotConnected);
        }
        sent.is_ok()
    }
}

impl Candidate {
    fn node_with_epoch(&self, node: NodeId) -> NodeEpoch {
        let epoch = self.epoch;
        NodeEpoch { node, epoch }
    }
}
