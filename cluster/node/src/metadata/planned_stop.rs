//! Recognizes the log entry with which a node stops on purpose.

use std::collections::BTreeMap;
use std::time::Duration;

use dunlin_meta::{ClusterState, Command, Epoch, Incarnation, Proposal, StoreId};
use dunlin_time::Monotonic;

/// Planned shutdown of the node that serves a session store. The cluster state doesn't distinguish it from a failure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedStop {
    pub store: StoreId,
    /// Incarnation (period of ownership) of the store that the shutdown ends.
    pub incarnation: Incarnation,
    /// Epoch of the node that stops.
    pub epoch: Epoch,
}

/// Times at which this process has learned of planned stops, by the epoch that they have ended. At most one per member.
#[derive(Default)]
pub(crate) struct StopTimes(BTreeMap<Epoch, Monotonic>);

impl StopTimes {
    /// Records a stop, and forgets those of nodes that have come up again or were removed.
    pub fn record(&mut self, stop: PlannedStop, state: &ClusterState, now: Monotonic) {
        self.0
            .retain(|epoch, _| state.members().any(|member| member.epoch == *epoch));
        self.0.entry(stop.epoch).or_insert(now);
    }

    /// Returns the time since each stop.
    pub fn ages(&self, now: Monotonic) -> BTreeMap<Epoch, Duration> {
        self.0
            .iter()
            .map(|(epoch, at)| (*epoch, now - *at))
            .collect()
    }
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
