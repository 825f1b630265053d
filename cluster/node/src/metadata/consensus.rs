//! Wrapper around the `raft` crate. Modules outside of this one do not use the crate.
//!
//! ```text
//!  propose, receive, tick ─▶ raft ─┬─▶ new entries, to be synced to disk
//!                                  ├─▶ messages to other nodes
//!                                  └─▶ committed entries, to be applied
//! ```
//!
//! A leader sends its messages before it has synced its own entries. Other nodes send theirs after the sync.

mod appends;
#[cfg(test)]
mod bytes;
mod catch_up;
mod disk;
mod divergence;
mod elections;
mod entries;
mod message;
mod preload;
mod progress;
mod recovery;
mod repair;
#[cfg(test)]
mod tests;

use std::io;
use std::num::NonZeroU64;
use std::time::Duration;

use dunlin_log::Log;
use dunlin_meta::{ClusterState, NodeId};
use protobuf::Message as _;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType, Message, MessageType,
};
use raft::{Config, RawNode, SnapshotStatus, StateRole};

use crate::frames::control::ControlFrame;
use crate::metadata::error::MetadataError;

use catch_up::CatchUp;
pub(crate) use disk::{
    RestoredRaftLog, create_empty, log_options, quarantine_damaged_log, restore,
};
use elections::{ELECTION_TICKS, SuccessorElection, Suspicion};
use entries::Entries;
pub(crate) use message::Rejected;
use message::nodes;
pub use preload::MetadataPreload;
use progress::HeartbeatCheck;
use recovery::Recovery;
pub(crate) use recovery::RecoveryReason;

/// Interval between calls of [`Consensus::tick`], in milliseconds.
pub(crate) const TICK_MS: u64 = 100;
/// Ticks between heartbeats of the leader.
const HEARTBEAT_TICKS: usize = 3;
/// Time between the regular heartbeats of the leader.
pub(crate) const HEARTBEAT_INTERVAL: Duration =
    Duration::from_millis(TICK_MS * HEARTBEAT_TICKS as u64);

/// Committed log entry.
pub(crate) enum Committed {
    /// Index of the log entry, and its encoded proposal.
    Proposal(u64, Vec<u8>),
    /// Entry without a proposal, such as a change of voters.
    Other,
}

/// Raft message to be sent to another node.
pub(crate) enum Outgoing {
    Message(Vec<u8>),
    /// Raft message that announces a snapshot. The snapshot of the current state must be sent
    /// first.
    Snapshot(Vec<u8>),
}

/// Result of a Raft message from another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Received {
    Handled,
    /// Another node requests that this leader transfer leadership to another voter.
    TransferRequest,
}

/// Receives the results of Raft: messages to send, and committed entries to apply.
pub(crate) trait ConsensusHandler {
    fn send(&mut self, to: NodeId, outgoing: Outgoing);
    /// Applies a committed entry.
    ///
    /// # Errors
    /// Returns an error if this version cannot decode the entry. The process must exit, because
    /// this node would differ from the others.
    fn apply(&mut self, entry: Committed) -> Result<(), MetadataError>;
    /// Called when a majority of voters has responded to a heartbeat round started by
    /// [`Consensus::confirm_leadership`].
    fn leadership_confirmed(&mut self, round: u64);
    /// Replaces the cluster state with the received snapshot of this log index, and returns the new
    /// state. Returns `None` if no such snapshot was received.
    fn install_snapshot(&mut self, index: u64) -> Option<ClusterState>;
    /// Returns the cluster state after the last applied entry.
    fn state(&self) -> &ClusterState;
}

/// Raft instance of one node.
pub(crate) struct Consensus {
    raw: RawNode<Entries>,
    disk: disk::LogFiles,
    /// Whether [`Consensus::compact`] has run since the last tick.
    has_compacted_in_tick: bool,
    /// Set while the voters elect a successor for a leader whose process has exited.
    succession: Option<SuccessorElection>,
    suspicion: Option<Suspicion>,
    catch_up: CatchUp,
    heartbeats: HeartbeatCheck,
    /// Whether this node has received a heartbeat, or has sent its regular ones, since [`Consensus::take_heartbeat`].
    has_heartbeat: bool,
    /// Set while this node may have forgotten entries or votes.
    recovery: Option<Recovery>,
    recovery_frames: Vec<(NodeId, ControlFrame)>,
    /// Members of the cluster when this process started, without failover instances.
    members: Vec<NodeId>,
}

impl Consensus {
    /// Creates the instance. `process` is the random number that identifies this process.
    pub fn new(
        node: NodeId,
        process: u64,
        restored: RestoredRaftLog,
        log: Log,
    ) -> io::Result<Self> {
        let config = Config {
            id: node.0.get(),
            election_tick: ELECTION_TICKS,
            min_election_tick: ELECTION_TICKS,
            max_election_tick: 2 * ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied: restored.entries.snapshot_index(),
            pre_vote: true,
            check_quorum: true,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 64,
            max_uncommitted_size: 64 << 20,
            max_committed_size_per_ready: 16 << 20,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&config, restored.entries, &logger).map_err(io::Error::other)?;
        let mut disk = disk::LogFiles::new(log, process)?;
        disk.set_snapshot_bytes(restored.snapshot_bytes);
        Ok(Consensus {
            raw,
            disk,
            has_compacted_in_tick: false,
            succession: None,
            suspicion: None,
            catch_up: CatchUp::new(process),
            heartbeats: HeartbeatCheck::default(),
            has_heartbeat: false,
            recovery: None,
            recovery_frames: Vec::new(),
            members: Vec::new(),
        })
    }

    /// Advances Raft's clock. Must be called every [`TICK_MS`].
    pub fn tick(&mut self) {
        self.has_compacted_in_tick = false;
        self.tick_recovery();
        let timeout = elections::timeout_ticks(&self.raw);
        self.raw.raft.set_randomized_election_timeout(timeout);
        self.raw.tick();
        if self.is_leader() && self.raw.raft.heartbeat_elapsed() == 0 {
            self.has_heartbeat = true;
        }
        self.catch_up.tick();
        self.suspicion.take_if(|it| !it.tick(&mut self.raw));
        self.continue_successor_election();
    }

    /// Returns how many of the next ticks may run late, because they would send nothing. On the leader, these are the
    /// ticks before its next heartbeats. On a follower, they end when a heartbeat is overdue, long before an election.
    pub fn postponable_ticks(&self) -> u32 {
        let raft = &self.raw.raft;
        let is_stable = self.leader().is_some()
            && self.succession.is_none()
            && self.recovery.is_none()
            && raft.lead_transferee.is_none();
        let ticks = match raft.state {
            StateRole::Leader if is_stable => {
                (HEARTBEAT_TICKS - 1).saturating_sub(raft.heartbeat_elapsed())
            }
            StateRole::Follower if is_stable => {
                (HEARTBEAT_TICKS + 1).saturating_sub(raft.election_elapsed)
            }
            _ => 0,
        };
        ticks as u32
    }

    /// Returns whether this node has received a heartbeat, or has sent its regular ones, since the last call.
    pub fn take_heartbeat(&mut self) -> bool {
        std::mem::take(&mut self.has_heartbeat)
    }

    /// Handles that the process of a node has exited. If it was the leader, the voters elect another one without
    /// waiting for their election timeouts.
    pub fn process_exited(&mut self, node: NodeId) {
        let may_start = self.succession.is_none() && self.recovery.is_none();
        if self.leader() == Some(node) && !self.is_leader() && may_start {
            self.succession = Some(SuccessorElection::new(&self.raw));
            self.continue_successor_election();
        }
    }

    /// Handles that a node has left a request unanswered. If it is the leader and stays silent, the voters elect another
    /// one in about half the usual time.
    pub fn suspect(&mut self, node: NodeId) {
        if self.leader() == Some(node) && self.recovery.is_none() {
            self.suspicion = Suspicion::new(&self.raw);
        }
    }

    fn continue_successor_election(&mut self) {
        self.succession.take_if(|it| !it.tick(&mut self.raw));
    }

    /// Starts the log of a new cluster with this node as the only voter.
    pub fn bootstrap(&mut self) -> io::Result<()> {
        self.disk
            .snapshot(self.raw.store(), &ClusterState::default())?;
        self.raw.campaign().map_err(io::Error::other)
    }

    pub fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    pub fn leader(&self) -> Option<NodeId> {
        NonZeroU64::new(self.raw.raft.leader_id).map(NodeId)
    }

    /// Returns whether this process has applied all entries that were committed when it started.
    pub fn has_caught_up_since_start(&self) -> bool {
        self.catch_up.is_complete(&self.raw)
    }

    /// Returns whether an entry of the current term is applied. All entries that earlier leaders have committed are
    /// then applied too.
    pub fn has_applied_current_term(&self) -> bool {
        self.raw.raft.apply_to_current_term()
    }

    pub fn applied_index(&self) -> u64 {
        self.raw.raft.raft_log.applied
    }

    pub fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    pub fn term(&self) -> u64 {
        self.raw.raft.term
    }

    /// Sends a round of heartbeats to confirm that this node is still the leader.
    /// [`ConsensusHandler::leadership_confirmed`] is called if a majority responds.
    pub fn confirm_leadership(&mut self, round: u64) {
        // A learner can be the leader for a moment during a recovery. It must not confirm its leadership: if there is
        // only one voter, Raft assumes that this node is that voter, and reports success without any heartbeat.
        if !self.is_learner() {
            self.raw.read_index(round.to_be_bytes().to_vec());
        }
    }

    /// Appends a proposal to the Raft log. Returns `false` if this node is not the leader, or if
    /// Raft refuses the proposal, for example because too many entries are in flight.
    pub fn propose(&mut self, proposal: Vec<u8>) -> bool {
        self.is_leader() && self.raw.propose(Vec::new(), proposal).is_ok()
    }

    /// Handles a Raft message from another node.
    pub fn receive(&mut self, from: NodeId, message: &[u8]) -> Result<Received, Rejected> {
        let mut message = message::decode(from, self.raw.raft.id, message)?;
        if !self.should_handle_message(from, &message) {
            return Ok(Received::Handled);
        }
        match message.get_msg_type() {
            // Proposals and snapshots arrive in other frames, so they are ignored here.
            MessageType::MsgPropose | MessageType::MsgSnapshot => {}
            MessageType::MsgTransferLeader if self.is_leader() => {
                return Ok(Received::TransferRequest);
            }
            MessageType::MsgHeartbeat => {
                self.heartbeats
                    .limit_commit_index(&mut self.raw.raft, &mut message);
                drop(self.raw.step(message));
                if self.leader() == Some(from) {
                    self.has_heartbeat = true;
                }
            }
            MessageType::MsgRequestPreVote => {
                elections::forget_silent_leader(&mut self.raw);
                drop(self.raw.step(message));
            }
            MessageType::MsgAppendResponse => {
                progress::reset_progress_if_follower_lost_entries(&mut self.raw.raft, &message);
                drop(self.raw.step(message));
            }
            _ if divergence::conflicts_with_committed_entries(&self.raw.raft, &message) => {
                return Err(Rejected::Diverged(message.term));
            }
            MessageType::MsgAppend => {
                let last_index = message.index + message.entries.len() as u64;
                let earlier = self.raw.raft.msgs.len();
                drop(self.raw.step(message));
                divergence::limit_confirmed_index(&mut self.raw.raft.msgs[earlier..], last_index);
            }
            // Errors are ignored, because Raft tolerates lost messages.
            _ => drop(self.raw.step(message)),
        }
        Ok(Received::Handled)
    }

    /// Handles the message that announces a snapshot, after its chunks have arrived. Returns the
    /// index of the snapshot if Raft is going to install it. Raft can refuse the second of two
    /// concurrent snapshots.
    pub fn receive_snapshot(
        &mut self,
        from: NodeId,
        message: &[u8],
    ) -> Result<Option<u64>, Rejected> {
        let message = message::decode(from, self.raw.raft.id, message)?;
        if !self.should_handle_message(from, &message) {
            return Ok(None);
        }
        if divergence::conflicts_with_committed_entries(&self.raw.raft, &message) {
            return Err(Rejected::Diverged(message.term));
        }
        let index = message.get_snapshot().get_metadata().index;
        // Raft only refuses outdated messages, so errors are ignored.
        let _ = self.raw.step(message);
        let pending = self.raw.raft.raft_log.unstable.snapshot.as_ref();
        let pending = pending.map(|snapshot| snapshot.get_metadata().index);
        Ok(pending.filter(|pending| *pending == index))
    }

    /// Sends heartbeats at once if this node is the leader, so that a node that has just connected gets the log.
    pub fn send_heartbeats(&mut self) {
        self.raw.ping();
    }

    pub fn report_unreachable(&mut self, node: NodeId) {
        self.raw.report_unreachable(node.0.get());
    }

    pub fn report_snapshot(&mut self, node: NodeId, arrived: bool) {
        let status = if arrived {
            SnapshotStatus::Finish
        } else {
            SnapshotStatus::Failure
        };
        self.raw.report_snapshot(node.0.get(), status);
    }

    /// Transfers leadership from this node to another voter.
    pub fn transfer_leadership(&mut self, to: NodeId) {
        if self.is_leader() {
            self.raw.transfer_leader(to.0.get());
        }
    }

    /// Requests that the current leader transfer leadership to another voter, which the leader
    /// chooses.
    pub fn request_leadership_transfer(&mut self) {
        if !self.is_leader() {
            self.raw.transfer_leader(self.raw.raft.id);
        }
    }

    /// Returns the voters and learners after the last applied entry.
    pub fn voters_and_learners(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        let conf = &self.raw.store().conf;
        (nodes(conf.get_voters()), nodes(conf.get_learners()))
    }

    /// Returns whether a node's vote may be needed, including during a change of voters.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters_and_learners().0.contains(&node) || self.active_voters().contains(&node)
    }

    /// Returns the current voters. During a change of voters, these are the previous ones, although
    /// decisions also need a majority of the new ones.
    pub fn active_voters(&self) -> Vec<NodeId> {
        let conf = &self.raw.store().conf;
        match conf.get_voters_outgoing() {
            [] => nodes(conf.get_voters()),
            before => nodes(before),
        }
    }

    /// Returns the voters, or `None` during a change of voters.
    pub fn stable_voters(&self) -> Option<Vec<NodeId>> {
        let conf = &self.raw.store().conf;
        let is_stable = conf.get_voters_outgoing().is_empty();
        is_stable.then(|| nodes(conf.get_voters()))
    }

    /// Returns whether a node has the entry at `index` and lacks fewer than 1,000 entries, as far as this leader knows.
    pub fn has_caught_up(&self, node: NodeId, index: u64) -> bool {
        const MAX_MISSING_ENTRIES: u64 = 1_000;
        let progress = self.raw.raft.prs().get(node.0.get());
        let last = self.raw.raft.raft_log.last_index();
        progress.is_some_and(|progress| {
            progress.matched >= index.max(1) && progress.matched + MAX_MISSING_ENTRIES > last
        })
    }

    /// Proposes to make nodes voters or learners, and to remove nodes from Raft. Does nothing while
    /// another change is in progress.
    pub fn change_members(&mut self, voters: &[NodeId], learners: &[NodeId], removed: &[NodeId]) {
        if self.raw.raft.has_pending_conf() {
            return;
        }
        let mut change = ConfChangeV2::default();
        let kinds = [
            (ConfChangeType::AddNode, voters),
            (ConfChangeType::AddLearnerNode, learners),
            (ConfChangeType::RemoveNode, removed),
        ];
        for (kind, nodes) in kinds {
            for node in nodes {
                let mut single = ConfChangeSingle::default();
                single.set_change_type(kind);
                single.set_node_id(node.0.get());
                change.mut_changes().push(single);
            }
        }
        // Errors are ignored, because the leader proposes missing changes again at its next tick.
        let _ = self.raw.propose_conf_change(Vec::new(), change);
    }

    /// Performs all due work of Raft: writes and syncs entries, sends messages, applies committed
    /// entries. After an error, the process must exit.
    pub fn run(&mut self, handler: &mut impl ConsensusHandler) -> Result<(), MetadataError> {
        self.save_recovery()?;
        self.catch_up.request(&mut self.raw);
        while self.raw.has_ready() {
            let mut ready = self.raw.ready();
            send(ready.take_messages(), handler);
            for confirmed in ready.take_read_states() {
                let context = &*confirmed.request_ctx;
                match <[u8; 8]>::try_from(context) {
                    Ok(round) => handler.leadership_confirmed(u64::from_be_bytes(round)),
                    Err(_) => self.catch_up.receive(context, confirmed.index),
                }
            }
            if !ready.snapshot().is_empty() {
                let metadata = ready.snapshot().get_metadata().clone();
                let state = handler.install_snapshot(metadata.index);
                let state = state.ok_or_else(|| io::Error::other("snapshot without a state"))?;
                self.raw.mut_store().install(metadata.clone());
                self.disk.snapshot(self.raw.store(), &state)?;
            }
            let entries = ready.take_entries();
            self.raw.mut_store().append(&entries);
            if let Some(hard_state) = ready.hs() {
                self.raw.mut_store().hard_state = hard_state.clone();
            }
            if !entries.is_empty() || ready.hs().is_some() {
                let hard_state = &self.raw.store().hard_state;
                self.disk.write(hard_state, &entries, ready.must_sync())?;
            }
            self.apply(ready.take_committed_entries(), handler)?;
            send(ready.take_persisted_messages(), handler);
            let mut rest = self.raw.advance(ready);
            if let Some(commit) = rest.commit_index() {
                self.raw.mut_store().hard_state.commit = commit;
            }
            send(rest.take_messages(), handler);
            self.apply(rest.take_committed_entries(), handler)?;
            self.raw.advance_apply();
            self.catch_up.request(&mut self.raw);
        }
        self.save_recovery()?;
        Ok(())
    }

    /// Limits the size of the log, which can write and sync one step of a snapshot. Call it regularly, after
    /// [`Consensus::run`]. After an error, the process must exit.
    pub fn compact(&mut self, handler: &impl ConsensusHandler) -> Result<(), MetadataError> {
        // A client waits for several turns of this thread, so it would also wait for a step in each of them.
        if self.has_compacted_in_tick && self.disk.can_delay_snapshot_step(self.raw.store()) {
            return Ok(());
        }
        self.has_compacted_in_tick = true;
        self.disk.compact(self.raw.mut_store(), handler.state())?;
        Ok(())
    }

    fn apply(
        &mut self,
        entries: Vec<Entry>,
        handler: &mut impl ConsensusHandler,
    ) -> Result<(), MetadataError> {
        for mut entry in entries {
            let index = entry.index;
            let committed = match entry.get_entry_type() {
                EntryType::EntryNormal if !entry.data.is_empty() => {
                    Committed::Proposal(index, entry.take_data().to_vec())
                }
                EntryType::EntryNormal => Committed::Other,
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                    // This node encoded the change as protobuf, even if it came from another node,
                    // see `message.rs`.
                    let change = ConfChangeV2::parse_from_bytes(&entry.data);
                    let change = change.map_err(io::Error::other)?;
                    let conf = self.raw.apply_conf_change(&change);
                    self.raw.mut_store().conf = conf.map_err(io::Error::other)?;
                    // A restarted node only applies the entries that it knows to be committed. If new voters took
                    // themselves for learners, they could elect no leader without the earlier voters.
                    self.disk.write(&self.raw.store().hard_state, &[], true)?;
                    Committed::Other
                }
            };
            self.raw.mut_store().set_applied(index);
            handler.apply(committed)?;
        }
        Ok(())
    }
}

fn send(messages: Vec<Message>, handler: &mut impl ConsensusHandler) {
    for message in appends::merge(messages) {
        let Some(to) = NonZeroU64::new(message.to) else {
            continue;
        };
        let bytes = message::encode(&message);
        handler.send(
            NodeId(to),
            match message.get_msg_type() {
                MessageType::MsgSnapshot => Outgoing::Snapshot(bytes),
                _ => Outgoing::Message(bytes),
            },
        );
    }
}
