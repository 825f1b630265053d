//! Detection of partial partitions: two nodes are up and connected to the leader, but not to each
//! other. Some of their clients could wait forever for confirmations between the two nodes. The
//! node with fewer links closes its clients, or the one with the higher ID if both have the same
//! number.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use dunlin_meta::{Command, NodeId};

use crate::metadata::proposals::Proposals;

/// Minimum time without a link to another live node before a node closes its clients, in addition to twice the longest
/// lease. Must be long enough for a leader to mark unresponsive nodes as down, even after a change of leader.
const BASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time added to [`BASE_TIMEOUT`] for each working link of a node. When two live nodes can't reach each other, one must
/// disconnect its clients, and this makes the node with fewer working links time out first.
const EXTRA_TIMEOUT_PER_LINK: Duration = Duration::from_secs(5);
/// Time added to the timeout of the node with the lower ID, when two live nodes can't reach each other. It breaks the
/// tie if their timeouts are otherwise equal, so that only one of them disconnects its clients.
const EXTRA_TIMEOUT_FOR_LOWER_ID: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Reachability {
    connected: BTreeSet<NodeId>,
    /// Nodes that are up but have no link to this node, and the time since when.
    disconnected_since: BTreeMap<NodeId, Instant>,
}

impl Reachability {
    pub fn connected(&mut self, node: NodeId) {
        self.connected.insert(node);
    }

    pub fn disconnected(&mut self, node: NodeId) {
        self.connected.remove(&node);
    }

    /// Restarts all timeouts after a change of leader, because the new leader needs time to detect
    /// unresponsive nodes.
    pub fn reset(&mut self) {
        self.disconnected_since.clear();
    }

    /// Proposes to mark this node as down if it has had no link to another live node for too long,
    /// which closes its clients. `leader` is the current Raft leader, which never closes its
    /// clients, `others` are the other nodes that are up, and `lease` is the longest lease in the cluster.
    pub fn check(
        &mut self,
        leader: NodeId,
        others: Vec<NodeId>,
        lease: Duration,
        proposals: &mut Proposals,
        now: Instant,
    ) {
        let me = proposals.node_id();
        let unreachable = self.find_unreachable(me, others, lease, now);
        let unreachable = unreachable.filter(|_| leader != me);
        if let Some(node) = unreachable
            && proposals.is_up
            && !proposals.is_partitioned
        {
            tracing::warn!(
                %node,
                "no link to a node that the cluster considers up, disconnecting all clients until the link works, because their messages cannot reach subscribers on that node: check the network between this node and the one in the `node` field"
            );
            let (node, epoch) = (me, proposals.epoch);
            proposals.push(Command::Down { node, epoch }, None);
        }
        proposals.is_partitioned = if proposals.is_partitioned {
            unreachable.is_some() || proposals.is_up
        } else {
            unreachable.is_some() && proposals.is_up
        };
    }

    /// Returns a node that is up and has been without a link to `me` for too long. In this case,
    /// `me` must close its clients.
    fn find_unreachable(
        &mut self,
        me: NodeId,
        others: Vec<NodeId>,
        lease: Duration,
        now: Instant,
    ) -> Option<NodeId> {
        // Among three nodes, both have only the link to the leader, so links can't decide. In larger clusters, all versions
        // must count them alike, or nodes with more links could time out first during an update.
        let time_per_link = if others.len() > 2 {
            EXTRA_TIMEOUT_PER_LINK
        } else {
            Duration::ZERO
        };
        let is_connected = |node: &NodeId| self.connected.contains(node);
        let (connected_nodes, disconnected_since): (Vec<_>, Vec<_>) =
            others.into_iter().partition(is_connected);
        let since = |node| {
            (
                node,
                self.disconnected_since.get(&node).copied().unwrap_or(now),
            )
        };
        self.disconnected_since = disconnected_since.into_iter().map(since).collect();
        let limit = 2 * lease + BASE_TIMEOUT + time_per_link * connected_nodes.len() as u32;
        let mut disconnected_since = self.disconnected_since.iter();
        let unreachable = disconnected_since.find(|(node, since)| {
            let longer = if **node > me {
                EXTRA_TIMEOUT_FOR_LOWER_ID
            } else {
                Duration::ZERO
            };
            now - **since > limit + longer
        });
        unreachable.map(|(node, _)| *node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(10);

    fn node(number: u64) -> NodeId {
        NodeId(number.try_into().expect("not 0"))
    }

    /// Returns the seconds after which a node with these links closes its clients.
    fn leaves(me: u64, connected_nodes: &[u64], others: &[u64]) -> Option<u64> {
        let (begin, mut reach) = (Instant::now(), Reachability::default());
        connected_nodes
            .iter()
            .for_each(|other| reach.connected(node(*other)));
        (0..60).find(|seconds| {
            let others = others.iter().copied().map(node).collect();
            let now = begin + Duration::from_secs(*seconds);
            reach
                .find_unreachable(node(me), others, LEASE, now)
                .is_some()
        })
    }

    #[test]
    fn one_of_two_partitioned_nodes_closes_its_clients() {
        assert_eq!(leaves(1, &[2, 3], &[2, 3]), None);
        assert_eq!(leaves(3, &[2], &[1, 2]), Some(26));
        assert_eq!(leaves(1, &[2], &[2, 3]), Some(28));
        // Node 1 is new and only connected to the leader, so it is the first to close its clients.
        assert_eq!(leaves(1, &[2], &[2, 3, 4]), Some(33));
        assert_eq!(leaves(4, &[2, 3], &[1, 2, 3]), Some(36));
    }

    #[test]
    fn timeouts_restart_after_a_node_was_down_or_the_leader_changed() {
        let (begin, mut reach) = (Instant::now(), Reachability::default());
        let mut at = |seconds, others: &[u64], is_new: bool| {
            if is_new {
                reach.reset();
            }
            let others = others.iter().copied().map(node).collect();
            reach.find_unreachable(node(9), others, LEASE, begin + Duration::from_secs(seconds))
        };
        assert_eq!(at(0, &[1], false), None);
        assert_eq!(at(20, &[], false), None);
        assert_eq!(at(40, &[1], false), None);
        assert_eq!(at(60, &[1], true), None);
        assert_eq!(at(80, &[1], false), None);
        assert_eq!(at(90, &[1], false), Some(node(1)));
    }
}
