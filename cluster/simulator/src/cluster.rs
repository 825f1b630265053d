//! The simulated machines with their nodes, and the simulated time.

mod copies;
mod faults;
mod health;
#[cfg(test)]
mod idle_tests;
mod machine;
mod membership;
mod node;
mod planned_stop;
mod processes;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_meta::{ClusterState, Member, NodeId, StoreId};

use crate::environment::Environment;
use crate::incidents::{Incidents, MachineIndex, NodeIndex};
use crate::machine::Machine;
use crate::network::{Departure, Network};
use crate::process::Process;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};
use copies::Copies;
pub use copies::MachineLossEffect;
pub use machine::LogId;
use machine::MachineState;
pub use node::SimulatedNode;
use planned_stop::PlannedStop;

pub struct Cluster {
    pub now: SimTime,
    pub environment: Rc<Environment>,
    pub machines: Vec<MachineState>,
    /// The regular node of each machine, followed by all failover instances that have ever been started.
    pub nodes: Vec<SimulatedNode>,
    pub network: Arc<Network>,
    /// When the network last became fully connected. `SimTime::MAX` while some nodes cannot reach each other.
    pub connected_since: SimTime,
    pub incidents: Incidents,
    /// The last planned stop, if it began in a healthy cluster and no other fault has followed.
    pub planned_stop: Option<PlannedStop>,
    /// The node whose crash is currently the only fault in an otherwise healthy cluster. Reset to `None` when that node
    /// restarts or another fault is injected.
    pub crashed_alone: Option<NodeIndex>,
    pub copies: Copies,
    /// Wills of clean sessions that were published in the latest step: the node, and the number of the will.
    pub published_wills: Vec<(NodeIndex, u64)>,
    /// Cluster states by index of the Raft log. All nodes must have the same state at the same index.
    history: BTreeMap<u64, ClusterState>,
    pub verbose: bool,
}

impl Cluster {
    /// Creates a cluster of machines on which no process runs yet.
    pub fn new(machines: usize, environment: Environment) -> Self {
        let environment = Rc::new(environment);
        let machines: Vec<_> = (0..machines)
            .map(|index| Machine::new(index, &environment))
            .collect();
        let node =
            |it: &Machine| SimulatedNode::new(it.data.borrow().own.info.clone(), it.index, None);
        Cluster {
            now: SimTime::ZERO,
            nodes: machines.iter().map(node).collect(),
            machines: machines.into_iter().map(MachineState::new).collect(),
            network: environment.network.clone(),
            environment,
            connected_since: SimTime::ZERO,
            incidents: Incidents::default(),
            planned_stop: None,
            crashed_alone: None,
            copies: Copies::default(),
            published_wills: Vec::new(),
            history: BTreeMap::new(),
            verbose: false,
        }
    }

    pub fn log(&self, what: impl FnOnce() -> String) {
        if self.verbose {
            println!("{:>9.3} {}", self.now.as_secs_f64(), what());
        }
    }

    /// Returns the newest cluster state on any node.
    pub fn state(&self) -> Option<&ClusterState> {
        self.history.values().next_back()
    }

    /// Returns the nodes that are not failover instances. Each has the same index as its machine.
    pub fn regular_nodes(&self) -> &[SimulatedNode] {
        &self.nodes[..self.machines.len()]
    }

    pub fn index_of(&self, id: NodeId) -> Option<NodeIndex> {
        self.nodes.iter().position(|node| node.id() == id)
    }

    /// Returns the store that belongs to a regular node, or that a failover instance serves.
    pub fn store_of(&self, node: NodeIndex) -> Option<StoreId> {
        Some(self.state()?.member(self.nodes[node].id()).ok()?.store)
    }

    /// Returns the node that owns a store.
    pub fn owner_of(&self, store: StoreId) -> Option<NodeIndex> {
        self.index_of(self.state()?.store(store)?.owner)
    }

    /// Returns the machines with a current copy of a store.
    pub fn machines_with(&self, store: StoreId) -> Vec<MachineIndex> {
        let current = self.copies.current(store).iter();
        current.filter_map(|id| self.index_of(*id)).collect()
    }

    /// Returns the node that serves a connected client, or that has its persistent session in a store that it owns.
    pub fn node_with_session(&self, client_id: &str, is_persistent: bool) -> Option<NodeIndex> {
        let is_owner = |node| self.store_of(node).and_then(|it| self.owner_of(it)) == Some(node);
        (0..self.nodes.len()).find(|node| {
            self.nodes[*node].process.as_ref().is_some_and(|process| {
                if is_persistent {
                    process.has_persistent_session(client_id) && is_owner(*node)
                } else {
                    process.serves(client_id)
                }
            })
        })
    }

    /// Advances the simulated time to the next event, but not beyond `end`. Returns `false` when `end` is reached.
    ///
    /// # Errors
    /// Two nodes have different cluster states at the same log index, or a node has failed.
    pub fn step(&mut self, end: SimTime) -> Result<bool, Violation> {
        self.published_wills.clear();
        let ticks = self.nodes.iter().filter_map(|node| node.due_at(self.now));
        let next = ticks.chain(self.network.next_event_time()).min();
        let next = next.filter(|next| *next <= end);
        self.now = self.now.max(next.unwrap_or(end));
        self.environment.now.set(self.now);
        let receivers = self.network.deliver(self.now, |id| {
            let node = &self.nodes[self.index_of(id)?];
            node.process.as_ref().map(Process::enter_clock)
        });
        if next.is_none() {
            return Ok(false);
        }
        for index in 0..self.nodes.len() {
            let node = &self.nodes[index];
            let has_received = node.is_running() && receivers.contains(&node.id());
            if has_received || node.due_at(self.now).is_some_and(|at| at <= self.now) {
                self.run(index)?;
                self.compare_state(index)?;
                self.update_outage(index);
            }
        }
        self.start_machines_that_have_joined();
        self.end_recovered_faults();
        Ok(true)
    }

    /// Compares the cluster state of a node with that of other nodes at the same log index, and records it if it is new.
    fn compare_state(&mut self, index: NodeIndex) -> Result<(), Violation> {
        let node = &mut self.nodes[index];
        let Some(state) = node.process.as_ref().and_then(Process::state) else {
            return Ok(());
        };
        let applied = state.last_applied();
        if std::mem::replace(&mut node.compared, applied) == applied {
            return Ok(());
        }
        match self.history.get(&applied) {
            Some(others) if others != state => Err(ViolationKind::StateDiverged.because(format!(
                "state of node {index} differs from other nodes at log index {applied}: {state:#?}\nother nodes: {others:#?}"
            ))),
            Some(_) => Ok(()),
            None => {
                let state = state.clone();
                self.log(|| format!("metadata log at index {applied}: {}", self.describe(&state)));
                if self.state().is_none_or(|newest| newest.last_applied() < applied) {
                    self.copies.record_current_store_copies(&state, self.now);
                }
                self.history.insert(applied, state);
                self.update_members();
                Ok(())
            }
        }
    }

    /// Summarises the members and stores of the cluster for the log.
    fn describe(&self, state: &ClusterState) -> String {
        let name = |id| {
            self.index_of(id)
                .map_or_else(|| id.to_string(), |it| it.to_string())
        };
        let member = |it: &Member| format!("{} {:?} {}", name(it.node.id), it.status, it.epoch.0);
        let stores = state.stores().map(|(id, store)| {
            let followers: Vec<_> = store.followers.iter().copied().map(name).collect();
            let outdated: Vec<_> = store.outdated.iter().map(|it| name(it.node)).collect();
            format!(
                "store {id} on {} +[{}] ~[{}]",
                name(store.owner),
                followers.join(" "),
                outdated.join(" ")
            )
        });
        state
            .members()
            .map(member)
            .chain(stores)
            .collect::<Vec<_>>()
            .join(", ")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Process and network refer to each other, so stop the processes to release their memory.
        for node in &self.nodes {
            self.network.stop(node.id(), Departure::Vanished);
        }
    }
}
