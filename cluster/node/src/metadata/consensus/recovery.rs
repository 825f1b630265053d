//! Restrictions for a node that may have forgotten entries or votes, until it has caught up.
//!
//! | The node | Once |
//! |---|---|
//! | Follows a leader | A majority without this node has confirmed the leader, or all voters have reported their logs |
//! | Votes or campaigns | All voters have reported their logs, and none is better than the candidate's |
//!
//! Decision 080 explains why this is safe.
//!
//! A log is in doubt if it is damaged, shortened or copied, or lacks an entry that a heartbeat names. The file
//! `outdated` records this until the node has applied a newly requested commit index.
//!
//! A node that follows a leader retracts its confirmations, and doesn't vote in that term. If the leader ignores the
//! retraction, the node causes an election after 3 seconds. Without a leader, it adopts the highest term of all voters.
//! A sole voter asks all members, and a learner with a better log leads until the voter has it. A sole member starts a
//! new log.
//!
//! An invalid write behind the end mark causes doubt for at most 5 seconds. It was only confirmed if the mark has also
//! missed an update, and a cluster must survive a power failure from which one machine doesn't return.

use std::collections::BTreeMap;

use dunlin_meta::NodeId;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{INVALID_ID, Raft};

use super::elections::ELECTION_TICKS;
use super::entries::Entries;
use super::message::nodes;
use super::progress;
use crate::frames::control::{ControlFrame, LogStatus};

/// Ticks between requests for the status of the other logs.
const STATUS_REQUEST_INTERVAL_TICKS: u64 = 5;
/// Ticks after which a recovery because of [`RecoveryReason::TornWrite`] ends even if other nodes have not responded.
const TORN_WRITE_TIMEOUT_TICKS: u64 = 50;

/// Reason why a log may lack something that its node has confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecoveryReason {
    /// The last write before a power failure is invalid. It was never confirmed, unless it was damaged afterwards.
    TornWrite,
    /// The log was damaged or shortened, or its files are a copy, such as a backup, that may lack the latest entries.
    Loss,
}

/// State of a node that recovers its Raft log, because the log may lack entries or votes that the node has confirmed.
pub(super) struct Recovery {
    pub reason: RecoveryReason,
    /// Random number that distinguishes the requests of this recovery from all others.
    id: u64,
    /// Members of the cluster without failover instances. They are kept here because the log may have lost them.
    members: Vec<NodeId>,
    /// Last report of each other node.
    logs: BTreeMap<NodeId, LogStatus>,
    /// Term and index of the last entry of the most up-to-date log (by Raft's rule) among this node and the voters.
    /// `None` until all voters have reported where their logs end.
    best_end: Option<(u64, u64)>,
    /// Whether this node's term is at least as high as the term of every leader that this node has helped to elect.
    knows_term: bool,
    ticks: u64,
    /// Value of `ticks` when a leader was last asked to confirm its leadership.
    asked_at: Option<u64>,
}

impl Recovery {
    pub fn new(reason: RecoveryReason, id: u64, members: Vec<NodeId>) -> Self {
        Recovery {
            reason,
            id,
            members,
            logs: BTreeMap::new(),
            best_end: None,
            knows_term: false,
            ticks: 0,
            asked_at: None,
        }
    }

    /// Evaluates the reports, and returns the frames to send. Call it before each tick of Raft.
    pub fn tick(&mut self, raft: &mut Raft<Entries>) -> Vec<(NodeId, ControlFrame)> {
        self.ticks += 1;
        let mut frames = Vec::new();
        // The first ticks give this node time to apply its own log, which names the voters, and give a leader time to
        // confirm its leadership.
        if self.ticks >= STATUS_REQUEST_INTERVAL_TICKS {
            let better_node = self.compare_logs(raft);
            if raft.leader_id == INVALID_ID
                && self.ticks.is_multiple_of(STATUS_REQUEST_INTERVAL_TICKS)
            {
                let mut asked = self.nodes_that_must_report(raft);
                asked.extend(without_own_node(&self.members, raft));
                asked.sort_unstable();
                asked.dedup();
                let request = |node| (node, ControlFrame::RequestLogStatus {});
                frames.extend(asked.into_iter().map(request));
                frames.extend(better_node.map(|node| (node, ControlFrame::Campaign {})));
            }
        }
        if !self.may_campaign(raft) && raft.election_elapsed >= ELECTION_TICKS {
            // This node may not campaign yet. Becoming a follower again forgets the unresponsive leader, and restarts
            // the election timeout before it expires.
            let term = raft.term;
            raft.become_follower(term, INVALID_ID);
        }
        frames
    }

    pub fn has_timed_out(&self) -> bool {
        self.reason == RecoveryReason::TornWrite && self.ticks >= TORN_WRITE_TIMEOUT_TICKS
    }

    pub fn record(&mut self, node: NodeId, status: LogStatus) {
        self.logs.insert(node, status);
    }

    /// Returns the nodes whose reports are missing.
    pub fn nodes_with_missing_reports(&self, raft: &Raft<Entries>) -> Vec<NodeId> {
        let mut awaited = self.nodes_that_must_report(raft);
        awaited.retain(|node| !self.logs.contains_key(node));
        awaited
    }

    pub fn may_campaign(&self, raft: &Raft<Entries>) -> bool {
        self.may_vote_for_log_ending_at((raft.raft_log.last_term(), raft.raft_log.last_index()))
    }

    /// Updates the recovery with what a Raft message shows about its sender, and returns whether Raft may handle the
    /// message.
    pub fn should_handle_message(
        &mut self,
        raft: &mut Raft<Entries>,
        from: NodeId,
        message: &Message,
    ) -> bool {
        match message.get_msg_type() {
            MessageType::MsgRequestPreVote => {
                // The request shows the end of the sender's log, even if its `LogStatus` hasn't arrived.
                self.logs.entry(from).or_insert(LogStatus {
                    term: message.term.saturating_sub(1),
                    last_term: message.log_term,
                    last_index: message.index,
                    voters: Vec::new(),
                });
                self.may_vote_for_log_ending_at((message.log_term, message.index))
            }
            MessageType::MsgRequestVote => {
                self.may_vote_for_log_ending_at((message.log_term, message.index))
            }
            MessageType::MsgTimeoutNow => self.may_campaign(raft),
            _ if self.knows_term || message.term < raft.term => true,
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot => {
                self.request_confirmation(raft, message.from);
                false
            }
            MessageType::MsgReadIndexResp => {
                let is_own = |entry: &Entry| entry.data.starts_with(&self.id.to_be_bytes());
                if message.entries.iter().any(is_own) {
                    self.adopt_term(raft, message.term, from);
                }
                false
            }
            _ => false,
        }
    }

    fn may_vote_for_log_ending_at(&self, end: (u64, u64)) -> bool {
        self.best_end.is_some_and(|best| end >= best)
    }

    /// Asks a leader to prove to this node that a majority still follows it, with a Raft read index request. This node
    /// ignores the resulting heartbeats, because it may have forgotten a newer term and must not count for that
    /// majority.
    fn request_confirmation(&mut self, raft: &mut Raft<Entries>, leader: u64) {
        if self.asked_at.replace(self.ticks) == Some(self.ticks) {
            return;
        }
        let context = [self.id.to_be_bytes(), self.ticks.to_be_bytes()].concat();
        let mut request = Message {
            to: leader,
            ..Message::default()
        };
        request.set_msg_type(MessageType::MsgReadIndex);
        request.mut_entries().push(Entry {
            data: context.into(),
            ..Entry::default()
        });
        raft.msgs.push(request);
    }

    /// Makes this node a follower in `term`, unless its own term is higher, and withdraws its acknowledgements of
    /// uncommitted entries from `leader`. That node reported the term, but is not necessarily its leader.
    fn adopt_term(&mut self, raft: &mut Raft<Entries>, term: u64, leader: NodeId) {
        self.knows_term = true;
        if term < raft.term {
            return;
        }
        raft.become_follower(term, INVALID_ID);
        if raft.vote == INVALID_ID {
            // This node may have voted in the term. A vote for itself prevents a second one.
            raft.vote = raft.id;
        }
        progress::retract_confirmations(raft, leader.0.get());
    }

    /// Determines the best log once all reports have arrived. Returns the node with that log if the node is not a
    /// voter, because it then doesn't campaign by itself.
    fn compare_logs(&mut self, raft: &mut Raft<Entries>) -> Option<NodeId> {
        self.best_end = None;
        let mut best = log_status(raft);
        let mut best_node = None;
        let mut terms = Vec::new();
        for node in self.nodes_that_must_report(raft) {
            let status = self.logs.get(&node)?;
            terms.push((node, status.term));
            if status.end() > best.end() {
                best = status.clone();
                best_node = Some(node);
            }
        }
        self.best_end = Some(best.end());
        if !self.knows_term {
            for (node, term) in terms {
                self.adopt_term(raft, term, node);
            }
            self.knows_term = true;
        }
        best_node.filter(|node| !best.voters.is_empty() && !best.voters.contains(node))
    }

    /// Returns the other voters according to the best known log. If there are no other voters, only learners can have
    /// the lost entries, so all other members are returned.
    fn nodes_that_must_report(&self, raft: &Raft<Entries>) -> Vec<NodeId> {
        let own = log_status(raft);
        let logs = self.logs.values().chain([&own]);
        let best = logs.max_by_key(|status| (status.end(), status.voters.len()));
        let voters = without_own_node(&best.unwrap_or(&own).voters, raft);
        if voters.is_empty() {
            without_own_node(&self.members, raft)
        } else {
            voters
        }
    }
}

/// Describes the log of this node.
pub(super) fn log_status(raft: &Raft<Entries>) -> LogStatus {
    let conf = &raft.store().conf;
    let mut voters = nodes(&[conf.get_voters(), conf.get_voters_outgoing()].concat());
    voters.sort_unstable();
    voters.dedup();
    LogStatus {
        term: raft.term,
        last_term: raft.raft_log.last_term(),
        last_index: raft.raft_log.last_index(),
        voters,
    }
}

fn without_own_node(nodes: &[NodeId], raft: &Raft<Entries>) -> Vec<NodeId> {
    let others = nodes.iter().filter(|node| node.0.get() != raft.id);
    others.copied().collect()
}
