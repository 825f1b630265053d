//! Reports of missing links, by which two nodes decide which of them closes its clients.

use std::time::Instant;

use dunlin_meta::NodeId;

use super::Metadata;
use crate::control::effects::live_peers;
use crate::frames::control::ControlFrame;

impl Metadata {
    /// Closes the clients of this node if it has had no link to another live node for too long. Until then, reports the
    /// missing links.
    pub(super) fn check_links(&mut self, now: Instant) {
        let Some(leader) = self.leader else {
            return;
        };
        let me = self.member.node_id();
        let state = self.member.state_machine.state();
        let proposals = &mut self.member.proposals;
        let leases = state.members().map(|member| state.lease(member.node.id));
        let lease = leases.max().unwrap_or_default();
        self.reachability.update(live_peers(state, me), lease, now);
        self.reachability.check(leader, proposals, now);
        // A report can make the other node close its clients, which only helps if this node serves its own.
        if leader == me || proposals.is_partitioned || !self.member.service().is_ready() {
            return;
        }
        for report in self.reachability.take_due_reports(me, now) {
            self.channel.send(leader, &report);
        }
    }

    /// Records the report of a missing link if this node is its `target`, and otherwise forwards it.
    pub(super) fn receive_link_report(
        &mut self,
        origin: NodeId,
        target: NodeId,
        links: u16,
        now: Instant,
    ) {
        let me = self.member.node_id();
        if target == me {
            let is_serving = self.member.service().is_ready();
            self.reachability
                .record_report(me, is_serving, origin, links, now);
        } else {
            let report = ControlFrame::NoLink {
                origin,
                target,
                links,
            };
            self.channel.send(target, &report);
        }
    }
}
