//! Tasks of a node that stays down while it checks its session store.

use std::time::{Duration, Instant};

use dunlin_meta::{MemberStatus, Proposal};

use super::Metadata;

/// Time after which a restarted node that is still checking its session store has its previous process marked as down,
/// which lets another node take over its sessions. A check that completes earlier causes no failover.
const EPOCH_END_DELAY: Duration = Duration::from_secs(1);

impl Metadata {
    /// While this node checks its session store at startup, detects whether another node has taken over the store, and
    /// after [`EPOCH_END_DELAY`] proposes to mark this node's previous process as down. Without a store check, the
    /// node's `Up` proposal does both.
    pub(super) fn poll_during_store_check(&mut self, now: Instant) {
        if !self.member.proposals.checks_store || !self.consensus.has_caught_up_since_start() {
            return;
        }
        if !self.member.proposals.is_failed_over {
            self.member.state_machine.detect_failover();
        }
        if now < *self.epoch_end_due.get_or_insert(now + EPOCH_END_DELAY) {
            return;
        }
        self.epoch_end_due = None;
        // The leader takes frames of this process as signs of life of the node, so it would never mark the node's
        // previous process as down by itself. This process must propose that.
        if let Some(proposal) = self.proposal_to_mark_previous_process_down() {
            self.propose(proposal.encode(), now);
        }
    }

    /// Records that the check of the session store is complete, so that this node may be marked as up.
    pub(super) fn finish_store_check(&mut self) {
        self.member.proposals.checks_store = false;
        self.member.effects.routing.links.set_lacks_store(false);
    }

    fn proposal_to_mark_previous_process_down(&self) -> Option<Proposal> {
        let node = self.member.node_id();
        let member = self.state().member(node).ok()?;
        if member.status == MemberStatus::Down {
            return None;
        }
        let epoch = member.epoch;
        Some(Proposal::Expire {
            node,
            epoch,
            lease_ms: self.state().lease(node).as_millis() as u64,
        })
    }
}
