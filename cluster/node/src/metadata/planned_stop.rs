//! Recognizes the log entry with which a node stops on purpose.

use dunlin_meta::{ClusterState, Command, Epoch, Incarnation, Proposal, StoreId};

/// Planned shutdown of the node that serves a session store. The cluster state doesn't distinguish it from a failure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedStop {
    pub store: StoreId,
    /// Incarnation (period of ownership) of the store that the shutdown ends.
    pub incarnation: Incarnation,
    /// Epoch of the node that stops.
    pub epoch: Epoch,
}

impl PlannedStop {
    /// Returns the stop of a node that marks itself as down in this proposal. `state` is the cluster state before it.
    pub fn from_proposal(proposal: &Proposal, state: &ClusterState) -> Option<Self> {
        let Proposal::Batch {
            node: proposer,
            commands,
            ..
        } = proposal
        else {
            return None;
        };
        let is_own_down =
            |command: &Command| matches!(command, Command::Down { node, .. } if node == proposer);
        if !commands.iter().any(is_own_down) {
            return None;
        }
        let member = state.member(*proposer).ok()?;
        Some(PlannedStop {
            store: member.store,
            incarnation: state.store(member.store)?.incarnation,
            epoch: member.epoch,
        })
    }

    /// Returns whether the node is still a member, and has not come up since.
    pub fn is_current(&self, state: &ClusterState) -> bool {
        let mut members = state.members();
        members.any(|member| member.store == self.store && member.epoch == self.epoch)
    }
}
