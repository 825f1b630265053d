//! Collects the state of the metadata thread for other threads and for operators.

use std::time::{Duration, Instant};

use dunlin_meta::NodeId;

use super::Metadata;
use crate::metadata::view::ClusterView;
use crate::names::name_of_node;

/// Time without a Raft message after which the leader is no longer shown to operators. Learners
/// keep their leader until they hear from another one.
const MAX_LEADER_SILENCE: Duration = Duration::from_secs(4);

impl Metadata {
    pub(super) fn view(&self, now: Instant) -> ClusterView {
        let (state_machine, reports) = (&self.member.state_machine, &self.member.reports);
        let is_recent = |at: Instant| now.saturating_duration_since(at) < MAX_LEADER_SILENCE;
        let name =
            |node: &NodeId| name_of_node(&node.to_string()).unwrap_or_else(|| node.to_string());
        let awaited = self.consensus.awaited_nodes();
        ClusterView {
            me: self.member.node_id(),
            hears_leader: self.consensus.is_leader()
                || self.leader_contact.latest.is_some_and(is_recent),
            conditions: self.conditions.by_node.clone(),
            memory: self.conditions.memory.clone(),
            stalled: self.slow_disks.stalled(),
            damage: self.conditions.damage.clone(),
            state: state_machine.share_state(),
            leader: self.consensus.leader(),
            term: self.consensus.term(),
            voters: self.consensus.active_voters(),
            applied: reports.applied.clone(),
            clock_offsets_ms: self.peer_info.clock_offsets_ms.clone(),
            diverged: reports.diverged.clone(),
            deleted_stores: self
                .member
                .deleted_stores
                .recent(self.member.now().monotonic),
            stopped_for: self.member.stop_times.ages(self.member.now().monotonic),
            proposal_count: self.member.proposals.count,
            is_current: self.consensus.has_caught_up_since_start(),
            awaited_for_recovery: awaited.map(|nodes| nodes.iter().map(name).collect()),
            is_up: self.member.proposals.is_up,
            is_partitioned: self.member.proposals.is_partitioned,
            failover: state_machine.failover(),
            has_full_replica: state_machine.has_full_replica(),
            has_handed_over_retained: self.member.retained_sync.has_handed_over(),
            awaited_replicas: self.member.awaited_replicas(),
        }
    }
}
