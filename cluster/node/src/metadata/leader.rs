//! Tasks of the Raft leader: failure detection, removal of nodes, and the cluster version.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use dunlin_meta::{ClusterState, Command, NodeId, Proposal};

use crate::metadata::consensus::Consensus;
use crate::metadata::expiry::{ExpiredLease, LeaseExpiry, down_timeout};
use crate::metadata::proposals::Proposals;
use crate::metadata::revocations::{Revocations, members_to_revoke};
use crate::metadata::slow_disks::SlowDisks;
use crate::metadata::voters::choose_voters;

/// Time between two calls of [`LeaderTasks::tick`] above which the process or its disk has stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for which a node that is being removed from the cluster cannot become a voter again.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Time without contact after which a voter is replaced, if another node can take its place.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(300);

/// Time without contact after which a change of voters no longer relies on a node. Covers three heartbeats.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct LeaderTasks {
    pub expiry: LeaseExpiry,
    pub revocations: Revocations,
    /// Log index of the last removal that this node has appended in its term.
    removal_index: u64,
    /// Time since which this node has been the leader without a stall.
    leader_since: Option<Instant>,
    /// Time of the last call of `tick`.
    last_tick: Option<Instant>,
    /// Nodes that are being removed from the cluster, and the time since when.
    leaving: HashMap<NodeId, Instant>,
    /// Proposals to remove nodes, which wait until these nodes have neither votes nor leases.
    deferred: Vec<Vec<u8>>,
}

impl LeaderTasks {
    pub fn record_contact(&mut self, node: NodeId, now: Instant) {
        self.expiry.last_contact.insert(node, now);
    }

    /// Starts a new term if this node has just been elected. Must be called before the voters change.
    pub fn note_election(&mut self, consensus: &Consensus) {
        if consensus.is_leader() && consensus.term() != self.expiry.term() {
            self.leader_since = None;
            self.revocations.clear();
            self.removal_index = 0;
            let voters = consensus.stable_voters().unwrap_or_default();
            self.expiry.elected(consensus.term(), voters);
        }
    }

    /// Appends a proposal to the log. The removal of a node is deferred until two steps are complete:
    ///
    /// 1. If the node is a voter and there are other voters, it becomes a learner. This comes first, because Raft may
    ///    need the node's vote to commit that change.
    /// 2. The leases of the node and of its failover instances end, so that they serve no clients.
    pub fn propose(
        &mut self,
        mut proposal: Vec<u8>,
        consensus: &mut Consensus,
        state: &ClusterState,
        me: NodeId,
        now: Instant,
    ) {
        // Every node must be able to decode each log entry, so proposals that this node cannot
        // decode are dropped.
        let Ok(mut decoded) = Proposal::decode(&proposal) else {
            return;
        };
        let mut completes_removal = false;
        if let Proposal::Batch { commands, .. } = &mut decoded {
            for command in commands {
                if let Command::CompleteRemoval { node, has_stopped } = command {
                    *has_stopped = self.stop_leaving_node(*node, consensus, state, me, now);
                    completes_removal = true;
                }
            }
        }
        if completes_removal {
            proposal = decoded.encode();
        }
        let is_removal =
            |command: &Command| matches!(command, Command::Remove { .. } | Command::Replace { .. });
        if !decoded.commands().iter().any(is_removal) {
            consensus.propose(proposal);
            if completes_removal {
                self.removal_index = consensus.last_index();
            }
            return;
        }
        self.note_election(consensus);
        let voters: Vec<_> = nodes_removed_by(&decoded)
            .filter(|it| consensus.is_voter(*it))
            .collect();
        let successor = self.successor(consensus, &voters);
        match successor.filter(|_| !voters.is_empty()) {
            None => {
                let members: Vec<_> = decoded
                    .commands()
                    .iter()
                    .flat_map(|command| members_to_revoke(command, state))
                    // The leader needs no revocation, because it is the first to apply its own removal.
                    .filter(|node| *node != me)
                    .collect();
                // A new leader first applies an entry of its own term, because until then it may not know that a member
                // has come up.
                if consensus.has_applied_current_term()
                    && self.revocations.revoke(&members, state, now)
                {
                    consensus.propose(proposal);
                    self.removal_index = consensus.last_index();
                } else {
                    self.defer(proposal, members, now);
                }
            }
            // This leader itself is to be removed, so another voter must lead first. The proposing
            // node repeats its proposal for the new leader.
            Some(successor) if voters.contains(&me) => consensus.transfer_leadership(successor),
            Some(_) => self.defer(proposal, voters, now),
        }
    }

    /// Takes the next step to end the vote and the leases of a leaving node. Returns whether they have ended.
    fn stop_leaving_node(
        &mut self,
        node: NodeId,
        consensus: &mut Consensus,
        state: &ClusterState,
        me: NodeId,
        now: Instant,
    ) -> bool {
        self.note_election(consensus);
        if !consensus.has_applied_current_term() || !state.may_complete_removal(node) {
            return false;
        }
        if node == me {
            if let Some(successor) = self.successor(consensus, &[me]) {
                consensus.transfer_leadership(successor);
            }
            return false;
        }
        self.leaving.insert(node, now);
        let members = members_to_revoke(&Command::Remove { node }, state);
        !consensus.is_voter(node) && self.revocations.revoke(&members, state, now)
    }

    /// Retries the deferred proposals to remove cluster members. Appends each to the metadata log if the member no
    /// longer has a vote or a lease, and otherwise defers it again.
    pub fn propose_deferred(
        &mut self,
        consensus: &mut Consensus,
        state: &ClusterState,
        me: NodeId,
        now: Instant,
    ) {
        for proposal in std::mem::take(&mut self.deferred) {
            self.propose(proposal, consensus, state, me, now);
        }
    }

    fn defer(&mut self, proposal: Vec<u8>, leaving: Vec<NodeId>, now: Instant) {
        self.leaving
            .extend(leaving.into_iter().map(|node| (node, now)));
        if !self.deferred.contains(&proposal) {
            self.deferred.push(proposal);
        }
    }

    /// Returns the voter that can take over from the `leaving` nodes: the one with the most recent
    /// contact.
    pub fn successor(&self, consensus: &Consensus, leaving: &[NodeId]) -> Option<NodeId> {
        let voters = consensus.voters_and_learners().0.into_iter();
        let others = voters.filter(|node| !leaving.contains(node));
        others.max_by_key(|node| self.expiry.last_contact.get(node))
    }

    pub fn tick(
        &mut self,
        consensus: &mut Consensus,
        state: &ClusterState,
        proposals: &mut Proposals,
        slow_disks: &SlowDisks,
        now: Instant,
    ) {
        let before = self.last_tick.replace(now);
        if before.is_some_and(|before| now - before > STALL_TIMEOUT) {
            // During a stall, this node has received no messages and may have lost leadership.
            self.leader_since = None;
        }
        // Until the cluster is created, the metadata log contains no members, and the leader has
        // nothing to do.
        if !consensus.is_leader() || state.cluster().is_none() {
            self.leader_since = None;
            self.leaving.clear();
            self.deferred.clear();
            return;
        }
        self.note_election(consensus);
        let leader_since = *self.leader_since.get_or_insert(now);
        let me = proposals.node_id();
        for expired in self.expiry.take_expired(state, me, leader_since, now) {
            mark_down(expired, consensus, slow_disks);
        }
        self.leaving
            .retain(|_, since| now.saturating_duration_since(*since) < REMOVAL_TIMEOUT);
        let is_lost = |node| {
            let last_contact = self
                .expiry
                .last_contact
                .get(&node)
                .copied()
                .unwrap_or(leader_since)
                .max(leader_since);
            now.saturating_duration_since(last_contact) > REPLACEMENT_TIMEOUT
        };
        let is_leaving = |node| self.leaving.contains_key(&node);
        let is_responsive = |node: NodeId| {
            let is_recent = |at: &Instant| now.saturating_duration_since(*at) < RESPONSE_TIMEOUT;
            node == me || self.expiry.last_contact.get(&node).is_some_and(is_recent)
        };
        choose_voters(consensus, state, me, is_leaving, is_lost, is_responsive);
        raise_version(state, proposals);
        self.propose_deferred(consensus, state, me, now);
        let is_completing = self
            .leaving
            .keys()
            .any(|node| state.may_complete_removal(*node));
        // Members whose removal was refused or cancelled may serve again.
        if !is_completing
            && self.deferred.is_empty()
            && consensus.applied_index() >= self.removal_index
        {
            self.revocations.clear();
        }
    }
}

/// Proposes to mark a node as down whose lease has expired. The caller repeats this until the node is down.
fn mark_down(
    ExpiredLease { node, epoch, lease }: ExpiredLease,
    consensus: &mut Consensus,
    slow_disks: &SlowDisks,
) {
    let lease_ms = lease.as_millis() as u64;
    let expire = Proposal::Expire {
        node,
        epoch,
        lease_ms,
    };
    consensus.propose(expire.encode());
    if slow_disks.is_excluded(node) {
        tracing::warn!(%node, "the disk of a node is too slow, marking the node as down");
    } else {
        let timeout = down_timeout(lease);
        tracing::warn!(%node, "no contact with another node for {timeout:?}, marking it as down");
    }
}

/// Returns the nodes that a proposal removes from the cluster with [`Command::Remove`].
fn nodes_removed_by(proposal: &Proposal) -> impl Iterator<Item = NodeId> {
    proposal
        .commands()
        .iter()
        .filter_map(|command| match command {
            Command::Remove { node } => Some(*node),
            _ => None,
        })
}

/// Raises the version of the metadata log that the cluster uses, once all members support a higher one.
fn raise_version(state: &ClusterState, proposals: &mut Proposals) {
    let members = state.members();
    let newest = members.map(|member| member.node.versions.newest);
    if let Some(version) = newest.min()
        && version > state.version()
        && proposals.can_propose()
    {
        proposals.push(Command::Version { version }, None);
    }
}

#[cfg(test)]
mod tests {
    use dunlin_meta::Versions;

    use super::*;
    use crate::control::local_member::tests::{three_nodes, write};
    use crate::testing::id;

    #[test]
    fn the_version_is_raised_once_all_members_support_it() {
        let member = &mut three_nodes();
        for number in 1..=3 {
            raise_version(member.state_machine.state(), &mut member.proposals);
            assert!(
                member.proposals.can_propose(),
                "node {number} and later ones do not support the new version"
            );
            let known = member.state_machine.state().member(id(number));
            let known = known.expect("a member");
            let (mut node, previous_epoch) = (known.node.clone(), known.epoch);
            node.versions = Versions {
                newest: Versions::SUPPORTED.newest + 1,
                ..Versions::SUPPORTED
            };
            let process = 0;
            let up = Proposal::Up {
                node,
                previous_epoch,
                process,
            };
            write(member, &up);
            let version = member.state_machine.state().version();
            member.proposals.prepare_batch(version);
        }
        raise_version(member.state_machine.state(), &mut member.proposals);
        let version = member.state_machine.state().version();
        member.proposals.prepare_batch(version);
        let proposal = member.proposals.next_to_send(Instant::now());
        let proposal = Proposal::decode(&proposal.expect("a batch"));
        write(member, &proposal.expect("this version encoded it"));
        assert_eq!(
            member.state_machine.state().version(),
            Versions::SUPPORTED.newest + 1
        );
    }
}
