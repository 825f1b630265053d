//! Handling of the events that other threads send to the metadata thread.

use std::time::Instant;

use dunlin_log::DiskState;
use dunlin_meta::Command;
use dunlin_peer::Channel;

use super::{Metadata, SHUTDOWN_TIMEOUT};
use crate::metadata::handle::MetadataEvent;

impl Metadata {
    pub(super) fn handle(&mut self, event: MetadataEvent, now: Instant) {
        self.note_event(&event);
        match event {
            MetadataEvent::Frame(from, Channel::Control, frame) => {
                if let Err(error) = self.receive_control(from, &frame, now) {
                    tracing::warn!(node = %from, %error, "cannot decode a cluster control message from another node, ignoring it: update the older of the two nodes");
                }
            }
            MetadataEvent::Frame(from, _, frame) => self.receive_bulk(from, &frame, now),
            MetadataEvent::Connected(node) => {
                self.reachability.connected(node);
                self.conditions.schedule_resend_for_new_link();
                self.consensus.send_heartbeats();
                self.member.effects.connected(node);
                let addresses = self.member.proposals.addresses();
                let state = self.member.state_machine.state();
                self.peer_info.connected(node, addresses, state);
                self.member.schedule_applied_index_resend();
            }
            MetadataEvent::Disconnected(node) => {
                self.reachability.disconnected(node);
                self.member.stop_serving_if_removed();
                self.slow_disks.record(node, DiskState::default(), now);
                self.member.effects.wills.peer_disconnected(node);
                self.peer_info.disconnected(node);
                self.conditions.disconnected(node);
                self.member.reports.diverged.remove(&node);
                self.consensus.report_unreachable(node);
                self.member.snapshots.disconnected(node);
                self.member.snapshots.cancel();
            }
            // Changes of subscriptions are announced, and fetches sent, after all events are handled.
            MetadataEvent::SubscriptionsChanged | MetadataEvent::RetainedFetchOrdered => {}
            MetadataEvent::RetainedOfReplica(replica, messages) => {
                self.member.retained_sync.add_replica(replica, messages);
            }
            MetadataEvent::SetDigests(digests) => self.member.digests = digests,
            MetadataEvent::UpdateDigests(digests) => self.member.digests.extend(digests),
            MetadataEvent::SetCondition(condition) => {
                self.conditions.record(self.member.node_id(), condition);
            }
            MetadataEvent::SetDisk(disk) => {
                self.slow_disks.record(self.member.node_id(), disk, now)
            }
            MetadataEvent::SetDamage(text) => {
                let state = self.member.state_machine.state();
                self.conditions.report_damage(text, state);
            }
            MetadataEvent::SetMemory(memory) => {
                let state = self.member.state_machine.state();
                self.conditions.report_memory(memory, state);
            }
            MetadataEvent::Command(command) => self.member.proposals.push(command, None),
            MetadataEvent::Request(commands, reply) => self.member.request(commands, reply),
            MetadataEvent::ProcessEnded(node, epoch) => {
                // Another node may have got the exit notice earlier, and may already have marked the exited node as
                // down.
                if let Some(epoch) = epoch {
                    let down = Command::Down { node, epoch };
                    self.member.proposals.push(down, self.exits.add(node));
                }
                self.consensus.process_exited(node);
                // Close the link to the exited node now, so that clients relayed to it needn't wait for a timeout. Skip
                // this for a planned shutdown: that node closes its links itself.
                let (member, directory) =
                    (self.state().member(node), &self.member.effects.directory);
                if !member.is_ok_and(|member| directory.has_shut_down_gracefully(member)) {
                    self.transport.peer_exited(node);
                }
            }
            MetadataEvent::Suspected(node) => self.consensus.suspect(node),
            MetadataEvent::WaitUntilLogged(reply) => {
                self.member.barriers.reply_when_subscriptions_logged(reply)
            }
            MetadataEvent::GetView(reply) => {
                // The caller may have stopped waiting, so errors are ignored.
                let _ = reply.send(self.view(now));
            }
            MetadataEvent::AdoptTables(tables, reply) => {
                self.member.adopt_tables(&tables);
                // The caller may have stopped waiting, so errors are ignored.
                let _ = reply.send(tables);
            }
            MetadataEvent::ReleaseMemory => dunlin_allocator::release_unused(),
            MetadataEvent::TransferLeadership => self.transfer_leadership(),
            MetadataEvent::AuthorityReplaced => {
                let state = self.member.state_machine.state();
                self.peer_info.announce_trust(state);
            }
            MetadataEvent::Repair {
                is_log_damaged,
                reply,
            } => {
                let state = self.member.state_machine.state();
                if is_log_damaged && let Err(error) = self.consensus.rewrite_log(state) {
                    self.failed = Some(error.into());
                    return;
                }
                // The caller may have stopped waiting, so errors are ignored.
                let _ = reply.send(self.roster.repair());
            }
            MetadataEvent::Activity => {}
            MetadataEvent::ComeUp => self.finish_store_check(),
            MetadataEvent::Stop => self.shut_down(now),
        }
    }

    /// Transfers leadership of the metadata log to another voter. If this node is not the leader,
    /// requests this from the leader.
    pub(super) fn transfer_leadership(&mut self) {
        let me = self.member.node_id();
        if !self.consensus.is_leader() {
            self.consensus.request_leadership_transfer();
        } else if let Some(other) = self.leader_tasks.successor(&self.consensus, &[me]) {
            self.consensus.transfer_leadership(other);
        }
    }

    /// Starts the shutdown of this node. Proposes to mark it as down, so that other nodes do not
    /// have to wait for its lease to expire.
    fn shut_down(&mut self, now: Instant) {
        if self.consensus.is_leader() {
            self.transfer_leadership();
        }
        let proposals = &mut self.member.proposals;
        let (node, epoch) = (proposals.node_id(), proposals.epoch);
        proposals.is_leaving = true;
        proposals.push(Command::Down { node, epoch }, None);
        self.member.stop_serving();
        self.shutdown_deadline = Some(now + SHUTDOWN_TIMEOUT);
    }
}
