//! State of the cluster as seen by one node.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::{ClusterState, Epoch, MemberStatus, NodeId, StoreId};
use dunlin_replication::FullDiskSpaceShare;

use crate::frames::control::{NodeCondition, NodeMemory};
use crate::messages::retained::AwaitedReplica;
use crate::metadata::deleted_stores::DeletedStore;
use crate::metadata::failover_record::FailoverRecord;

/// State of the cluster as seen by one node. Drop it before a long wait: while it exists, each new session or route may
/// copy a page of its table.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// ID of this node.
    pub me: NodeId,
    pub state: Arc<ClusterState>,
    pub leader: Option<NodeId>,
    /// Whether this node is the leader, or has received a Raft message from it in the last seconds.
    pub hears_leader: bool,
    /// Last known condition of this node and of other members. For nodes without a link, only the machine and the host
    /// name are known.
    pub conditions: BTreeMap<NodeId, NodeCondition>,
    /// Last reported memory use of this node, and of other members with a link.
    pub memory: BTreeMap<NodeId, NodeMemory>,
    /// Members whose disk is stalled.
    pub stalled: BTreeSet<NodeId>,
    /// Last reported damage of this node, and of other members with a link. The text is empty for nodes without damage.
    pub damage: BTreeMap<NodeId, String>,
    pub term: u64,
    /// Voters in the current Raft configuration.
    pub voters: Vec<NodeId>,
    /// Index of the last log entry that each other node has applied.
    pub applied: HashMap<NodeId, u64>,
    /// Difference between the clock of each other node and this node's clock, in milliseconds.
    /// Positive if the other clock is ahead.
    pub clock_offsets_ms: HashMap<NodeId, i64>,
    /// Nodes that know other subscriptions than this node after the same log entry.
    pub diverged: BTreeSet<NodeId>,
    /// Stores that were recently deleted with their sessions.
    pub deleted_stores: Vec<DeletedStore>,
    /// Time since members have marked themselves as down, by the epoch that this has ended. Lacks the stops before the
    /// start of this process.
    pub stopped_for: BTreeMap<Epoch, Duration>,
    /// Number of batches of commands that this node has proposed since it started.
    pub proposal_count: u64,
    /// Whether this process has applied all log entries that were committed when it started.
    pub is_current: bool,
    /// Set while this node may have lost a part of its metadata log. Names the nodes that must still report their logs
    /// before this node votes.
    pub awaited_for_recovery: Option<Vec<String>>,
    /// Whether the metadata log has marked this node's process as up.
    pub is_up: bool,
    /// Whether this node has closed its clients because it has no link to a node that is up.
    pub is_partitioned: bool,
    /// Set if another node has taken over this node's session store, even if the store has returned unnoticed. This
    /// process cannot come up then.
    pub failover: Option<FailoverRecord>,
    /// Whether this node has an up-to-date copy of its own sessions after a failover. Once the session store has
    /// returned to this node, says whether the copy was up to date at that moment. Also `true` if there was no
    /// failover.
    pub has_full_replica: bool,
    /// Whether another store has all retained messages of this one. Only valid if the store's node was removed.
    pub has_handed_over_retained: bool,
    /// Replicas whose retained messages must be passed to
    /// [`Node::merge_retained_of_replica`](crate::Node::merge_retained_of_replica).
    pub awaited_replicas: Vec<AwaitedReplica>,
}

impl ClusterView {
    /// Returns whether a node is too slow to keep replicas: its disk is stalled, and fewer than half of all nodes have
    /// a stalled disk.
    pub fn is_too_slow(&self, node: NodeId) -> bool {
        let stalled = self
            .state
            .nodes()
            .filter(|member| self.stalled.contains(&member.node.id));
        self.stalled.contains(&node) && 2 * stalled.count() < self.state.nodes().count()
    }

    /// Returns whether a node has reported less free disk space than `limits.disk_reserve`.
    pub fn is_disk_full(&self, node: NodeId) -> bool {
        self.conditions
            .get(&node)
            .is_some_and(|condition| condition.is_disk_full)
    }

    /// Returns whether too few nodes have disk space to keep `min_copies` of the store that `owner` serves.
    pub fn lacks_room_for_copies(&self, owner: NodeId, min_copies: usize) -> bool {
        let machine = self.state.machine_of(owner);
        let ready = self
            .state
            .nodes()
            .filter(|member| member.status == MemberStatus::Ready);
        let has_room = |node: &NodeId| {
            *node != machine && !self.is_disk_full(*node) && !self.is_too_slow(*node)
        };
        let followers = ready.map(|member| member.node.id).filter(has_room).count();
        followers + 1 < min_copies
    }

    /// Returns the part of `limits.disk_reserve` that the replica of a store may use when this node has no other free
    /// space. Replicas only use the reserve if too few nodes have room for `min_copies` of the store.
    pub(crate) fn disk_reserve_usable_by_replica(
        &self,
        store: StoreId,
        min_copies: Option<usize>,
    ) -> FullDiskSpaceShare {
        let min_copies = min_copies.unwrap_or(self.state.default_min_copies());
        let store = self.state.store(store);
        match store.filter(|store| self.lacks_room_for_copies(store.owner, min_copies)) {
            Some(store) if store.followers.contains(&self.me) => FullDiskSpaceShare::Half,
            Some(_) => FullDiskSpaceShare::Eighth,
            None => FullDiskSpaceShare::Nothing,
        }
    }

    /// Returns whether two nodes run on the same machine, or `None` if one has not reported its
    /// machine.
    pub fn share_machine(&self, one: NodeId, other: NodeId) -> Option<bool> {
        let machine = |node| {
            let machine = &self.conditions.get(&node)?.machine;
            (!machine.is_empty()).then_some(machine)
        };
        Some(machine(one)? == machine(other)?)
    }
}
