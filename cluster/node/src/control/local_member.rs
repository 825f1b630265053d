//! This node as a member of the cluster: the cluster state, and the parts of the node that follow it.

#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use dunlin_codec::ReasonCode;
use dunlin_entries::Versioned;
use dunlin_meta::{
    Change, ClusterState, Command, DecodeError, MemberStatus, NodeId, Proposal, RebasedTables,
    RouteName, StoreId,
};
use dunlin_peer::{REMOVED_MESSAGE, Transport};
use dunlin_router::{NODE_ISOLATED, Router, Ticks};
use dunlin_time::{ClockSample, Monotonic};
use tokio::sync::watch;

use crate::control::channel::ControlChannel;
use crate::control::effects::{Effects, live_peers};
use crate::control::pauses::PauseDetector;
use crate::control::service::{NodeStatePublisher, ServiceChange};
use crate::frames::control::ControlFrame;
use crate::messages::barriers::SubscriptionBarriers;
use crate::messages::retained::stores::reliable_own_store;
use crate::messages::retained::{AwaitedReplica, RetainedSync};
use crate::metadata::consensus::{Committed, ConsensusHandler, Outgoing};
use crate::metadata::deleted_stores::{DeletedStore, DeletedStores, UnreplicatedStores};
use crate::metadata::error::{MetadataError, Unreadable};
use crate::metadata::lease::LeaseEnd;
use crate::metadata::lost_members::LostMemberRemovals;
use crate::metadata::planned_stop::{PlannedStop, StopTimes};
use crate::metadata::proposals::{Proposals, Reply};
use crate::metadata::quiet_view::QuietView;
use crate::metadata::reports::AppliedReports;
use crate::metadata::snapshots::SnapshotTransfers;
use crate::metadata::state_machine::{Replacement, StateMachine};
use crate::names;
use crate::problems::unreachable_members;

pub(crate) struct LocalMember {
    pub state_machine: StateMachine,
    pub proposals: Proposals,
    pub lost_members: LostMemberRemovals,
    pub effects: Effects,
    pub reports: AppliedReports,
    pub deleted_stores: DeletedStores,
    pub stop_times: StopTimes,
    pub snapshots: SnapshotTransfers,
    pub barriers: SubscriptionBarriers,
    pub retained_sync: RetainedSync,
    /// Publishes the managed users and access rules to the broker.
    pub access: watch::Sender<Versioned>,
    /// Publishes [`ClusterState::has_staged_edit`] to the broker.
    pub has_staged_edit: Arc<AtomicBool>,
    /// Publishes [`LeaseEnd::confirmed_at`] to other threads, in milliseconds.
    pub lease_confirmed_at: Arc<AtomicU64>,
    /// View that periodic tasks read while the metadata thread sleeps.
    pub quiet_view: QuietView,
    pub router: Arc<Router>,
    service: NodeStatePublisher,
    pauses: PauseDetector,
    transport: Arc<dyn Transport>,
    channel: ControlChannel,
    /// SHA-256 digests, by name, of files that should be the same on all nodes.
    pub digests: BTreeMap<String, [u8; 32]>,
    /// Heartbeat rounds that a majority of voters has confirmed, so that the leader can grant the
    /// leases that wait for them.
    pub confirmed_rounds: Vec<u64>,
    /// Index of the last log entry that this node has reported to other nodes as applied.
    reported_index: u64,
}

impl LocalMember {
    pub fn new(
        proposals: Proposals,
        effects: Effects,
        router: Arc<Router>,
        transport: Arc<dyn Transport>,
    ) -> Self {
        let me = proposals.node_id();
        LocalMember {
            state_machine: StateMachine::new(me, proposals.process(), router.has_store_reset_ids()),
            proposals,
            lost_members: LostMemberRemovals::default(),
            reports: AppliedReports::default(),
            deleted_stores: DeletedStores::default(),
            stop_times: StopTimes::default(),
            snapshots: SnapshotTransfers::default(),
            barriers: SubscriptionBarriers::new(effects.interests.clone()),
            effects,
            retained_sync: RetainedSync::new(router.clone(), transport.clone()),
            access: watch::Sender::default(),
            has_staged_edit: Arc::default(),
            lease_confirmed_at: Arc::default(),
            quiet_view: QuietView::default(),
            service: NodeStatePublisher::new(),
            pauses: PauseDetector::default(),
            router,
            channel: ControlChannel::new(me, transport.clone()),
            transport,
            digests: BTreeMap::new(),
            confirmed_rounds: Vec::new(),
            reported_index: 0,
        }
    }

    pub fn node_id(&self) -> NodeId {
        self.proposals.node_id()
    }

    pub fn now(&self) -> ClockSample {
        self.effects.routing.clock.sample()
    }

    pub fn service(&self) -> &NodeStatePublisher {
        &self.service
    }

    /// Returns the other members of the cluster that are up.
    pub fn live_peers(&self) -> impl Iterator<Item = NodeId> {
        live_peers(self.state_machine.state(), self.node_id())
    }

    /// Replaces the cluster state with one from disk or from a snapshot, and performs the effects
    /// of all changes on this node.
    pub fn replace_state(&mut self, state: ClusterState) {
        let Replacement { changes, older } = self.state_machine.replace(state);
        self.perform(changes, Some(&*older));
        let state = self.state_machine.state();
        let Ok(member) = state.member(self.proposals.node_id()) else {
            return;
        };
        // The snapshot may already include this node's pending batch of commands. No log entry will then be applied for
        // the batch, so it is marked as committed here.
        if self.proposals.is_up
            && let Some(barrier) = self
                .proposals
                .complete_batch_included_in_snapshot(member.sequence)
        {
            self.barriers
                .record_subscription_changes_logged(state.last_applied(), barrier);
        }
        // If this node is down in the new state, `changes` contains nothing about it. Its next epoch must still follow
        // the epoch in the new state.
        if member.status == MemberStatus::Down {
            self.proposals
                .handle_own_node_up(member.epoch, member.process);
            self.proposals.handle_own_node_down();
        }
    }

    /// Makes the cluster state and the session directory use the memory of these tables.
    pub fn adopt_tables(&mut self, tables: &RebasedTables) {
        self.state_machine.adopt_tables(tables);
        let sessions = self.state_machine.state().session_table();
        self.effects.directory.share_sessions(sessions);
    }

    /// Records for operators that a store was deleted, if it had sessions. Call it before `perform`, which removes the
    /// store's sessions from the directory in which they are counted.
    fn report_deleted_store(&mut self, store: StoreId, owner: NodeId) {
        let sessions = self.effects.directory.count_sessions(store);
        if sessions > 0 {
            let id = owner.to_string();
            let node = names::name_of_node(&id).unwrap_or(id);
            let now = self.now().monotonic;
            self.deleted_stores.record(
                DeletedStore {
                    store,
                    node,
                    sessions,
                },
                now,
            );
        }
    }

    /// Keeps this process down if the session store has returned from a failover that this node has missed, and returns
    /// whether it has. Otherwise, streams would reuse the offsets that the failover instance has assigned. The node
    /// then restarts as after any failover. The cluster state must be current.
    pub fn stay_down_if_failover_was_missed(&mut self) -> bool {
        let is_missed = self.state_machine.detect_missed_failover();
        if is_missed {
            self.stay_down_until_failback();
        }
        is_missed
    }

    /// Keeps this process from coming up, and from accepting messages of other nodes.
    pub fn stay_down_until_failback(&mut self) {
        self.proposals.is_failed_over = true;
        self.effects.routing.links.set_lacks_store(true);
    }

    /// Returns whether the `changes` that led to the current state mark this process as up.
    fn marks_own_process_up(&self, changes: &[Change]) -> bool {
        let me = self.node_id();
        let is_own_up = |change: &Change| matches!(change, Change::Up { node, .. } if *node == me);
        let member = self.state_machine.state().member(me);
        changes.iter().any(is_own_up)
            && member.is_ok_and(|member| member.process == self.proposals.process())
    }

    fn perform(&mut self, changes: Vec<Change>, replaced: Option<&ClusterState>) {
        // This process may have proposed `Up` before it has applied the entries of a failover.
        if self.marks_own_process_up(&changes) && !self.stay_down_if_failover_was_missed() {
            self.state_machine.continue_from_own_copy();
        }
        let state = self.state_machine.state();
        // The broker must know of changed users and rules before this node becomes ready.
        if let Some(document) = state.access()
            && document.version != self.access.borrow().version
        {
            self.access.send_replace(document.clone());
        }
        self.has_staged_edit
            .store(state.has_staged_edit(), Ordering::Relaxed);
        for change in &changes {
            match *change {
                Change::Joined { node, .. } | Change::Up { node, .. } => {
                    if let Ok(member) = state.member(node) {
                        names::register(&member.node);
                    }
                }
                Change::Down { node, .. } => self.reports.remove(node),
                Change::Removed { node } if node == self.proposals.node_id() => {
                    self.service.mark_node_removed();
                }
                _ => {}
            }
        }
        self.effects
            .perform(changes, replaced, state, &mut self.proposals);
    }

    /// Queues commands for one entry of the metadata log. The reply contains the result of the first one.
    pub fn request(&mut self, commands: Vec<Command>, reply: Reply) {
        let state = self.state_machine.state();
        let waits_for_store = self.proposals.checks_store || self.proposals.is_failed_over;
        if let [
            command @ (Command::Remove { .. }
            | Command::Replace { .. }
            | Command::StartFailover { .. }),
        ] = &commands[..]
            && waits_for_store
        {
            match state.check_command_of_down_node(self.node_id(), command) {
                Ok(()) => {
                    let proposal = Proposal::RemoveLost {
                        node: self.node_id(),
                        process: self.proposals.process(),
                        command: command.clone(),
                    };
                    return self.lost_members.push(proposal, reply);
                }
                // Refuse the command now instead of queueing it. Queued commands are only proposed once this node is
                // up, and it may be unable to come up until the command is applied.
                Err(refusal) => {
                    let _ = reply.send(Err(refusal));
                    return;
                }
            }
        }
        self.proposals.push_together(commands, reply);
    }

    /// Proposes the next batch for the metadata log if none is in flight: waiting commands, and
    /// changes of this node's subscriptions, file digests and readiness.
    pub fn prepare_next_proposal_batch(&mut self) {
        /// Maximum number of changed filters that are added to the waiting commands at once.
        const MAX_FILTERS: usize = 8 * 1024;
        if !self.proposals.can_propose() {
            return;
        }
        let state = self.state_machine.state();
        let Ok(member) = state.member(self.proposals.node_id()) else {
            return;
        };
        let store = member.store;
        if member.digests != self.digests {
            let digests = self.digests.clone();
            self.proposals.push(Command::Digests { digests }, None);
        }
        let (barrier, changed) = self.effects.interests.take_changes(MAX_FILTERS);
        if !changed.is_empty() {
            for (name, interest) in changed {
                let RouteName { filter, partition } = RouteName::parse(&name);
                let filter = filter.into();
                let route = match partition.map(Box::from) {
                    None => Command::Route {
                        store,
                        filter,
                        interest,
                    },
                    Some(partition) => Command::PartitionRoute {
                        store,
                        partition,
                        filter,
                        interest,
                    },
                };
                self.proposals.push(route, None);
            }
            self.proposals.record_last_subscription_change(barrier);
        } else if self.effects.must_propose_ready
            && self.retained_sync.may_serve
            && self.effects.sessions.is_cleanup_complete()
        {
            self.effects.must_propose_ready = false;
            self.proposals.push(Command::Ready, None);
        }
        self.proposals.prepare_batch(state.version());
    }

    /// Reports to other nodes which log entry this node has applied last. Wakes clients whose new
    /// subscriptions are now known to all nodes that are up.
    pub fn report_applied(&mut self) {
        let state = self.state_machine.state();
        let index = state.last_applied();
        if index > self.reported_index {
            self.reported_index = index;
            let routes = state.routes_hash();
            let applied = ControlFrame::Applied { index, routes };
            self.channel.send_to_each(self.live_peers(), &applied);
        }
        let others = self.live_peers().map(|node| self.reports.applied_by(node));
        let applied: Vec<_> = others.chain([index]).collect();
        self.barriers.release_subacks(&applied);
        let by_all = applied.iter().copied().min().unwrap_or_default();
        self.effects.claims.offline.set_applied_by_all(by_all);
    }

    /// Causes the next report of the last applied log entry to be sent even if it has not changed,
    /// because a node may have missed the last one.
    pub fn schedule_applied_index_resend(&mut self) {
        self.reported_index = 0;
    }

    /// Copies missing retained messages from other nodes.
    pub fn sync_retained(&mut self, is_disk_full: impl Fn(NodeId) -> bool, now: Instant) {
        if !self.proposals.is_up {
            // The metadata log has not marked this process as up, so it cannot propose changes.
            return;
        }
        let (state, me) = (self.state_machine.state(), self.proposals.node_id());
        // This precedes a handover, so that other nodes record the messages that it misses.
        let store = reliable_own_store(state, me, &self.router);
        self.effects.routing.set_retained_store(store);
        let command = self
            .retained_sync
            .poll(state, me, &self.reports.applied, is_disk_full, now);
        if let Some(command) = command {
            self.proposals.push(command, None);
        }
    }

    /// Returns the replicas on this node whose retained messages clients wait for.
    pub fn awaited_replicas(&self) -> Vec<AwaitedReplica> {
        if !self.proposals.is_up {
            return Vec::new();
        }
        let state = self.state_machine.state();
        self.retained_sync.awaited_replicas(state, self.node_id())
    }

    pub fn ticks(&self) -> &Ticks {
        self.router.ticks()
    }

    /// Stops serving clients that are still connected, because other nodes continue without this
    /// one.
    pub fn stop_serving(&self) {
        self.router.serve_until(Monotonic::default());
    }

    /// Disconnects all clients, because the leader is about to remove this node.
    pub fn prepare_removal(&self) {
        self.stop_serving();
        if self.service.update(false) != Some(ServiceChange::Interrupted) {
            return;
        }
        let message = if self.is_failover_instance() {
            tracing::info!("this failover instance is ending, disconnecting all clients");
            "the failover has ended"
        } else {
            tracing::info!(
                "this node is being removed from the cluster, disconnecting all clients"
            );
            REMOVED_MESSAGE
        };
        self.router
            .close_connections(ReasonCode::UseAnotherServer, message);
    }

    fn is_failover_instance(&self) -> bool {
        let state = self.state_machine.state();
        state.failover_parent(self.node_id()).is_some()
    }

    /// Stops serving clients if another node refuses a link because this node was removed. The links of a removed node
    /// often end before the node gets the log entry with its removal.
    pub fn stop_serving_if_removed(&self) {
        // A failover instance hands over its clients before it is removed.
        if self.is_failover_instance() || self.service.is_removed() {
            return;
        }
        if self.transport.is_refused_as_removed() {
            self.service.mark_node_removed();
            self.stop_serving();
            self.router
                .close_connections(ReasonCode::UseAnotherServer, REMOVED_MESSAGE);
        }
    }

    /// Allows this node to serve clients until its lease ends, if the metadata log has marked it
    /// as ready. `lease` is the duration of this node's leases.
    pub fn serve_until(&mut self, end: LeaseEnd, lease: Duration) {
        // A node without a link to another live node must not serve clients, because it may not
        // know that other nodes have taken over its client IDs.
        let may_serve = self.effects.is_ready
            && !self.service.is_removed()
            && !self.proposals.is_partitioned
            && self.effects.sessions.is_cleanup_complete();
        debug_assert!(
            !may_serve || self.state_machine.serves_own_session_store(),
            "each session store has one owner: this node serves clients, but another node owns its store"
        );
        let until = if may_serve { end.until } else { Monotonic(0) };
        self.router.serve_until(until);
        self.router.pause_outside(end.system_period_ms.into());
        self.lease_confirmed_at
            .store(end.confirmed_at.0, Ordering::Relaxed);
        let now = self.now();
        self.pauses.update(LeaseEnd { until, ..end }, lease, now);
        match self.service.update(until > now.monotonic) {
            Some(ServiceChange::Interrupted) => {
                if !self.proposals.is_partitioned {
                    let state = self.state_machine.state();
                    let missing = unreachable_members(state, &self.transport.status());
                    self.pauses.log_interruption(&missing, lease, now);
                }
                self.router
                    .close_connections(ReasonCode::UseAnotherServer, NODE_ISOLATED);
            }
            Some(ServiceChange::Resumed) => {
                tracing::info!("reconnected to the majority of the cluster");
            }
            None => {}
        }
    }

    /// Creates the error for a part of the metadata log that this version cannot decode.
    pub fn unreadable(&self, part: String, cause: DecodeError) -> MetadataError {
        let peers = self.transport.status().into_iter();
        let others = peers.filter_map(|peer| {
            let member = self.state_machine.state().member(peer.node).ok()?;
            let is_known = !peer.software.is_empty();
            is_known.then(|| format!("{} ({})", member.node.name, peer.software))
        });
        MetadataError::Unreadable(Unreadable {
            part,
            cause,
            others: others.collect(),
        })
    }
}

impl ConsensusHandler for LocalMember {
    fn send(&mut self, to: NodeId, outgoing: Outgoing) {
        match outgoing {
            // Raft repeats lost messages.
            Outgoing::Message(message) => self.channel.send(to, &ControlFrame::Raft { message }),
            Outgoing::Snapshot(message) => {
                self.snapshots
                    .start(to, self.state_machine.state(), message);
            }
        }
    }

    fn apply(&mut self, entry: Committed) -> Result<(), MetadataError> {
        let Committed::Proposal(index, bytes) = entry else {
            return Ok(());
        };
        // A leader may apply further entries between announcing a snapshot and encoding its state. A preloaded state is
        // ahead of its snapshot too.
        if index <= self.state_machine.state().last_applied() {
            return Ok(());
        }
        // If this node cannot decode the entry, newer nodes have applied it, because leaders only
        // accept proposals that they can decode. Skipping the entry would make this node differ
        // from them.
        let proposal = Proposal::decode(&bytes)
            .map_err(|cause| self.unreadable(format!("entry {index}"), cause))?;
        if let Some(stop) = PlannedStop::from_proposal(&proposal, self.state_machine.state()) {
            self.effects.directory.note_planned_stop(stop);
            let now = self.now().monotonic;
            self.stop_times
                .record(stop, self.state_machine.state(), now);
        }
        let sole_copies = UnreplicatedStores::of(self.state_machine.state());
        let removal_reply = self.lost_members.take_reply(&proposal);
        let Some(applied) = self.state_machine.apply(index, proposal) else {
            return Ok(());
        };
        if let Some(sequence) = applied.own_sequence
            && let Some(barrier) = self
                .proposals
                .complete_applied_batch(sequence, &applied.refused)
        {
            self.barriers
                .record_subscription_changes_logged(index, barrier);
        }
        // A process that is not up yet may be replaying old entries, and must not report old deletions as new.
        if self.proposals.is_up {
            for (store, owner) in sole_copies.stores_lost_in_state(self.state_machine.state()) {
                self.report_deleted_store(store, owner);
            }
        }
        self.perform(applied.changes, None);
        self.proposals.send_results();
        if let Some(reply) = removal_reply {
            let refusal = applied.refused.first().map(|(_, refusal)| *refusal);
            // The caller may have stopped waiting, so errors are ignored.
            let _ = reply.send(refusal.map_or(Ok(()), Err));
        }
        Ok(())
    }

    fn leadership_confirmed(&mut self, round: u64) {
        self.confirmed_rounds.push(round);
    }

    fn install_snapshot(&mut self, index: u64) -> Option<ClusterState> {
        let state = self.snapshots.take(index)?;
        self.replace_state(state);
        Some(self.state_machine.state().clone())
    }

    fn state(&self) -> &ClusterState {
        self.state_machine.state()
    }
}
