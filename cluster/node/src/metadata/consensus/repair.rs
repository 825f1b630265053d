//! Start and end of a [`Recovery`], and help for the recovery of other nodes.

use std::io;

use dunlin_meta::hash::mix;
use dunlin_meta::{ClusterState, NodeId};
use raft::eraftpb::Message;
use raft::{INVALID_ID, StateRole};

use super::catch_up::CatchUp;
use super::recovery::{Recovery, RecoveryReason, log_status};
use super::{Consensus, progress};
use crate::frames::control::{ControlFrame, LogStatus};

impl Consensus {
    /// Sets the members of the cluster, without failover instances, for a later recovery.
    pub fn set_members(&mut self, members: Vec<NodeId>) {
        self.members = members;
    }

    /// Starts the recovery of the Raft log, which restricts this node's votes and campaigns until it has caught up with
    /// a leader.
    pub fn begin_recovery(&mut self, reason: RecoveryReason) {
        // A new request ID makes this node ignore responses to its earlier requests for the commit index.
        let id = mix(self.catch_up.id().wrapping_add(1));
        self.catch_up = CatchUp::new(id);
        self.recovery = Some(Recovery::new(reason, !id, self.members.clone()));
        self.succession = None;
        let term = self.term();
        self.raw.raft.become_follower(term, INVALID_ID);
    }

    /// Returns the nodes that must still report their logs before this node takes part in elections, or `None` if this
    /// node is not recovering its log.
    pub fn awaited_nodes(&self) -> Option<Vec<NodeId>> {
        Some(
            self.recovery
                .as_ref()?
                .nodes_with_missing_reports(&self.raw.raft),
        )
    }

    /// Returns the frames that the recovery has to send.
    pub fn take_recovery_frames(&mut self) -> Vec<(NodeId, ControlFrame)> {
        std::mem::take(&mut self.recovery_frames)
    }

    pub fn log_status(&self) -> LogStatus {
        log_status(&self.raw.raft)
    }

    pub fn receive_log_status(&mut self, from: NodeId, status: LogStatus) {
        if let Some(recovery) = &mut self.recovery {
            recovery.record(from, status);
        }
    }

    /// Campaigns although this node is a learner, because it has entries that the only voter has lost.
    pub fn campaign_as_learner(&mut self) {
        let raft = &self.raw.raft;
        let is_restricted = |recovery: &Recovery| !recovery.may_campaign(raft);
        // A running campaign is not restarted before the election timeout, because a slow voter may still be saving its
        // vote.
        let awaits_vote =
            raft.state == StateRole::Candidate && raft.election_elapsed < super::ELECTION_TICKS;
        if self.is_learner() && !awaits_vote && !self.recovery.as_ref().is_some_and(is_restricted) {
            // Raft never returns an error from `campaign`.
            let _ = self.raw.campaign();
        }
    }

    /// Replaces the files of the log with what is in memory. After an error, the process must exit.
    pub fn rewrite_log(&mut self, state: &ClusterState) -> io::Result<()> {
        self.disk.rewrite(self.raw.store(), state)?;
        self.save_recovery()
    }

    pub(super) fn is_learner(&self) -> bool {
        let learners = self.raw.store().conf.get_learners();
        learners.contains(&self.raw.raft.id)
    }

    /// Returns whether Raft may handle a message.
    pub(super) fn should_handle_message(&mut self, from: NodeId, message: &Message) -> bool {
        if progress::heartbeat_reveals_lost_entries(&self.raw.raft, message) {
            if let Some(recovery) = &mut self.recovery {
                recovery.reason = RecoveryReason::Loss;
            } else {
                tracing::warn!(
                    "the metadata log is older than what this node has confirmed to the cluster: entries that it had stored are missing, for example because its data directory was restored from a backup; fetching them again from the other nodes"
                );
                self.begin_recovery(RecoveryReason::Loss);
            }
        }
        match &mut self.recovery {
            Some(recovery) => recovery.should_handle_message(&mut self.raw.raft, from, message),
            None => true,
        }
    }

    pub(super) fn tick_recovery(&mut self) {
        self.heartbeats.tick();
        self.recovery.take_if(|recovery| recovery.has_timed_out());
        if let Some(recovery) = &mut self.recovery {
            self.recovery_frames = recovery.tick(&mut self.raw.raft);
        }
        // Unlike in standard Raft, a learner can be elected here, if it has entries that the only voter has lost. It
        // hands the leadership back as soon as a voter has these entries.
        if self.is_leader()
            && self.is_learner()
            && let Some(voter) = self.active_voters().first()
        {
            self.transfer_leadership(*voter);
        }
    }

    /// Ends the recovery if this node has caught up, and records on disk whether the next process has to continue it.
    pub(super) fn save_recovery(&mut self) -> io::Result<()> {
        if self.has_caught_up_since_start() && self.recovery.take().is_some() {
            tracing::info!(
                "the metadata log of this node is complete again: it has fetched any lost entries from the other nodes, and takes part in elections as usual"
            );
        }
        let reason = self.recovery.as_ref().map(|recovery| recovery.reason);
        self.disk.set_outdated(reason == Some(RecoveryReason::Loss))
    }
}
