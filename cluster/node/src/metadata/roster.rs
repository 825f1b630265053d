//! List of the cluster's members outside the metadata log, with which a node finds them after the loss of its log.

use std::sync::Arc;

use dunlin_log::{Disk, ProtectedFile};
use dunlin_meta::wire::Reader;
use dunlin_meta::{ClusterState, NodeId, NodeInfo, wire_struct};

use crate::frames::encode;

pub(crate) const ROSTER_FILE: &str = "roster";

/// Cluster and ID of a node, with the members of that cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Roster {
    pub cluster: u128,
    pub me: NodeId,
    /// Index of a log entry that the node has applied.
    pub index: u64,
    /// Members of the cluster after the log entry at `index`, without failover instances.
    pub members: Vec<NodeInfo>,
}

wire_struct! {
    Roster { cluster me index members }
}

/// Keeps the [`Roster`] on a disk up to date.
pub(crate) struct RosterFile {
    file: ProtectedFile,
    roster: Option<Roster>,
    /// Index of the last applied log entry at the time when `roster` was last compared with the cluster state.
    compared_at: u64,
}

impl RosterFile {
    pub fn open(disk: Arc<dyn Disk>) -> Self {
        let file = ProtectedFile::on(disk, ROSTER_FILE);
        let bytes = file.read_bytes().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the file that lists the cluster's nodes, recreating it from the metadata log once this node has caught up; no action is needed");
            None
        });
        RosterFile {
            roster: bytes.and_then(|bytes| Reader(&bytes).read().ok()),
            file,
            compared_at: 0,
        }
    }

    /// Returns the saved list of members, or `None` if the node has never caught up with its cluster.
    pub fn get(&self) -> Option<&Roster> {
        self.roster.as_ref()
    }

    /// Returns whether the node is known to be the only member of its cluster.
    pub fn is_alone(&self) -> bool {
        self.get()
            .is_some_and(|roster| roster.members.iter().all(|node| node.id == roster.me))
    }

    /// Saves the cluster's members if they have changed. `state` must be up to date with the leader's log.
    pub fn update(&mut self, me: NodeId, state: &ClusterState) {
        let index = state.last_applied();
        let Some(cluster) = state.cluster().filter(|_| index != self.compared_at) else {
            return;
        };
        self.compared_at = index;
        let members = || {
            let all = state.members().map(|member| &member.node);
            all.filter(|node| state.failover_parent(node.id).is_none())
        };
        let is_equal = |known: &Roster| known.index <= index && members().eq(&known.members);
        if self.get().is_some_and(is_equal) {
            return;
        }
        let roster = self.roster.insert(Roster {
            cluster: cluster.id,
            me,
            index,
            members: members().cloned().collect(),
        });
        if let Err(error) = self.file.write_bytes(&encode(&*roster)) {
            tracing::warn!(%error, "cannot save the file that lists the cluster's nodes, which this node needs to find them if its metadata log is lost; retrying at the next periodic check of the data directory (scrub)");
        }
    }

    /// Rewrites the files that differ from the roster in memory, and returns their names.
    pub fn repair(&self) -> std::io::Result<Vec<String>> {
        match self.get() {
            Some(roster) => self.file.restore(&encode(roster)),
            None => Ok(Vec::new()),
        }
    }
}
