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

    /// Records the beginning of an incident, unless the node is a failover instance that has been replaced. Such an
    /// instance may still run, but it serves no store, and nothing would end its incident.
    pub(super) fn begin_incident(&mut self, index: NodeIndex, kind: IncidentKind) {
        if !self.nodes[index].is_in(Phase::Over) {
            self.incidents.begin(index, kind, self.now);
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
            if self.is_leaving_after_planned_stop(index) {
                // This outage belongs to the removal, which is no handover, so nodes need not hold CONNECTs.
                self.planned_stop = None;
            }
            self.incidents.begin(index, IncidentKind::Outage, self.now);
        } else {
            self.incidents.end(index, IncidentKind::Outage, self.now);
        }
        self.log(|| format!("node {index} has an outage: {has_outage}"));
    }

    /// Returns whether a node is being removed, and has already had the outage of its planned stop.
    fn is_leaving_after_planned_stop(&self, index: NodeIndex) -> bool {
        let Some(stop) = self.planned_stop.as_ref().filter(|it| it.node == index) else {
            return false;
        };
        let id = self.nodes[index].id();
        let mut since_stop = self.incidents.during(stop.started_at, self.now);
        self.state().is_some_and(|state| state.is_leaving(id))
            && since_stop.any(|it| it.node == index && it.kind == IncidentKind::Outage)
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
            if is_down && !node.is_marked_down {
                node.marked_down_at = self.now;
            }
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cluster::node::{Instance, SimulatedNode};
    use crate::environment::{Environment, Settings};
    use crate::features::Features;
    use crate::machine::Loader;
    use crate::network::NetworkConditions;
    use crate::rng::Rng;

    const INSTANCE: NodeIndex = 1;

    /// Returns a cluster of one machine, with a failover instance that has been started.
    fn cluster_with_instance(phase: Phase) -> Cluster {
        let settings = Settings::random(&mut Rng::new(1), Features::default());
        let conditions = NetworkConditions {
            delay: Duration::from_millis(1),
            max_frames_in_flight: 20,
            bulk_bytes_per_second: 1 << 20,
            message_bytes_per_second: None,
        };
        let mut cluster = Cluster::new(1, Environment::new(1, settings, conditions, None));
        let store = StoreId::new(1).expect("the number is valid");
        let info = cluster.environment.new_node("instance".into());
        let mut node = SimulatedNode::new(info, 0, Some(Instance { store, phase }));
        let disk = cluster.machines[0].machine.data.borrow().own.store.clone();
        node.loader = Some(Box::new(Loader::new(disk, &cluster.environment)));
        cluster.nodes.push(node);
        cluster
    }

    #[test]
    fn stop_of_an_instance_is_only_an_incident_until_it_is_replaced() {
        let mut serving = cluster_with_instance(Phase::Started);
        serving.begin_incident(INSTANCE, IncidentKind::Stopping);
        assert!(!serving.is_settled());

        let mut replaced = cluster_with_instance(Phase::Over);
        replaced.begin_incident(INSTANCE, IncidentKind::Stopping);
        assert!(replaced.is_settled());
    }

    #[test]
    fn cluster_settles_after_a_replaced_instance_has_exited_with_a_stuck_disk() {
        let mut cluster = cluster_with_instance(Phase::Over);
        cluster.set_slow(0, true);
        assert!(!cluster.is_settled());

        cluster.stop_process(INSTANCE);
        cluster.set_slow(0, false);
        cluster.now += 2 * GRACE_TIME;
        assert!(cluster.is_settled());
    }
}
