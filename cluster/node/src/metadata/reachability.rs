//! Detection of partial partitions: two nodes are up and connected to the leader, but not to each other. Some of their
//! clients could wait forever for confirmations between the two nodes. The node with fewer links closes its clients, or
//! the one with the higher ID if both have the same number.
//!
//! ```text
//!  node ──NoLink, with its number of links──▶ leader ──NoLink──▶ other node
//! ```
//!
//! Only nodes that serve clients send reports. A node that gets one while it serves no clients goes down, whatever its
//! links. Without a report, longer timeouts select the node by its number of links.
//!
//! A node that is too overloaded to open a link in time is treated like one behind a broken network.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use dunlin_meta::{Command, NodeId};

use crate::frames::control::ControlFrame;
use crate::metadata::proposals::Proposals;

/// Interval between reports of a missing link.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a report is forgotten.
const REPORT_LIFETIME: Duration = Duration::from_secs(3);

/// Minimum time without a link to another live node before a node closes its clients, in addition to the longest lease.
/// Must be long enough for the nodes to connect again after a short interruption.
const BASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that a node without a report waits in addition for each of its links, so that the node with fewer links times
/// out first. Must not change, because nodes of all releases compete with their timeouts.
const EXTRA_TIMEOUT_PER_LINK: Duration = Duration::from_secs(5);
/// Time that the node with the lower ID waits in addition if it has no report. It breaks the tie if the timeouts are
/// otherwise equal, so that only one of the nodes disconnects its clients.
const EXTRA_TIMEOUT_FOR_LOWER_ID: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Reachability {
    connected: BTreeSet<NodeId>,
    /// Number of other nodes that are up and have a link to this node.
    links: u16,
    /// Nodes that are up but have no link to this node.
    missing: BTreeMap<NodeId, MissingLink>,
    /// Longest lease in the cluster.
    lease: Duration,
}

struct MissingLink {
    since: Instant,
    /// Time at which this node last reported the missing link to the other node.
    report_sent_at: Option<Instant>,
    received_report: Option<ReceivedReport>,
}

/// Report of the node at the other end of a missing link.
#[derive(Clone, Copy)]
struct ReceivedReport {
    at: Instant,
    /// Number of links of the other node.
    links: u16,
    /// Whether this node, and not the other one, must close its clients.
    must_close_clients: bool,
}

impl Reachability {
    pub fn connected(&mut self, node: NodeId) {
        self.connected.insert(node);
    }

    pub fn disconnected(&mut self, node: NodeId) {
        self.connected.remove(&node);
    }

    /// Returns whether a node that is up had no link to this node at the last update.
    pub fn has_missing_links(&self) -> bool {
        !self.missing.is_empty()
    }

    /// Restarts all timeouts after a change of leader, because the new leader needs time to detect
    /// unresponsive nodes.
    pub fn reset(&mut self) {
        self.missing.clear();
    }

    /// Records that `node` has no link to `me`, and has `links` links to other nodes that are up. `is_serving` says
    /// whether `me` serves clients.
    pub fn record_report(
        &mut self,
        me: NodeId,
        is_serving: bool,
        node: NodeId,
        links: u16,
        now: Instant,
    ) {
        // Compare now, not at the timeout: if a third node goes down in between, both nodes lose a link, and each would
        // have fewer links than the other one has reported.
        let has_priority = self.links > links || self.links == links && me < node;
        if let Some(missing) = self.missing.get_mut(&node) {
            missing.received_report = Some(ReceivedReport {
                at: now,
                links,
                must_close_clients: !is_serving || !has_priority,
            });
        }
    }

    /// Updates the missing links. `others` are the other nodes that are up, and `lease` is the longest lease in the
    /// cluster.
    pub fn update(&mut self, others: impl Iterator<Item = NodeId>, lease: Duration, now: Instant) {
        let (linked, missing): (Vec<_>, Vec<_>) =
            others.partition(|node| self.connected.contains(node));
        self.lease = lease;
        self.links = linked.len() as u16;
        self.missing.retain(|node, _| missing.contains(node));
        for node in missing {
            self.missing.entry(node).or_insert(MissingLink {
                since: now,
                report_sent_at: None,
                received_report: None,
            });
        }
    }

    /// Returns the reports that this node must send to the leader now.
    pub fn take_due_reports(&mut self, me: NodeId, now: Instant) -> Vec<ControlFrame> {
        let mut reports = Vec::new();
        for (node, missing) in &mut self.missing {
            // Usually, the other node has failed, and the leader marks it as down within the lease.
            let is_lasting = now - missing.since > self.lease;
            let is_due = missing
                .report_sent_at
                .is_none_or(|at| now - at >= REPORT_INTERVAL);
            if is_lasting && is_due {
                missing.report_sent_at = Some(now);
                reports.push(ControlFrame::NoLink {
                    origin: me,
                    target: *node,
                    links: self.links,
                });
            }
        }
        reports
    }

    /// Proposes to mark this node as down if it has had no link to another live node for too long, which closes its
    /// clients. `leader` is the current Raft leader, which never closes its clients.
    pub fn check(&self, leader: NodeId, proposals: &mut Proposals, now: Instant) {
        let me = proposals.node_id();
        let unreachable = self.find_unreachable(me, proposals.is_partitioned, now);
        let unreachable = unreachable.filter(|_| leader != me);
        if let Some(node) = unreachable
            && proposals.is_up
            && !proposals.is_partitioned
        {
            let report = self
                .missing
                .get(&node)
                .and_then(|missing| missing.recent_report(now));
            tracing::warn!(
                %node,
                links = self.links,
                links_of_other_node = report.map(|report| report.links),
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

    /// Returns a node that is up and has been without a link to `me` for too long. In this case, `me` must close its
    /// clients, or must stay down if it `has_closed` them already.
    fn find_unreachable(&self, me: NodeId, has_closed: bool, now: Instant) -> Option<NodeId> {
        let is_overdue = |node: NodeId, missing: &MissingLink| {
            let must_close_clients = missing
                .recent_report(now)
                .is_some_and(|report| report.must_close_clients);
            // The other node stops its reports as soon as this node is down, so `has_closed` must keep the short timeout.
            let timeout = if must_close_clients || has_closed {
                self.lease + BASE_TIMEOUT
            } else {
                self.timeout_without_report(me, node)
            };
            now - missing.since > timeout
        };
        let mut missing = self.missing.iter();
        let overdue = missing.find(|(node, missing)| is_overdue(**node, missing));
        overdue.map(|(node, _)| *node)
    }

    fn timeout_without_report(&self, me: NodeId, other: NodeId) -> Duration {
        // The other node may have failed. The second lease lets a leader mark it as down first, even after a stall.
        let timeout =
            2 * self.lease + BASE_TIMEOUT + EXTRA_TIMEOUT_PER_LINK * u32::from(self.links);
        if me < other {
            timeout + EXTRA_TIMEOUT_FOR_LOWER_ID
        } else {
            timeout
        }
    }
}

impl MissingLink {
    fn recent_report(&self, now: Instant) -> Option<ReceivedReport> {
        self.received_report
            .filter(|report| now - report.at < REPORT_LIFETIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    const LEASE: Duration = Duration::from_secs(10);

    /// Runs a cluster in which the pairs in `cuts` have no link. Returns the nodes that close their clients, each with
    /// the seconds after which it does.
    fn closing_nodes(size: u64, cuts: &[(u64, u64)], has_reports: bool) -> Vec<(u64, u64)> {
        let mut nodes = BTreeMap::new();
        for me in 1..=size {
            let mut reachability = Reachability::default();
            (1..=size)
                .filter(|other| !cuts.contains(&(me, *other)) && !cuts.contains(&(*other, me)))
                .for_each(|other| reachability.connected(id(other)));
            nodes.insert(me, reachability);
        }
        let begin = Instant::now();
        let mut closed = BTreeMap::new();
        for seconds in 0..120 {
            let now = begin + Duration::from_secs(seconds);
            let up = Vec::from_iter((1..=size).filter(|node| !closed.contains_key(node)));
            let mut reports = Vec::new();
            for (me, reachability) in &mut nodes {
                let others = up.iter().filter(|other| *other != me);
                reachability.update(others.copied().map(id), LEASE, now);
                let has_closed = closed.contains_key(me);
                let unreachable = reachability.find_unreachable(id(*me), has_closed, now);
                if has_closed {
                    assert!(unreachable.is_some(), "node {me} must stay down");
                } else if unreachable.is_some() {
                    closed.insert(*me, seconds);
                } else if has_reports {
                    reports.extend(reachability.take_due_reports(id(*me), now));
                }
            }
            for report in reports {
                let ControlFrame::NoLink {
                    origin,
                    target,
                    links,
                } = report
                else {
                    panic!("{report:?} is not a report");
                };
                let receiver = nodes.get_mut(&target.0.get()).expect("a member");
                receiver.record_report(target, true, origin, links, now);
            }
        }
        closed.into_iter().collect()
    }

    #[test]
    fn one_of_two_partitioned_nodes_closes_its_clients_in_clusters_of_any_size() {
        for size in 3..=9 {
            assert_eq!(closing_nodes(size, &[], true), []);
            assert_eq!(closing_nodes(size, &[(2, 3)], true), [(3, 16)]);
        }
    }

    #[test]
    fn the_nodes_with_fewer_links_close_their_clients() {
        assert_eq!(closing_nodes(9, &[(1, 8), (1, 9)], true), [(1, 16)]);
        // Two nodes only reach each other and the leader.
        let cuts = Vec::from_iter((4..=9).flat_map(|other| [(1, other), (2, other)]));
        assert_eq!(closing_nodes(9, &cuts, true), [(1, 16), (2, 16)]);
    }

    #[test]
    fn without_reports_the_same_node_closes_its_clients_later() {
        assert_eq!(closing_nodes(3, &[(2, 3)], false), [(3, 31)]);
        assert_eq!(closing_nodes(4, &[(2, 3)], false), [(3, 36)]);
        assert_eq!(closing_nodes(4, &[(1, 3), (1, 4)], false), [(1, 33)]);
    }

    /// Returns the state of node 1, which has had links to the nodes 3 and 4 since `begin`, but none to node 2.
    fn without_link_to_node_2(begin: Instant) -> Reachability {
        let mut reachability = Reachability::default();
        reachability.connected(id(3));
        reachability.connected(id(4));
        reachability.update([2, 3, 4].map(id).into_iter(), LEASE, begin);
        reachability
    }

    #[test]
    fn a_node_that_serves_no_clients_goes_down_despite_its_links() {
        let begin = Instant::now();
        let now = begin + Duration::from_secs(16);
        let mut reachability = without_link_to_node_2(begin);
        reachability.record_report(id(1), false, id(2), 1, now);
        assert_eq!(
            reachability.find_unreachable(id(1), false, now),
            Some(id(2))
        );
    }

    #[test]
    fn a_third_node_that_goes_down_does_not_change_the_decision() {
        let begin = Instant::now();
        let now = begin + Duration::from_secs(16);
        let mut reachability = without_link_to_node_2(begin);
        reachability.record_report(id(1), true, id(2), 2, now);
        reachability.update([2, 3].map(id).into_iter(), LEASE, now);
        assert_eq!(reachability.find_unreachable(id(1), false, now), None);
    }

    #[test]
    fn a_node_that_has_stopped_reporting_may_have_failed() {
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let mut reachability = Reachability::default();
        reachability.update([id(1)].into_iter(), LEASE, begin);
        assert_eq!(reachability.take_due_reports(id(9), at(10)), []);
        reachability.record_report(id(9), true, id(1), 1, at(12));
        assert_eq!(reachability.find_unreachable(id(9), false, at(16)), None);
        reachability.record_report(id(9), true, id(1), 1, at(17));
        let unreachable = reachability.find_unreachable(id(9), false, at(17));
        assert_eq!(unreachable, Some(id(1)));
    }

    #[test]
    fn timeouts_restart_after_a_node_was_down_or_the_leader_changed() {
        let begin = Instant::now();
        let mut reachability = Reachability::default();
        let mut at = |seconds, others: &[u64], has_new_leader: bool| {
            if has_new_leader {
                reachability.reset();
            }
            let now = begin + Duration::from_secs(seconds);
            reachability.update(others.iter().copied().map(id), LEASE, now);
            reachability.find_unreachable(id(9), false, now)
        };
        assert_eq!(at(0, &[1], false), None);
        assert_eq!(at(20, &[], false), None);
        assert_eq!(at(40, &[1], false), None);
        assert_eq!(at(60, &[1], true), None);
        assert_eq!(at(80, &[1], false), None);
        assert_eq!(at(90, &[1], false), Some(id(1)));
    }
}
