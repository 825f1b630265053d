//! Starts, runs and ends the processes of nodes and failover instances.

use std::io;
use std::time::Duration;

use dunlin_failover::StoreStep;
use dunlin_log::{FaultyDisk, LogEnd, inspect};
use dunlin_meta::NodeId;
use dunlin_peer::exit_notice::ExitSecret;

use super::Cluster;
use super::node::{Instance, Phase, SimulatedNode};
use crate::bug::Bug;
use crate::incidents::{IncidentKind, MachineIndex, NodeIndex};
use crate::machine::{Loader, Request};
use crate::network::Departure;
use crate::process::{Exit, Process, ProcessOptions, Role};
use crate::violation::{Violation, ViolationKind};

/// Each process that is not suspended runs at least once in this interval, even if it has received nothing.
pub(super) const TICK: Duration = Duration::from_millis(100);

/// Time after which a service manager starts a node again whose start has failed.
const RESTART_PAUSE: Duration = Duration::from_secs(2);

impl Cluster {
    /// Starts the node of a machine if the machine is a member of the cluster and no process runs yet.
    pub fn start(&mut self, index: MachineIndex) {
        let state = &mut self.machines[index];
        if self.nodes[index].is_started() || !state.is_member() {
            return;
        }
        self.crashed_alone.take_if(|crashed| *crashed == index);
        let data = state.machine.data.borrow();
        if self.environment.has_bug(Bug::StaleStore) {
            state.old_store = data.own.store.after_power_loss();
        }
        let loader = Loader::new(data.own.store.clone(), &self.environment);
        let load_time = loader.ready_at.saturating_sub(self.now);
        self.nodes[index].loader = Some(Box::new(match data.failover {
            Some(_) => loader.without_loading(self.now),
            None => loader,
        }));
        let bytes = data.own.store.used_bytes();
        drop(data);
        self.log(|| format!("node {index} finds {bytes} bytes, which take {load_time:?} to load"));
    }

    /// Kills all processes on a machine. With `power_lost`, the machine's disks also lose unsynced data.
    pub fn crash(&mut self, index: MachineIndex, power_lost: bool) {
        if self.nodes[index].is_started() {
            self.record_fault(index);
            self.end_processes(index, power_lost);
        }
    }

    /// Kills the process of a failover instance, but not that of its parent.
    pub fn kill_instance(&mut self, index: NodeIndex) {
        self.record_node_fault(index);
        self.end_process(index, false);
    }

    /// Runs the process of a node, which first becomes a member of the cluster if it has just loaded its store.
    pub(super) fn run(&mut self, index: NodeIndex) -> Result<(), Violation> {
        let machine = self.nodes[index].machine;
        let span = tracing::info_span!("node", index).entered();
        let outcome = self.run_process(index);
        drop(span);
        let is_instance = self.nodes[index].instance.is_some();
        self.carry_out_requests(machine);
        if !matches!(outcome, Ok(None)) {
            // Compare the state now. A process can end because of a log entry, such as a failback, that no other process has
            // applied yet.
            self.compare_state(index)?;
        }
        match outcome {
            Ok(None) => {}
            Ok(Some(_)) if is_instance => self.end_process(index, false),
            Ok(Some(Exit::Stopped)) => self.end_processes(machine, false),
            Ok(Some(Exit::Failed)) => {
                self.environment.failed_starts.update(|count| count + 1);
                self.record_fault(machine);
                self.end_processes(machine, false);
                self.start(machine);
                if let Some(loader) = &mut self.nodes[index].loader {
                    loader.ready_at += RESTART_PAUSE;
                }
            }
            Ok(Some(Exit::Restart(loader))) => {
                self.end_processes(machine, false);
                self.start(machine);
                if loader.is_some() {
                    self.nodes[index].loader = loader;
                }
            }
            Err(error)
                if !is_instance
                    && self.machines[machine].is_error_caused_by_injected_fault(&error) =>
            {
                let power_lost = self.environment.rng.borrow_mut().one_in(2);
                self.record_fault(machine);
                self.end_processes(machine, power_lost);
            }
            Err(error) => {
                return Err(
                    ViolationKind::NodeFailed.because(format!("node {index} failed: {error}"))
                );
            }
        }
        Ok(())
    }

    fn run_process(&mut self, index: NodeIndex) -> io::Result<Option<Exit>> {
        if let Some(loader) = self.nodes[index].loader.take() {
            self.nodes[index].process = Some(self.spawn(index, *loader)?);
            self.log(|| {
                let node = &self.nodes[index];
                let is_store_copier_process = node
                    .process
                    .as_ref()
                    .is_some_and(Process::is_store_copier_process);
                format!(
                    "node {index} started: {} ({}), copier: {is_store_copier_process}",
                    node.info.name,
                    node.id()
                )
            });
        }
        let node = &mut self.nodes[index];
        let Some(process) = &mut node.process else {
            return Ok(None);
        };
        if node.next_tick <= self.now {
            node.next_tick = self.now + TICK;
        }
        let was_stopping = process.is_stopping();
        let outcome = process.run(self.now, !self.machines[node.machine].is_slow);
        let wills = process.take_published_wills();
        if process.is_stopping() && !was_stopping {
            self.begin_incident(index, IncidentKind::Stopping);
        }
        for number in wills {
            self.log(|| format!("node {index} publishes Will {number}"));
            self.published_wills.push((index, number));
        }
        outcome
    }

    fn spawn(&mut self, index: NodeIndex, mut loader: Loader) -> io::Result<Process> {
        let (node, environment) = (&self.nodes[index], &self.environment);
        let mut secret = ExitSecret::default();
        secret[..8].copy_from_slice(&environment.random().to_le_bytes());
        let mut clock_rate = environment
            .rng
            .borrow_mut()
            .pick(&[990, 1_000, 1_000, 1_010]);
        match (environment.bug, index) {
            (Some(Bug::ProcessNumberReused), _) => secret.fill(index as u8),
            (Some(Bug::SlowClock), 1) => clock_rate = 100,
            (Some(Bug::FastClock), 0) => clock_rate = 4_000,
            _ => {}
        }
        let state = &mut self.machines[node.machine];
        state.apply_size_limit_to_store_disk();
        state.update_health(self.now);
        // The parent of a failover instance has checked its store.
        let mut step = StoreStep::OpenPreloaded;
        if node.instance.is_none() {
            let failover = state.machine.data.borrow().failover;
            step = loader.next_step(failover)?;
        }
        if environment.has_bug(Bug::ShorterLogTrusted)
            && inspect(&loader.disk, &mut |_, _| Ok(()), &mut |_| ()).is_ok()
        {
            LogEnd::declare_current_end_complete(&loader.disk)?;
            if matches!(step, StoreStep::Repair | StoreStep::OpenUnchecked) {
                step = StoreStep::OpenPreloaded;
            }
        }
        let role = match step {
            _ if node.instance.is_some() => Role::Instance(loader.min_run_time),
            StoreStep::TakeBack(record) => Role::Copier(Some(record)),
            StoreStep::Repair => Role::Copier(None),
            StoreStep::OpenUnchecked | StoreStep::OpenPreloaded | StoreStep::OpenRepaired(_) => {
                Role::Node
            }
        };
        let options = ProcessOptions {
            id: node.id(),
            role,
            secret,
            is_unchecked: step == StoreStep::OpenUnchecked,
            preload: loader.preload,
            clock_rate,
        };
        Process::start(&state.machine, options)
    }

    /// Starts and ends the failover instances on a machine as its node has requested.
    fn carry_out_requests(&mut self, machine: MachineIndex) {
        let children = &self.machines[machine].machine.children;
        let requests = std::mem::take(&mut children.borrow_mut().requests);
        for request in requests {
            match request {
                Request::Start(id, loader) => {
                    let index = self.index_of(id).or_else(|| self.add_instance(machine, id));
                    if let Some(index) = index {
                        self.nodes[index].loader = Some(loader);
                    }
                }
                Request::Stop(id) => self
                    .index_of(id)
                    .into_iter()
                    .for_each(|it| self.stop_process(it)),
                Request::Kill(id) => self
                    .index_of(id)
                    .into_iter()
                    .for_each(|it| self.end_process(it, false)),
            }
        }
    }

    fn add_instance(&mut self, machine: MachineIndex, id: NodeId) -> Option<NodeIndex> {
        let (index, state) = (self.nodes.len(), &self.machines[machine]);
        let (store, disks) = state.machine.data.borrow().instances.get(&id)?.clone();
        let instance = Instance {
            store,
            phase: Phase::Starting,
        };
        self.nodes
            .push(SimulatedNode::new(disks.info, machine, Some(instance)));
        if state.capacity.is_some() {
            self.incidents
                .begin(index, IncidentKind::FullDisk, self.now);
        }
        Some(index)
    }

    /// Tells the process of a node to stop. A process that still loads its store exits at once.
    pub(super) fn stop_process(&mut self, index: NodeIndex) {
        let node = &mut self.nodes[index];
        match &node.process {
            Some(process) => {
                process.shut_down();
                node.next_tick = self.now;
                self.begin_incident(index, IncidentKind::Stopping);
                self.log(|| format!("node {index} shuts down"));
            }
            None => self.end_process(index, false),
        }
    }

    /// Ends the node of a machine and its failover instances, and prepares the disks for the next process.
    pub(super) fn end_processes(&mut self, machine: MachineIndex, power_lost: bool) {
        // Some exits are not reported to the other nodes even without a power loss, as when a container is killed.
        let is_silent = power_lost || self.environment.rng.borrow_mut().one_in(4);
        for index in self.nodes_on(machine) {
            if index != machine && self.nodes[index].is_started() {
                self.record_node_fault(index);
            }
            self.end_process(index, is_silent);
        }
        self.resume(machine);
        let state = &self.machines[machine];
        let mut data = state.machine.data.borrow_mut();
        if self.environment.has_bug(Bug::StaleStore) && power_lost {
            data.own.store = FaultyDisk::with_content(&state.old_store, 0);
        }
        data.restart(power_lost, &self.environment);
        self.log(|| format!("machine {machine} stopped, power lost: {power_lost}"));
    }

    /// Ends the process of one node. Unless the end `is_silent`, the machine reports it to the other nodes.
    fn end_process(&mut self, index: NodeIndex, is_silent: bool) {
        let node = &mut self.nodes[index];
        let is_silent = is_silent || self.environment.has_bug(Bug::StopNotAnnounced);
        let was_started = node.is_started();
        if let Some(has_lost) = node.process.as_ref().and_then(Process::has_lost_follower) {
            node.had_lost_follower = has_lost;
        }
        let secret = node.process.take().map(|process| process.secret);
        let departure = secret
            .filter(|_| !is_silent)
            .map_or(Departure::Vanished, Departure::Exited);
        self.network.stop(node.id(), departure);
        (node.loader, node.has_missed_lease_end) = (None, false);
        let children = &self.machines[node.machine].machine.children;
        children.borrow_mut().running.remove(&node.id());
        if node.is_in(Phase::Starting) {
            node.set_phase(Phase::Started);
        }
        if was_started {
            self.log(|| format!("node {index} exited"));
        }
        self.update_outage(index);
    }

    /// Returns the regular node of a machine, and its failover instances except those that have stopped and been replaced.
    pub(super) fn nodes_on(&self, machine: MachineIndex) -> Vec<NodeIndex> {
        let is_here = |node: &SimulatedNode| {
            node.machine == machine && (node.is_started() || !node.is_in(Phase::Over))
        };
        (0..self.nodes.len())
            .filter(|index| is_here(&self.nodes[*index]))
            .collect()
    }
}
