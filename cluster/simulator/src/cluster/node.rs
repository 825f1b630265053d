//! A member of the simulated cluster: the regular node of a machine, or a failover instance.

use dunlin_meta::{NodeId, NodeInfo, StoreId};

use crate::incidents::MachineIndex;
use crate::machine::Loader;
use crate::process::Process;
use crate::time::SimTime;

pub struct SimulatedNode {
    pub info: NodeInfo,
    pub machine: MachineIndex,
    /// Set if the node is a failover instance.
    pub instance: Option<Instance>,
    /// The node's process, once it has loaded its store.
    pub process: Option<Process>,
    /// The node's process while it loads its store.
    pub(super) loader: Option<Box<Loader>>,
    /// Whether the processes on the node's machine are suspended.
    pub is_paused: bool,
    /// Whether the node was marked as down while its machine was suspended, and has not been marked as up since.
    pub has_missed_lease_end: bool,
    /// Whether the last process that served a store could reach none of the followers that the metadata log still listed.
    /// That process's proposal to declare their replicas outdated may be committed later.
    pub had_lost_follower: bool,
    /// Whether the node is down or removed according to the newest cluster state on any node.
    pub is_marked_down: bool,
    /// Time at which the node was last marked as down.
    pub marked_down_at: SimTime,
    /// Whether the node has a fault that is recorded as an incident.
    pub has_fault: bool,
    /// Whether the node has an outage that is recorded as an incident.
    pub has_outage: bool,
    pub(super) next_tick: SimTime,
    /// Index of the Raft log at which the node's cluster state was last compared with that of other nodes.
    pub(super) compared: u64,
}

#[derive(Clone, Copy)]
pub struct Instance {
    pub store: StoreId,
    pub phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The failover instance has not served clients yet. This time counts towards the outage of the node whose store it
    /// takes over, not as a separate outage of the instance.
    Starting,
    Started,
    /// The instance was removed from the cluster, and another node has served its store since.
    Over,
}

impl SimulatedNode {
    pub(super) fn new(info: NodeInfo, machine: MachineIndex, instance: Option<Instance>) -> Self {
        SimulatedNode {
            info,
            machine,
            instance,
            process: None,
            loader: None,
            is_paused: false,
            has_missed_lease_end: false,
            had_lost_follower: false,
            is_marked_down: false,
            marked_down_at: SimTime::ZERO,
            has_fault: false,
            has_outage: false,
            next_tick: SimTime::ZERO,
            compared: 0,
        }
    }

    pub fn id(&self) -> NodeId {
        self.info.id
    }

    /// Returns the node's process unless it is suspended.
    pub fn running(&self) -> Option<&Process> {
        self.process.as_ref().filter(|_| !self.is_paused)
    }

    pub fn is_running(&self) -> bool {
        self.running().is_some()
    }

    /// Returns whether the node has a process, which may still load its store.
    pub fn is_started(&self) -> bool {
        self.process.is_some() || self.loader.is_some()
    }

    pub(super) fn is_in(&self, phase: Phase) -> bool {
        self.instance
            .is_some_and(|instance| instance.phase == phase)
    }

    pub(super) fn set_phase(&mut self, phase: Phase) {
        if let Some(instance) = &mut self.instance {
            instance.phase = phase;
        }
    }

    /// Returns when the node has to run next, unless it receives something before.
    pub(super) fn due_at(&self, now: SimTime) -> Option<SimTime> {
        match (&self.process, &self.loader) {
            _ if self.is_paused => None,
            (Some(process), _) if process.is_woken() => Some(now),
            (Some(_), _) => Some(self.next_tick),
            (None, loader) => loader.as_ref().map(|loader| loader.ready_at),
        }
    }
}
