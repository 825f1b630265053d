//! Keeps the process [busy](dunlin_router::Ticks) while the cluster changes, so that the tasks that poll a
//! [view](crate::ClusterView) react within their usual intervals.

use dunlin_meta::MemberStatus;

use super::Metadata;
use crate::messages::link::Stage;
use crate::metadata::handle::MetadataEvent;

impl Metadata {
    /// Notes activity if the applied log entry or the leader has changed since the last call.
    pub(super) fn note_progress(&mut self) {
        let progress = (self.state().last_applied(), self.term, self.leader);
        if std::mem::replace(&mut self.noted_progress, progress) != progress {
            self.member.ticks().note_activity();
        }
    }

    /// Notes activity unless the event also occurs in an idle cluster. Frames are judged by their effects.
    pub(super) fn note_event(&self, event: &MetadataEvent) {
        let is_routine = matches!(
            event,
            MetadataEvent::Activity
                | MetadataEvent::Frame(..)
                | MetadataEvent::GetView(_)
                | MetadataEvent::SetDamage(_)
                | MetadataEvent::SetDigests(_)
                | MetadataEvent::SetMemory(_)
        );
        if !is_routine {
            self.member.ticks().note_activity();
        }
    }

    /// Notes activity while other tasks may be waiting for a timeout, or for a change that causes no event.
    pub(super) fn note_unsettled_state(&self) {
        let member = &self.member;
        let links = member.effects.routing.links.load();
        let is_settled = member.proposals.is_up
            && !member.proposals.is_partitioned
            && member.state_machine.failover().is_none()
            && self.shutdown_deadline.is_none()
            && self
                .state()
                .members()
                .all(|other| other.status == MemberStatus::Ready)
            && links.values().all(|link| link.stage() == Stage::Direct)
            && self.slow_disks.stalled().is_empty()
            && member.awaited_replicas().is_empty();
        if !is_settled {
            member.ticks().note_activity();
        }
    }
}
