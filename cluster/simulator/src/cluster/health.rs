//! Observes when faults and outages of nodes begin and end.

use dunlin_meta::{MemberStatus, Refusal, StoreId};

use super::Cluster;
use super::node::Phase;
use crate::incidents::{GRACE_TIME, IncidentKind, MachineIndex, NodeIndex};
use crate::process::Process;

impl Cluster {
    /// Returns whether no node has a fault or an outage, and no failover instance is starting.
    pub fn is_healthy(&self) -> bool {
        let mut nodes = self.nodes.iter();
        nodes.all(|node| !node.has_fault && !node.has_outage && !node.is_in(Phase::Starting))
    }

    /// Returns whether no node has had an incident for a while.
    pub fn is_settled(&self) -> bool {
        let since = self.now.saturating_sub(GRACE_TIME);
        self.is_healthy() && self.incidents.during(since, self.now).next().is_none()
    }

    /// Returns whether the owner of a store serves clients.
    pub fn is_served(&self, store: StoreId) -> bool {
        let owner = self.owner_of(store).map(|owner| &self.nodes[owner]);
        owner.is_some_and(|it| !it.has_outage && it.running().is_some_and(Process::may_serve))
    }

    /// Returns whether clients can reach a node. A failover instance has no listeners, so it needs a link for relays.
    pub fn is_reachable_for_clients(&self, index: NodeIndex) -> bool {
        let node = &self.nodes[index];
        let mut others = self.regular_nodes().iter();
        node.instance.is_none() || others.any(|it| self.network.is_linked(node.id(), it.id()))
    }

    /// Records that a fault affects all nodes on a machine.
    pub(super) fn record_fault(&mut self, machine: MachineIndex) {
        (self.planned_stop, self.crashed_alone) = (None, None);
        if self.machines[machine].is_member() {
            for index in self.nodes_on(machine) {
                self.record_node_fault(index);
            }
        }
    }

    pub(super) fn record_node_fault(&mut self, index: NodeIndex) {
        let node = &mut self.nodes[index];
        if !node.is_in(Phase::Over) {
            (self.planned_stop, self.crashed_alone) = (None, None);
            node.has_fault = true;
            self.incidents.begin(index, IncidentKind::Fault, self.now);
        }
    }

    /// Returns whether a node serves clients, has a working disk, and has links to all running members.
    fn has_recovered(&self, index: NodeIndex) -> bool {
        let node = &self.nodes[index];
        let mut others = self
            .nodes
            .iter()
            .filter(|it| it.is_running() && !it.is_in(Phase::Over));
        node.running().is_some_and(|process| !process.is_stopping())
            && !node.has_outage
            && !node.is_in(Phase::Starting)
            && self.machines[node.machine].healthy_since <= self.now
            && others.all(|other| {
                node.id() == other.id() || self.network.is_linked(node.id(), other.id())
            })
    }

    /// Records the beginning or end of a node's outage.
    pub(super) fn update_outage(&mut self, index: NodeIndex) {
        let node = &mut self.nodes[index];
        let process = node.process.as_ref();
        let may_serve =
            process.is_some_and(|process| process.may_serve() && !process.is_loading_plugins());
        let has_outage = node.is_marked_down || !may_serve;
        if node.is_in(Phase::Starting) && !has_outage {
            node.set_phase(Phase::Started);
        }
        if node.is_in(Phase::Starting)
            || node.is_in(Phase::Over)
            || std::mem::replace(&mut node.has_outage, has_outage) == has_outage
        {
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
        for index in 0..self.nodes.len() {
            let is_down = match self
                .state()
                .map(|state| state.member(self.nodes[index].id()))
            {
                Some(Ok(member)) => member.status == MemberStatus::Down,
                Some(Err(Refusal::Removed)) => true,
                _ => continue,
            };
            let node = &mut self.nodes[index];
            node.is_marked_down = is_down;
            node.has_missed_lease_end &= is_down;
            self.update_outage(index);
        }
    }

    /// Ends the recorded fault of each node that has recovered. Also ends all recorded incidents of each failover
    /// instance that has been removed for good.
    pub(super) fn end_recovered_faults(&mut self) {
        for index in 0..self.nodes.len() {
            if self.is_replaced(index) {
                let node = &mut self.nodes[index];
                node.set_phase(Phase::Over);
                (node.has_fault, node.has_outage) = (false, false);
                self.incidents.end_all(index, self.now);
            } else if self.nodes[index].has_fault && self.has_recovered(index) {
                self.nodes[index].has_fault = false;
                self.incidents.end(index, IncidentKind::Fault, self.now);
            }
        }
    }

    /// Returns whether a failover instance has just been removed for good: another node serves its store, or the store
    /// was deleted.
    fn is_replaced(&self, index: NodeIndex) -> bool {
        let node = &self.nodes[index];
        let instance = node
            .instance
            .filter(|it| it.phase != Phase::Over && node.is_marked_down);
        instance.zip(self.state()).is_some_and(|(instance, state)| {
            state.member(node.id()).is_err()
                && (state.store(instance.store).is_none() || self.is_served(instance.store))
        })
    }
}
