//! Event loop of the metadata thread.

mod activity;
mod events;
mod frames;
mod leases;
mod links;
mod old_log;
mod sleep;
mod store_check;
mod view;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::task::Waker;
use std::time::{Duration, Instant};

use dunlin_meta::{ClusterState, Member, MemberStatus, NodeId};
use dunlin_peer::Transport;

use crate::control::channel::ControlChannel;
use crate::control::conditions::Conditions;
use crate::control::exits::PendingNodeExits;
use crate::control::final_commit::FinalCommit;
use crate::control::local_member::LocalMember;
use crate::control::peer_info::PeerInfo;
use crate::frames::control::ControlFrame;
use crate::joining::authority::NodeCredentials;
use crate::metadata::consensus::{Consensus, TICK_MS};
use crate::metadata::error::MetadataError;
use crate::metadata::expiry::LeaderContact;
use crate::metadata::handle::MetadataEvent;
use crate::metadata::leader::LeaderTasks;
use crate::metadata::lease::Lease;
use crate::metadata::reachability::Reachability;
use crate::metadata::roster::RosterFile;
use crate::metadata::rounds::Rounds;
use crate::metadata::slow_disks::SlowDisks;

/// Maximum time for which a stopping node waits until the metadata log has marked it as down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of events that the metadata thread handles at once. The resulting log entries
/// share one write to disk.
const MAX_EVENTS_PER_ITERATION: usize = 256;

const TICK: Duration = Duration::from_millis(TICK_MS);

/// Metadata log of a node with everything that depends on the log. Driven by a thread, or by a
/// simulation.
pub struct Metadata {
    consensus: Consensus,
    roster: RosterFile,
    member: LocalMember,
    transport: Arc<dyn Transport>,
    channel: ControlChannel,
    peer_info: PeerInfo,
    conditions: Conditions,
    exits: PendingNodeExits,
    leader_tasks: LeaderTasks,
    rounds: Rounds,
    reachability: Reachability,
    slow_disks: SlowDisks,
    lease: Lease,
    final_commit: FinalCommit,
    events: Receiver<MetadataEvent>,
    /// Raft leader at the last check, to detect changes.
    leader: Option<NodeId>,
    /// Raft term at the last check.
    term: u64,
    leader_contact: LeaderContact,
    next_tick: Option<Instant>,
    /// Number of ticks, from `next_tick` on, for which the thread doesn't wake.
    postponed_ticks: u32,
    /// Number of ticks since the process was last busy.
    idle_ticks: u32,
    /// Time at which the current sleep ends.
    deadline: Option<Instant>,
    /// Last applied log entry, term and leader at the last call of [`Metadata::note_progress`].
    noted_progress: (u64, u64, Option<NodeId>),
    /// Time at which this node, if it is still checking its session store for damage after a restart, proposes to mark
    /// its previous process as down.
    epoch_end_due: Option<Instant>,
    /// Time at which this node found that its log has an unsupported cluster version.
    old_log_since: Option<Instant>,
    /// Time at which a stopping node exits even if the metadata log has not marked it as down yet.
    shutdown_deadline: Option<Instant>,
    /// Fatal error, set when another node has sent data that shows that this node cannot follow the
    /// metadata log any further.
    failed: Option<MetadataError>,
}

impl Metadata {
    pub(crate) fn new(
        consensus: Consensus,
        roster: RosterFile,
        member: LocalMember,
        transport: Arc<dyn Transport>,
        credentials: Arc<NodeCredentials>,
        events: Receiver<MetadataEvent>,
        lease: Duration,
    ) -> Self {
        let (me, clock) = (member.node_id(), member.effects.routing.clock);
        let mut peer_info = PeerInfo::new(me, transport.clone(), credentials, clock);
        // A metadata log that is being recovered may lack members, so their addresses are read from the roster file.
        if consensus.awaited_nodes().is_some()
            && let Some(roster) = roster.get()
        {
            let state = member.state_machine.state();
            for node in roster.members.iter().filter(|node| node.id != me) {
                peer_info.add_reported_member(node.id, node.addresses.clone(), state);
            }
        }
        Metadata {
            consensus,
            roster,
            member,
            channel: ControlChannel::new(me, transport.clone()),
            conditions: Conditions::new(me, ControlChannel::new(me, transport.clone())),
            exits: PendingNodeExits::default(),
            peer_info,
            transport,
            leader_tasks: LeaderTasks::default(),
            rounds: Rounds::default(),
            reachability: Reachability::default(),
            slow_disks: SlowDisks::default(),
            lease: Lease::new(lease),
            final_commit: FinalCommit::default(),
            events,
            leader: None,
            term: 0,
            leader_contact: LeaderContact::default(),
            next_tick: None,
            postponed_ticks: 0,
            idle_ticks: 0,
            deadline: None,
            noted_progress: (0, 0, None),
            epoch_end_due: None,
            old_log_since: None,
            shutdown_deadline: None,
            failed: None,
        }
    }

    /// Keeps this node down, because another node served its session store when this process
    /// started. The node restarts when it gets the store back.
    pub fn stay_down_until_failback(&mut self) {
        self.member.stay_down_until_failback();
    }

    /// Runs the metadata thread until the node is stopped. After an error, the process must exit.
    /// `waker` must send an event to this thread.
    pub(crate) fn run(&mut self, waker: &Waker) -> Result<(), MetadataError> {
        while self.turn_with(Instant::now)? {
            match self.wait(waker) {
                Ok(event) => self.wake_for(event, Instant::now()),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
        Ok(())
    }

    /// Handles pending events and due tasks. Returns `false` when the node has stopped.
    ///
    /// # Errors
    /// Returns an error if the disk fails or this version cannot decode data of a newer version.
    /// The process must exit.
    pub fn turn(&mut self, now: Instant) -> Result<bool, MetadataError> {
        self.turn_with(|| now)
    }

    /// Calls [`Metadata::turn`] only if the thread would wake: for an event, for activity, or at its deadline.
    ///
    /// # Errors
    /// Returns the errors of [`Metadata::turn`].
    pub fn turn_if_woken(&mut self, now: Instant) -> Result<bool, MetadataError> {
        match self.events.try_recv() {
            Ok(event) => self.wake_for(event, now),
            Err(_) if self.is_asleep(now) => return Ok(true),
            Err(_) => {}
        }
        self.turn(now)
    }

    fn wake_for(&mut self, event: MetadataEvent, now: Instant) {
        self.end_sleep(now);
        self.handle(event, now);
    }

    /// Handles pending events and due tasks like [`Metadata::turn`], but calls `clock` after receiving each event. A
    /// time read before the event would date the contact with its sender too early, so the leader could consider the
    /// sender's lease expired while it is still valid.
    fn turn_with(&mut self, clock: impl Fn() -> Instant) -> Result<bool, MetadataError> {
        self.end_sleep(clock());
        for _ in 0..MAX_EVENTS_PER_ITERATION {
            match self.events.try_recv() {
                Ok(event) => self.handle(event, clock()),
                Err(_) => break,
            }
        }
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        let now = clock();
        if self.next_tick.is_none_or(|next| now >= next) {
            self.next_tick = Some(now + TICK);
            self.member.effects.retry_unsent_frames();
            self.tick(now);
        }
        self.run_due_tasks(now)?;
        self.note_progress();
        self.plan_sleep(now);
        Ok(match self.shutdown_deadline {
            // A removed node gets no more log entries, so it would wait in vain to be marked as down.
            Some(end) => {
                self.member.proposals.is_up && now < end && !self.transport.is_refused_as_removed()
            }
            None => true,
        })
    }

    /// Returns the cluster state after the last applied log entry.
    pub fn state(&self) -> &ClusterState {
        self.member.state_machine.state()
    }

    /// Returns the leader of the metadata log, if this node knows one.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns whether the thread sleeps beyond its next tick, because the node is quiet.
    pub fn postpones_ticks(&self) -> bool {
        self.postponed_ticks > 0
    }

    /// Performs due tasks after events have been handled.
    fn run_due_tasks(&mut self, now: Instant) -> Result<(), MetadataError> {
        self.request_lease_with_heartbeat();
        self.consensus.run(&mut self.member)?;
        if self.leader == Some(self.member.node_id()) {
            self.leader_contact.record_leader_contact(self.term, now);
        }
        let (leader, term) = (self.consensus.leader(), self.consensus.term());
        if (leader, term) != (self.leader, self.term) {
            (self.leader, self.term) = (leader, term);
            let (voters, _) = self.consensus.voters_and_learners();
            tracing::debug!(leader = ?self.leader, term, ?voters, "leader changed");
            self.member.proposals.resend();
            self.lease.leader_changed();
            self.report_leader_silence(now);
            if !self.member.proposals.is_partitioned {
                self.reachability.reset();
            }
        }
        // A starting node needs a lease from the leader before it serves clients, which may already be waiting. So
        // leases are requested right away instead of at the next periodic tick.
        let is_starting = |member: &Member| member.status == MemberStatus::Starting;
        if self.state().members().any(is_starting) {
            self.request_lease();
            self.consensus.run(&mut self.member)?;
        }
        self.upgrade_old_log(now)?;
        self.poll_during_store_check(now);
        let proposals = &self.member.proposals;
        let waits_for_store = proposals.checks_store || proposals.is_failed_over;
        if !waits_for_store && self.consensus.has_caught_up_since_start() {
            self.member.stay_down_if_failover_was_missed();
        }
        self.member
            .sync_retained(|node| self.conditions.is_disk_full(node), now);
        self.member.prepare_next_proposal_batch();
        let next = self.member.proposals.next_to_send(now);
        if let Some(proposal) = next.or_else(|| self.member.lost_members.next_to_send(now)) {
            self.propose(proposal, now);
        }
        self.append_due_proposals(now)?;
        let (voters, _) = self.consensus.voters_and_learners();
        self.peer_info.update_voters(voters);
        self.renew_leases();
        self.member.report_applied();
        for (node, arrived) in self
            .member
            .snapshots
            .send_and_report_transfer_success(&*self.transport)
        {
            self.consensus.report_snapshot(node, arrived);
        }
        for (node, frame) in self.consensus.take_recovery_frames() {
            self.channel.send(node, &frame);
        }
        if self.consensus.has_caught_up_since_start() {
            let state = self.member.state_machine.state();
            self.roster.update(self.member.node_id(), state);
        }
        // A step of a snapshot waits for the disk, so it follows everything that other nodes wait for.
        self.consensus.compact(&self.member)
    }

    fn tick(&mut self, now: Instant) {
        self.consensus.tick();
        self.member.snapshots.tick();
        self.check_disks(now);
        self.member.stop_serving_if_removed();
        let LocalMember {
            state_machine,
            proposals,
            ..
        } = &mut self.member;
        let state = state_machine.state();
        self.leader_tasks
            .tick(&mut self.consensus, state, proposals, &self.slow_disks, now);
        self.check_links(now);
        self.request_lease();
        self.send_revocations();
        let state = self.member.state_machine.state();
        self.peer_info.tick(state, now);
        self.conditions.tick(state, now);
        if !self.member.proposals.is_up {
            let addresses = self.member.proposals.addresses();
            self.peer_info.resend_own_addresses_to_peers(addresses, now);
        }
        let interests = &self.member.effects.interests;
        interests.complete_removals(self.member.proposals.is_up, now);
        for node in self.exits.take_unexpectedly_exited_nodes() {
            tracing::warn!(%node, "the process of another node exited, marked the node as down");
        }
        self.note_unsettled_state();
        self.count_idle_tick();
    }

    /// Adds a proposal to the next round if this node is the leader, and otherwise sends it to the leader.
    fn propose(&mut self, proposal: Vec<u8>, now: Instant) {
        if self.consensus.is_leader() {
            self.rounds.add(self.member.node_id(), proposal, now);
        } else if let Some(leader) = self.consensus.leader() {
            self.channel
                .send(leader, &ControlFrame::Propose { proposal });
        }
    }

    /// Appends the next round of proposals to the metadata log. A former leader drops them, because nodes repeat their
    /// proposals for a new leader.
    fn append_due_proposals(&mut self, now: Instant) -> Result<(), MetadataError> {
        // Entries without a proposal aren't reported, so the peers are compared with this node's state.
        let applied = self.member.state_machine.state().last_applied();
        let is_applied_by_all = || {
            self.consensus.applied_index() >= self.consensus.last_index()
                && self
                    .member
                    .live_peers()
                    .all(|node| self.member.reports.applied_by(node) >= applied)
        };
        let proposals = self.rounds.take_due(now, is_applied_by_all);
        if proposals.is_empty() || !self.consensus.is_leader() {
            return Ok(());
        }
        let me = self.member.node_id();
        let state = self.member.state_machine.state();
        for proposal in proposals {
            self.leader_tasks
                .propose(proposal, &mut self.consensus, state, me, now);
        }
        self.consensus.run(&mut self.member)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use dunlin_log::MemoryDisk;
    use dunlin_router::Router;
    use dunlin_router::ports::NoStore;
    use dunlin_time::{Clock, ManualClock, WallTime};
    use tokio::time::timeout;

    use super::*;
    use crate::metadata::saved_log::SavedLog;
    use crate::node::builder::NodeParts;
    use crate::node::builder::tests::node_builder;
    use crate::node::inbox::TransportInbox;
    use crate::testing::MockTransport;

    #[tokio::test(start_paused = true)]
    async fn a_node_is_idle_until_its_cluster_changes() {
        let clock = Clock::start();
        let transport = Arc::new(MockTransport::default());
        let router = Router::new(Default::default(), clock, Arc::new(NoStore), Arc::default());
        let builder = node_builder(&router, clock, &transport);
        let log = SavedLog::open(Arc::new(MemoryDisk::default()), 1).expect("an empty disk");
        let parts = builder.build(TransportInbox::new(), log);
        let NodeParts {
            node, mut metadata, ..
        } = parts.expect("a complete node");
        let mut now = Instant::now();
        let mut is_busy = true;
        for _ in 0..100 {
            now += TICK;
            assert!(metadata.turn(now).expect("a working disk"));
            is_busy = node.ticks().is_busy();
            tokio::time::advance(TICK).await;
        }
        assert!(!is_busy);

        node.start_shutdown();
        metadata.turn(now).expect("a working disk");
        assert!(node.ticks().is_busy());
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_leader_wakes_only_for_heartbeats_and_activity() {
        let manual = Box::leak(Box::new(ManualClock::at(WallTime(1_000_000))));
        let clock = Clock::manual(manual);
        let transport = Arc::new(MockTransport::default());
        let router = Router::new(Default::default(), clock, Arc::new(NoStore), Arc::default());
        let builder = node_builder(&router, clock, &transport);
        let log = SavedLog::open(Arc::new(MemoryDisk::default()), 1).expect("an empty disk");
        let parts = builder.build(TransportInbox::new(), log);
        let NodeParts {
            node, mut metadata, ..
        } = parts.expect("a complete node");
        let mut now = Instant::now();
        let mut wakes = Vec::new();
        for _ in 0..200 {
            now += TICK;
            manual.advance(TICK);
            tokio::time::advance(TICK).await;
            wakes.push(!metadata.is_asleep(now));
            assert!(metadata.turn_if_woken(now).expect("a working disk"));
        }
        assert_eq!(wakes[170..].iter().filter(|woke| **woke).count(), 10);

        node.ticks().note_activity();
        for _ in 0..10 {
            now += TICK;
            assert!(!metadata.is_asleep(now));
            assert!(metadata.turn_if_woken(now).expect("a working disk"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn periodic_views_need_the_thread_unless_the_node_is_quiet() {
        let manual = Box::leak(Box::new(ManualClock::at(WallTime(1_000_000))));
        let clock = Clock::manual(manual);
        let transport = Arc::new(MockTransport::default());
        let router = Router::new(Default::default(), clock, Arc::new(NoStore), Arc::default());
        let builder = node_builder(&router, clock, &transport);
        let log = SavedLog::open(Arc::new(MemoryDisk::default()), 1).expect("an empty disk");
        let parts = builder.build(TransportInbox::new(), log);
        let NodeParts {
            node, mut metadata, ..
        } = parts.expect("a complete node");
        assert!(timeout(TICK, node.periodic_view()).await.is_err());
        let mut now = Instant::now();
        for _ in 0..200 {
            now += TICK;
            manual.advance(TICK);
            tokio::time::advance(TICK).await;
            assert!(metadata.turn_if_woken(now).expect("a working disk"));
        }
        let view = timeout(TICK, node.periodic_view()).await;
        let view = view.expect("no request to the thread");
        assert!(view.is_some_and(|view| view.is_up && *view.state == *metadata.state()));
        assert!(metadata.events.try_recv().is_err());

        node.ticks().note_activity();
        assert!(timeout(TICK, node.periodic_view()).await.is_err());

        node.start_shutdown();
        metadata.turn(now).expect("a working disk");
        assert!(metadata.member.quiet_view.get().is_none());
    }

    #[tokio::test]
    async fn a_removed_node_stops_without_being_marked_as_down() {
        let clock = Clock::start();
        let transport = Arc::new(MockTransport::default());
        let router = Router::new(Default::default(), clock, Arc::new(NoStore), Arc::default());
        let builder = node_builder(&router, clock, &transport);
        let log = SavedLog::open(Arc::new(MemoryDisk::default()), 1).expect("an empty disk");
        let parts = builder.build(TransportInbox::new(), log);
        let mut metadata = parts.expect("a complete node").metadata;
        let mut now = Instant::now();
        for _ in 0..50 {
            now += TICK;
            assert!(metadata.turn(now).expect("a working disk"));
        }

        // A single node would apply its own proposal at once, so only the deadline of the shutdown is set.
        metadata.shutdown_deadline = Some(now + SHUTDOWN_TIMEOUT);
        assert!(metadata.turn(now).expect("a working disk"));
        transport.is_removed.store(true, Ordering::Relaxed);
        assert!(!metadata.turn(now).expect("a working disk"));
    }
}
