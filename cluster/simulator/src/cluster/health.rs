//! Observes when faults and outages of nodes begin and end.

use dunlin_meta::MemberStatus;

use super::Cluster;
use super::machine::Membership;
use crate::incidents::{IncidentKind, MachineIndex};
use crate::process::Process;
use crate::time::SimTime;

impl Cluster {
    /// Returns whether no node has a fault or an outage.
    pub fn is_healthy(&self) -> bool {
        let mut machines = self.machines.iter();
        machines.all(|machine| !machine.has_fault && !machine.has_outage)
    }

    pub(super) fn record_fault(&mut self, index: MachineIndex) {
        self.planned_stop = None;
        let machine = &mut self.machines[index];
        if matches!(machine.membership, Membership::Member) {
            machine.has_fault = true;
            self.incidents.begin(index, IncidentKind::Fault, self.now);
        }
    }

    /// Returns whether a node serves clients, has a working disk, and has links to all running nodes.
    fn has_recovered(&self, index: MachineIndex) -> bool {
        let machine = &self.machines[index];
        let mut others = self.machines.iter().filter(|it| it.is_running());
        machine.is_running()
            && !machine.has_outage
            && machine.healthy_since != SimTime::MAX
            && !machine.process.as_ref().is_some_and(Process::is_stopping)
            && others.all(|other| {
                let (one, other) = (machine.info.id, other.info.id);
                one == other || self.network.is_linked(one, other)
            })
    }

    /// Records the beginning or end of a node's outage.
    pub(super) fn update_outage(&mut self, index: MachineIndex) {
        let machine = &mut self.machines[index];
        let may_serve = machine.process.as_ref().is_some_and(Process::may_serve);
        let has_outage = machine.is_marked_down || !may_serve;
        if std::mem::replace(&mut machine.has_outage, has_outage) == has_outage {
            return;
        }
        self.incidents.end(index, IncidentKind::Stopping, self.now);
        if has_outage {
            self.incidents.begin(index, IncidentKind::Outage, self.now);
        } else {
            self.incidents.end(index, IncidentKind::Outage, self.now);
        }
        self.log(|| format!("node {index} has an outage: {has_outage}"));
    }

    /// Updates which nodes are marked as down, after a node has applied a new entry of the Raft log.
    pub(super) fn update_members(&mut self) {
        for index in 0..self.machines.len() {
            let machine = &mut self.machines[index];
            let newest = self.history.values().next_back();
            if let Some(member) = newest.and_then(|state| state.member(machine.info.id).ok()) {
                machine.is_marked_down = member.status == MemberStatus::Down;
                machine.has_missed_lease_end &= machine.is_marked_down;
                self.update_outage(index);
            }
        }
    }

    /// Records the end of the faults from which nodes have recovered.
    pub(super) fn end_recovered_faults(&mut self) {
        for index in 0..self.machines.len() {
            if self.machines[index].has_fault && self.has_recovered(index) {
                self.machines[index].has_fault = false;
                self.incidents.end(index, IncidentKind::Fault, self.now);
            }
        }
    }
}
