//! Handling of frames on the control and bulk channels.

use std::time::Instant;

use dunlin_log::DiskState;
use dunlin_meta::{DecodeError, NodeId};

use super::Metadata;
use crate::frames::control::{BulkFrame, ControlFrame};
use crate::frames::decode;
use crate::metadata::consensus::{Received, Rejected};
use crate::metadata::error::MetadataError;

impl Metadata {
    pub(super) fn receive_control(
        &mut self,
        from: NodeId,
        frame: &[u8],
        now: Instant,
    ) -> Result<(), DecodeError> {
        let frame = decode(frame)?;
        let is_excluded = self.slow_disks.is_excluded(from);
        // Disk reports don't count as contact, because they also arrive from a node whose metadata thread hangs.
        if !is_excluded && !matches!(frame, ControlFrame::Disk { .. }) {
            self.leader_tasks.record_contact(from, now);
        }
        match frame {
            ControlFrame::Raft { message } => match self.consensus.receive(from, &message) {
                Ok(Received::Handled) => {
                    if self.consensus.leader() == Some(from) {
                        self.leader_contact
                            .record_leader_contact(self.consensus.term(), now);
                    }
                }
                Ok(Received::TransferRequest) => self.transfer_leadership(),
                Err(Rejected::Message(error)) => return Err(error),
                Err(Rejected::Entries(cause)) => {
                    self.failed = Some(self.member.unreadable("new entries".into(), cause));
                }
                Err(Rejected::Diverged(term)) => self.report_divergence(term),
            },
            ControlFrame::RequestLogStatus {} => {
                let status = self.consensus.log_status();
                self.channel.send(from, &ControlFrame::LogStatus { status });
            }
            ControlFrame::LogStatus { status } => self.consensus.receive_log_status(from, status),
            ControlFrame::Campaign {} => self.consensus.campaign_as_learner(),
            ControlFrame::Propose { proposal } => {
                if self.consensus.is_leader() {
                    self.rounds.add(from, proposal, now);
                }
            }
            ControlFrame::Applied { index, routes } => {
                let state = self.member.state_machine.state();
                self.member.reports.record(from, index, routes, state);
            }
            ControlFrame::Disk {
                is_slow,
                is_stalled,
            } => {
                let disk = DiskState {
                    is_slow,
                    is_stalled,
                };
                self.slow_disks.record(from, disk, now);
                self.member.ticks().note_activity();
            }
            // No lease may begin after the last recorded contact, and no contact is recorded for an excluded node.
            ControlFrame::Renew { .. } if is_excluded => {}
            ControlFrame::Renew { epoch, asked_at } => {
                let state = self.member.state_machine.state();
                self.lease.request(from, epoch, asked_at, state);
            }
            ControlFrame::LeaderSilence { term, silent_ms } => {
                self.receive_last_leader_contact_report(from, term, silent_ms, now);
            }
            ControlFrame::Renewed { epoch, asked_at } => {
                // A lease that an earlier process requested is ignored, because its start refers to
                // another clock.
                let proposals = &self.member.proposals;
                if proposals.is_up && epoch == proposals.epoch {
                    self.lease.renew(asked_at);
                }
            }
            ControlFrame::Revoke { term, number } => self.release_lease(from, term, number, now),
            ControlFrame::Released { term, number } => {
                self.receive_lease_release(from, term, number, now)
            }
            ControlFrame::NoLink {
                origin,
                target,
                links,
            } => self.receive_link_report(origin, target, links, now),
            ControlFrame::Condition { condition } => {
                if self.conditions.by_node.get(&from) != Some(&condition) {
                    self.member.ticks().note_activity();
                }
                self.conditions.record(from, condition);
            }
            ControlFrame::Memory { memory } => drop(self.conditions.memory.insert(from, memory)),
            ControlFrame::Damage { text } => drop(self.conditions.damage.insert(from, text)),
            ControlFrame::Clock { unix_ms } => {
                let missed = self.peer_info.receive_time(from, unix_ms);
                self.lease
                    .record_suspected_suspension(missed, self.member.now().monotonic);
            }
            frame => {
                let state = self.member.state_machine.state();
                self.peer_info.receive(from, frame, state);
            }
        }
        Ok(())
    }

    /// Handles a part of a snapshot or of the retained messages. An invalid frame cancels the snapshot in transit.
    pub(super) fn receive_bulk(&mut self, from: NodeId, frame: &[u8], now: Instant) {
        let frame = decode(frame);
        let content = match frame {
            Ok(BulkFrame::SnapshotChunk { .. } | BulkFrame::SnapshotEnd { .. }) => {
                "a metadata snapshot"
            }
            Ok(_) => "a page of retained messages",
            Err(_) => "a bulk transfer",
        };
        if let Err(error) = frame.and_then(|frame| self.apply_bulk(from, frame, now)) {
            self.member.snapshots.cancel();
            tracing::warn!(node = %from, %error, "cannot read {content} from another node, because the data is incomplete or malformed: ignoring it, so this node lacks the data until the transfer is repeated");
        }
    }

    /// Stops this node, because its log contradicts that of the leader with this term.
    fn report_divergence(&mut self, term: u64) {
        let members = self.state().members().map(|member| member.node.clone());
        let others = members
            .filter(|it| it.id != self.member.node_id())
            .collect();
        self.failed = Some(MetadataError::Diverged { term, others });
    }

    fn apply_bulk(
        &mut self,
        from: NodeId,
        frame: BulkFrame,
        now: Instant,
    ) -> Result<(), DecodeError> {
        match frame {
            BulkFrame::SnapshotChunk { chunk } => {
                if !self.member.snapshots.incoming.is_next(&chunk) {
                    return Err(DecodeError("missing chunks"));
                }
                if let Err(cause) = self.member.snapshots.incoming.add(&chunk) {
                    self.failed = Some(self.member.unreadable("a snapshot".into(), cause));
                }
                Ok(())
            }
            BulkFrame::SnapshotEnd { message } => {
                let state = self.member.snapshots.finish()?;
                match self.consensus.receive_snapshot(from, &message) {
                    Ok(Some(index)) => self.member.snapshots.keep(index, state),
                    Ok(None) => {}
                    Err(Rejected::Diverged(term)) => self.report_divergence(term),
                    Err(Rejected::Message(cause) | Rejected::Entries(cause)) => return Err(cause),
                }
                Ok(())
            }
            // The page is repeated. A process that isn't up may still be repairing its store, and must not write to it.
            BulkFrame::PushRetained { .. } if !self.member.proposals.is_up => Ok(()),
            retained => self.member.retained_sync.receive(from, retained, now),
        }
    }
}
