//! Backups that this node keeps of the wills of other nodes' clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_meta::NodeId;

use crate::clients::wills::backup_nodes::BackupNodes;
use crate::clients::wills::content::Content;
use crate::frames::clients::{NodeEpoch, StoreWill, WillFrame, WillId};

/// Wills of other nodes. Each of these nodes limits the number and size of its clients' wills.
#[derive(Default)]
pub(super) struct Backups(BTreeMap<WillId, Backup>);

pub(super) struct Backup {
    pub client_id: Arc<str>,
    pub will: Content,
    /// Encoded identity of the client.
    pub identity: Option<Arc<str>>,
    /// Nodes that get a backup after this one.
    pub successors: Vec<NodeEpoch>,
    /// Whether only the client's node is ahead of this one, so that no other node can have adopted the will before.
    pub is_first: bool,
    /// Nodes that are up and would publish the will before this one: the sender and earlier backup nodes.
    predecessors: Vec<NodeId>,
}

impl Backups {
    /// Stores a will and returns the confirmation. Ignores the request if the sender and this node disagree on which
    /// members are up. The sender repeats the request, and the node that is behind in the metadata log will have caught
    /// up by then.
    pub fn store(
        &mut self,
        request: StoreWill<Content>,
        sender: NodeEpoch,
        identity: Option<Arc<str>>,
        successors: Vec<NodeEpoch>,
        nodes: &BackupNodes,
    ) -> Option<WillFrame> {
        let (id, epoch) = (request.id, nodes.me()?.epoch);
        let is_first = sender == id.owner && request.earlier_backups.is_empty();
        let predecessors = [sender].into_iter().chain(request.earlier_backups);
        let is_adopted_early = sender != id.owner && nodes.is_up(id.owner);
        if request.receiver_epoch != epoch
            || is_adopted_early
            || !predecessors.clone().all(|it| nodes.is_up(it))
        {
            return None;
        }
        let backup = Backup {
            client_id: request.client_id.into(),
            will: request.will,
            identity,
            successors,
            is_first,
            predecessors: predecessors.map(|it| it.node).collect(),
        };
        self.0.insert(id, backup);
        Some(WillFrame::Stored { id, epoch })
    }

    /// Deletes the backup of a will and returns the confirmation. If `from` is not the client's node, it has taken over
    /// the will because that node failed. Its request is then ignored until this node also sees the client's node as
    /// down, because until then a delayed frame of that node could store the will again.
    pub fn remove(&mut self, from: NodeId, id: WillId, nodes: &BackupNodes) -> Option<WillFrame> {
        if from != id.owner.node && nodes.is_up(id.owner) {
            return None;
        }
        self.0.remove(&id);
        Some(WillFrame::Forgotten { id })
    }

    /// Records that a node is down. Removes and returns the wills that this node must now publish, because the client's
    /// node and all backup nodes ahead of this one are down.
    pub fn node_down(&mut self, node: NodeId) -> Vec<(WillId, Backup)> {
        let orphaned = self.0.extract_if(.., |_, backup| {
            backup.predecessors.retain(|other| *other != node);
            backup.predecessors.is_empty()
        });
        orphaned.collect()
    }
}
