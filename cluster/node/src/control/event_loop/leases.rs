//! Requests for this node's lease, and grants and revocations of leases on the leader.

use std::time::{Duration, Instant};

use dunlin_meta::NodeId;

use super::Metadata;
use crate::frames::control::ControlFrame;

impl Metadata {
    /// Decides which nodes get no lease because of their disks, and gives up the leadership if this node is slow.
    pub(super) fn check_disks(&mut self, now: Instant) {
        let me = self.member.node_id();
        let state = self.member.state_machine.state();
        let voters = self.consensus.active_voters();
        for node in self.slow_disks.update(state, &voters, now) {
            self.leader_tasks.record_contact(node, now);
        }
        self.member.proposals.is_too_slow = self.slow_disks.is_excluded(me);
        if self.consensus.is_leader()
            && let Some(voter) = self
                .slow_disks
                .replacement_for_slow_leader(state, &voters, me)
        {
            self.consensus.transfer_leadership(voter);
        }
    }

    /// Requests this node's lease together with a heartbeat or its response. On the leader, the heartbeats also confirm
    /// all waiting requests. Call it before Raft sends its messages.
    pub(super) fn request_lease_with_heartbeat(&mut self) {
        if !self.consensus.take_heartbeat() {
            return;
        }
        self.lease.note_heartbeat(self.member.now().monotonic);
        self.request_lease();
        if self.consensus.is_leader() {
            self.lease.begin_heartbeat_round(&mut self.consensus);
        }
    }

    /// Requests this node's lease if that is due. On the leader, starts a round of heartbeats if a request is urgent.
    pub(super) fn request_lease(&mut self) {
        let (me, epoch) = (self.member.node_id(), self.member.proposals.epoch);
        let now = self.member.now();
        if self.member.proposals.is_up
            && let Some(leader) = self.consensus.leader()
            && let Some(asked_at) = self.lease.start_request_if_due(now)
        {
            if leader == me {
                let state = self.member.state_machine.state();
                self.lease.request(me, epoch, asked_at, state);
            } else {
                self.channel
                    .send(leader, &ControlFrame::Renew { epoch, asked_at });
            }
        }
        if !self.consensus.is_leader() {
            self.lease.clear_requests();
        } else if self.lease.is_round_urgent() {
            self.lease.begin_heartbeat_round(&mut self.consensus);
        }
    }

    /// Grants the leases that a majority has confirmed, and lets this node serve clients only until its own lease ends.
    /// Call it after all committed entries are applied.
    pub(super) fn renew_leases(&mut self) {
        let me = self.member.node_id();
        let state = self.member.state_machine.state();
        for round in std::mem::take(&mut self.member.confirmed_rounds) {
            for (node, epoch, asked_at) in self.lease.confirm_round(round) {
                if !self.leader_tasks.expiry.may_renew_lease(node, epoch, state)
                    || self.leader_tasks.revocations.contains(node)
                {
                    continue;
                }
                if node == me {
                    self.lease.renew(asked_at);
                } else {
                    self.channel
                        .send(node, &ControlFrame::Renewed { epoch, asked_at });
                }
            }
        }
        if self.shutdown_deadline.is_some() {
            return;
        }
        self.lease.update_duration(state, me);
        let end = self
            .lease
            .current_lease_end(&self.consensus, me, self.member.now());
        self.member.serve_until(end, self.lease.duration());
        let (state, proposals) = (
            self.member.state_machine.state(),
            &mut self.member.proposals,
        );
        if proposals.is_up
            && let Some(command) =
                self.lease
                    .command_to_announce_lease_duration(state, me, proposals.epoch)
        {
            proposals.push(command, None);
        }
    }

    /// Asks the members that this leader is about to remove to end their leases, so that it needn't wait for the
    /// expiry.
    pub(super) fn send_revocations(&self) {
        if !self.consensus.is_leader() {
            return;
        }
        let term = self.consensus.term();
        for (node, number) in self
            .leader_tasks
            .revocations
            .unanswered_revocation_numbers(self.state())
        {
            self.channel
                .send(node, &ControlFrame::Revoke { term, number });
        }
    }

    /// Ends this node's lease at the request of the leader of `term`, and confirms this once the replicas have all
    /// changes. The leader repeats its request at each tick.
    pub(super) fn release_lease(&mut self, leader: NodeId, term: u64, number: u64, now: Instant) {
        if term != self.consensus.term() {
            return;
        }
        self.lease.release();
        self.member.prepare_removal();
        let router = &self.member.router;
        let recorded = router.last_recorded_log_position();
        router.expedite(recorded);
        let committed = router.last_committed();
        if self
            .final_commit
            .is_over((term, number), recorded, committed, now)
        {
            self.channel
                .send(leader, &ControlFrame::Released { term, number });
        }
    }

    pub(super) fn receive_lease_release(
        &mut self,
        from: NodeId,
        term: u64,
        number: u64,
        now: Instant,
    ) {
        if term != self.consensus.term() || !self.consensus.is_leader() {
            return;
        }
        let me = self.member.node_id();
        let state = self.member.state_machine.state();
        self.leader_tasks.revocations.record_release(from, number);
        self.leader_tasks
            .propose_deferred(&mut self.consensus, state, me, now);
    }

    /// Tells a new leader when this node has last heard from an earlier one. Without the report, the leader waits for
    /// longer before it marks nodes as down.
    pub(super) fn report_leader_silence(&mut self, now: Instant) {
        self.leader_tasks.note_election(&self.consensus);
        let (me, term) = (self.member.node_id(), self.term);
        let (Some(leader), Some(contact)) = (
            self.leader,
            self.leader_contact.last_contact_before_term(term),
        ) else {
            return;
        };
        let silent_ms = (now - contact).as_millis() as u64;
        let frame = ControlFrame::LeaderSilence { term, silent_ms };
        if leader == me {
            self.receive_last_leader_contact_report(me, term, silent_ms, now);
        } else {
            self.channel.send(leader, &frame);
        }
    }

    pub(super) fn receive_last_leader_contact_report(
        &mut self,
        from: NodeId,
        term: u64,
        silent_ms: u64,
        now: Instant,
    ) {
        if let Some(contact) = now.checked_sub(Duration::from_millis(silent_ms)) {
            let expiry = &mut self.leader_tasks.expiry;
            expiry.record_contact_with_previous_leader(from, term, contact);
        }
    }
}
