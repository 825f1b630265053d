//! Members of the cluster, and nodes that were removed.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::{Epoch, NodeId, StoreId};
use crate::refusal::Refusal;

/// Information that a node provides when it joins and each time that it comes up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// Unique ID of the node.
    pub id: NodeId,
    /// Name of the node for display, not necessarily unique.
    pub name: String,
    /// Addresses at which other nodes can connect to the node, as `host:port`. Host names are resolved again at each
    /// attempt.
    pub addresses: Vec<String>,
    /// Availability zone of the node, or empty.
    pub zone: String,
    /// Cluster versions that the node supports.
    pub versions: Versions,
}

/// Range of cluster versions that a node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// Oldest supported cluster version.
    pub oldest: u16,
    /// Newest supported cluster version.
    pub newest: u16,
}

impl Versions {
    /// Cluster versions in which a node of this build can be up: those of the previous release and of this one. Entries
    /// of older versions are still applied, see [`Proposal::ForceVersion`](crate::Proposal::ForceVersion).
    pub const SUPPORTED: Versions = Versions {
        oldest: 6,
        newest: 7,
    };

    /// Returns whether the cluster version `version` is supported.
    pub fn contains(self, version: u16) -> bool {
        (self.oldest..=self.newest).contains(&version)
    }
}

/// Member of the cluster as recorded in the metadata log.
///
/// ```text
///            Up              Ready
///  Down ───────────▶ Starting ─────▶ Ready
///    ▲                  │              │
///    └──────────────────┴──────────────┘  Down, or the Up of its next epoch
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Name, addresses and versions that the node reported when it joined or last came up.
    pub node: NodeInfo,
    /// The member's session store: created for it, or taken over from the member that it replaced. During a failover,
    /// another node owns the store. A failover instance has the store that it serves.
    pub store: StoreId,
    /// Role in Raft according to the metadata log. Nodes ignore it, because the leader chooses the voters.
    pub role: RaftRole,
    /// Latest epoch of the member: the period in which it is or was continuously up.
    pub epoch: Epoch,
    /// Random number of the process that started the member's latest epoch.
    pub process: u64,
    /// Whether the member is up and accepts clients.
    pub status: MemberStatus,
    /// Sequence number of the last batch of commands that the member proposed in its latest epoch.
    pub sequence: u64,
    /// SHA-256 digests, by name, of files that should be the same on all nodes.
    pub digests: BTreeMap<String, [u8; 32]>,
}

/// Role of a member in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    /// Receives the log but does not vote.
    Learner,
    /// Participates in the votes of Raft.
    Voter,
}

/// Status of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberStatus {
    /// Not up: the member has stopped, its lease has expired, or it was never up.
    Down,
    /// Up, but not accepting clients yet. The log must first have the member's persistent sessions and their topic
    /// filters.
    Starting,
    /// Up and accepting clients.
    Ready,
}

/// All members of the cluster, and the IDs of removed nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Members {
    pub by_id: BTreeMap<NodeId, Member>,
    pub removed: BTreeSet<NodeId>,
    /// Members that are removed once other nodes have their data.
    pub leaving: BTreeSet<NodeId>,
    /// For each failover instance, the node that runs it as a child process.
    pub failover_parents: BTreeMap<NodeId, NodeId>,
    /// Duration of the leases of each member that has announced one, in milliseconds.
    pub leases_ms: BTreeMap<NodeId, u64>,
    /// Members whose copy of their own session store is outdated after a failover. Recorded from cluster version 6.
    pub with_outdated_copy: BTreeSet<NodeId>,
}

impl Members {
    pub fn contains(&self, node: NodeId) -> bool {
        self.by_id.contains_key(&node)
    }

    /// Returns a member, or the reason why this ID is not a member.
    pub fn get(&self, node: NodeId) -> Result<&Member, Refusal> {
        self.by_id
            .get(&node)
            .ok_or_else(|| self.non_member_refusal(node))
    }

    /// Returns a member for changes, or the reason why this ID is not a member.
    pub fn get_mut(&mut self, node: NodeId) -> Result<&mut Member, Refusal> {
        let absence = self.non_member_refusal(node);
        self.by_id.get_mut(&node).ok_or(absence)
    }

    fn non_member_refusal(&self, node: NodeId) -> Refusal {
        if self.removed.contains(&node) {
            Refusal::Removed
        } else {
            Refusal::NotAMember
        }
    }

    /// Returns the member if it is up and `epoch` is its current epoch.
    pub fn in_epoch(&mut self, node: NodeId, epoch: Epoch) -> Result<&mut Member, Refusal> {
        let member = self.get_mut(node)?;
        if member.epoch == epoch && member.status != MemberStatus::Down {
            Ok(member)
        } else {
            Err(Refusal::EpochEnded {
                newest: member.epoch,
            })
        }
    }

    /// Adds a node, which is down until its first epoch.
    pub fn add(&mut self, node: NodeInfo, store: StoreId, role: RaftRole) {
        let member = Member {
            store,
            role,
            epoch: Epoch::default(),
            process: 0,
            status: MemberStatus::Down,
            sequence: 0,
            digests: BTreeMap::new(),
            node,
        };
        self.by_id.insert(member.node.id, member);
    }

    pub fn set_leaving(&mut self, node: NodeId, is_leaving: bool) -> Result<(), Refusal> {
        self.get(node)?;
        if is_leaving {
            self.leaving.insert(node);
        } else {
            self.leaving.remove(&node);
        }
        Ok(())
    }

    /// Removes a node. Its ID cannot be used again.
    pub fn remove(&mut self, node: NodeId) {
        self.by_id.remove(&node);
        self.removed.insert(node);
        self.leaving.remove(&node);
        self.failover_parents.remove(&node);
        self.leases_ms.remove(&node);
        self.with_outdated_copy.remove(&node);
    }

    /// Returns the failover instances that a node has started.
    pub fn failover_instances(&self, parent: NodeId) -> Vec<NodeId> {
        let instances = self.failover_parents.iter();
        let instances = instances.filter(|(_, started_by)| **started_by == parent);
        instances.map(|(instance, _)| *instance).collect()
    }

    /// Returns the member that a session store was created for, or the node that replaced this member.
    pub fn preferred_owner(&self, store: StoreId) -> Option<&Member> {
        let mut members = self.by_id.values();
        members.find(|it| it.store == store && !self.failover_parents.contains_key(&it.node.id))
    }
}
