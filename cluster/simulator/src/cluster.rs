//! The simulated machines with their nodes, and the simulated time.

mod faults;
mod health;
mod machine;
mod planned_stop;

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use dunlin_log::{FaultyDisk, MemoryDisk};
use dunlin_meta::{ClusterState, Command, Member, NodeId, NodeInfo, TokenHash, UnixTime, Versions};

use crate::bug::Bug;
use crate::incidents::{Incidents, MachineIndex};
use crate::network::{Departure, Network, NetworkConditions};
use crate::process::{Disks, Process, ProcessOptions};
use crate::rng::Rng;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};
use machine::{Machine, Membership};
use planned_stop::PlannedStop;

/// Each process that is not suspended runs at least once in this interval, even if it has received nothing.
const TICK: Duration = Duration::from_millis(100);

/// Hash of the join token with which machines join the cluster.
const TOKEN: TokenHash = TokenHash([7; 32]);
const NOW: UnixTime = UnixTime(0);

pub struct Cluster {
    pub now: SimTime,
    pub machines: Vec<Machine>,
    pub network: Arc<Network>,
    /// When the network last became fully connected. `SimTime::MAX` while some nodes cannot reach each other.
    pub connected_since: SimTime,
    rng: Rng,
    epoch: Instant,
    pub bug: Option<Bug>,
    pub incidents: Incidents,
    /// The last planned stop, if it began in a healthy cluster and no other fault has followed.
    pub planned_stop: Option<PlannedStop>,
    /// Whether each node replicates its MQTT sessions to another node.
    pub has_replicas: bool,
    /// Cluster states by index of the Raft log. All nodes must have the same state at the same index.
    history: BTreeMap<u64, ClusterState>,
    pub verbose: bool,
}

impl Cluster {
    /// Creates a cluster of machines on which no process runs yet.
    pub fn new(
        seed: u64,
        machines: usize,
        conditions: NetworkConditions,
        bug: Option<Bug>,
    ) -> Self {
        let mut cluster = Cluster {
            now: SimTime::ZERO,
            machines: Vec::new(),
            network: Network::new(seed, conditions, bug),
            connected_since: SimTime::ZERO,
            rng: Rng::new(seed ^ 1),
            epoch: Instant::now(),
            bug,
            incidents: Incidents::default(),
            planned_stop: None,
            has_replicas: false,
            history: BTreeMap::new(),
            verbose: false,
        };
        for _ in 0..machines {
            cluster.add_machine();
        }
        cluster
    }

    fn add_machine(&mut self) {
        let index = self.machines.len();
        let id = self.rng.next().max(1);
        let info = NodeInfo {
            id: NodeId(NonZeroU64::new(id).expect("the ID is not 0")),
            name: format!("node-{index}"),
            addresses: Vec::new(),
            zone: String::new(),
            versions: Versions::SUPPORTED,
        };
        let disks = self.disks();
        self.machines.push(Machine {
            info,
            disks,
            old_store: MemoryDisk::default(),
            process: None,
            is_paused: false,
            suspended_since: None,
            has_missed_lease_end: false,
            is_marked_down: false,
            has_fault: false,
            has_outage: false,
            capacity: None,
            is_slow: false,
            healthy_since: SimTime::ZERO,
            next_tick: SimTime::ZERO,
            compared: 0,
            membership: Membership::NotMember,
            members: Vec::new(),
        });
    }

    fn disks(&mut self) -> Disks {
        let disks = Disks {
            metadata: FaultyDisk::new(self.rng.next()),
            store: FaultyDisk::new(self.rng.next()),
            replicas: Arc::default(),
        };
        disks.plant_bug(self.bug);
        disks
    }

    pub fn log(&self, what: impl FnOnce() -> String) {
        if self.verbose {
            println!("{:>9.3} {}", self.now.as_secs_f64(), what());
        }
    }

    /// Bootstraps the cluster on the first machine.
    pub fn bootstrap(&mut self) -> Result<(), Violation> {
        self.machines[0].membership = Membership::Member;
        self.start(0)?;
        let Some(process) = &self.machines[0].process else {
            return Ok(());
        };
        let node = process.node.clone();
        let command = Command::AddToken {
            token: TOKEN,
            now: NOW,
            expires: UnixTime(u64::MAX),
        };
        let mut added = Box::pin(async move { node.propose(command).await });
        let mut context = Context::from_waker(Waker::noop());
        for _ in 0..50 {
            if let Poll::Ready(outcome) = added.as_mut().poll(&mut context) {
                return outcome
                    .map_err(|error| ViolationKind::NodeFailed.because(error.to_string()));
            }
            self.run_until(self.now + TICK)?;
        }
        Err(ViolationKind::NotRecovered.because("the first node is not the leader after 5 s"))
    }

    /// Starts the process of a machine if the machine is a member of the cluster and no process runs yet.
    pub fn start(&mut self, index: MachineIndex) -> Result<(), Violation> {
        let mut process = self.rng.next();
        let mut clock_rate = self.rng.pick(&[990, 1_000, 1_000, 1_010]);
        match (self.bug, index) {
            (Some(Bug::ProcessNumberReused), _) => process = index as u64 + 1,
            (Some(Bug::SlowClock), 1) => clock_rate = 100,
            (Some(Bug::FastClock), 0) => clock_rate = 4_000,
            _ => {}
        }
        let (now, epoch) = (self.now, self.epoch);
        let machine = &mut self.machines[index];
        if machine.process.is_some() || !matches!(machine.membership, Membership::Member) {
            return Ok(());
        }
        if self.bug == Some(Bug::StaleStore) {
            machine.old_store = machine.disks.store.after_power_loss();
        }
        machine.apply_capacity();
        let options = ProcessOptions {
            info: machine.info.clone(),
            machine: index,
            process,
            members: machine.members.clone(),
            disks: machine.disks.clone(),
            now,
            clock_rate,
            has_replica: self.has_replicas,
            bug: self.bug,
        };
        match Process::start(options, &self.network, epoch) {
            Ok(process) => {
                machine.process = Some(process);
                machine.next_tick = now;
                machine.update_health(now);
                self.log(|| format!("node {index} started"));
                Ok(())
            }
            Err(error) if machine.explains(&error) => {
                self.after_exit(index, true);
                Ok(())
            }
            Err(error) => {
                Err(ViolationKind::NodeFailed
                    .because(format!("cannot start node {index}: {error}")))
            }
        }
    }

    /// Asks node `via` to add another machine to the cluster. That machine is started once it is a member.
    pub fn join(&mut self, index: MachineIndex, via: MachineIndex) {
        let node = self.machines[index].info.clone();
        let Some(process) = &self.machines[via].process else {
            return;
        };
        let via_node = process.node.clone();
        let command = Command::Join {
            node,
            token: TOKEN,
            now: NOW,
        };
        let request = Box::pin(async move { via_node.propose(command).await });
        self.machines[index].membership = Membership::Joining(via, request);
        self.log(|| format!("node {index} requests to join through node {via}"));
    }

    /// Returns whether a machine is neither a member of the cluster nor waiting to become one.
    pub fn can_join(&self, index: MachineIndex) -> bool {
        matches!(self.machines[index].membership, Membership::NotMember)
    }

    /// Kills the process of a machine. With `power_lost`, the machine's disks also lose unsynced data.
    pub fn crash(&mut self, index: MachineIndex, power_lost: bool) {
        if self.machines[index].process.take().is_some() {
            self.after_exit(index, power_lost);
        }
    }

    /// Updates the machine's disks and network after its process has ended.
    fn after_exit(&mut self, index: MachineIndex, power_lost: bool) {
        self.resume(index);
        self.record_fault(index);
        self.update_outage(index);
        let machine = &mut self.machines[index];
        machine.has_missed_lease_end = false;
        self.network.stop(machine.info.id, Departure::Vanished);
        if self.bug == Some(Bug::StaleStore) && power_lost {
            machine.disks.store = FaultyDisk::with_content(&machine.old_store, 0);
        }
        let rng = &mut self.rng;
        machine.disks.restart(power_lost, || rng.next());
        machine.disks.plant_bug(self.bug);
        self.log(|| format!("node {index} stopped, power lost: {power_lost}"));
    }

    /// Runs the simulation until `end`.
    ///
    /// # Errors
    /// Two nodes have different cluster states at the same log index, or a node has failed.
    pub fn run_until(&mut self, end: SimTime) -> Result<(), Violation> {
        while self.step(end)? {}
        Ok(())
    }

    /// Advances the simulated time to the next event, but not beyond `end`. Returns `false` when `end` is reached.
    pub fn step(&mut self, end: SimTime) -> Result<bool, Violation> {
        let running = self.machines.iter().filter(|machine| machine.is_running());
        let ticks = running.map(|machine| match &machine.process {
            Some(process) if process.is_woken() => self.now,
            _ => machine.next_tick,
        });
        let next = ticks.chain(self.network.next_event_time()).min();
        let Some(next) = next.filter(|next| *next <= end) else {
            self.now = end;
            return Ok(false);
        };
        self.now = self.now.max(next);
        let receivers = self.network.deliver(self.now, |node| {
            let machine = self.machines.iter().find(|it| it.info.id == node)?;
            machine.process.as_ref().map(Process::enter_clock)
        });
        for index in 0..self.machines.len() {
            let machine = &self.machines[index];
            let has_received = receivers.contains(&machine.info.id);
            let is_woken = machine.process.as_ref().is_some_and(Process::is_woken);
            if machine.is_running() && (has_received || is_woken || machine.next_tick <= self.now) {
                self.run(index)?;
                self.update_outage(index);
            }
            self.start_admitted(index)?;
        }
        self.end_recovered_faults();
        Ok(true)
    }

    fn run(&mut self, index: MachineIndex) -> Result<(), Violation> {
        let machine = &mut self.machines[index];
        let Some(process) = &mut machine.process else {
            return Ok(());
        };
        if machine.next_tick <= self.now {
            machine.next_tick = self.now + TICK;
        }
        let span = tracing::info_span!("node", index).entered();
        let outcome = process.run(self.now, !machine.is_slow);
        drop(span);
        match outcome {
            Ok(true) => {}
            Ok(false) => {
                // The end of the process is part of its planned stop, and not another fault.
                let planned_stop = self.planned_stop.take();
                self.crash(index, false);
                self.planned_stop = planned_stop.filter(|stop| stop.node == index);
                return Ok(());
            }
            Err(error) if machine.explains(&error) => {
                let power_lost = self.rng.one_in(2);
                self.crash(index, power_lost);
                return Ok(());
            }
            Err(error) => {
                return Err(
                    ViolationKind::NodeFailed.because(format!("node {index} failed: {error}"))
                );
            }
        }
        let state = process.state();
        if std::mem::replace(&mut machine.compared, state.last_applied()) == state.last_applied() {
            return Ok(());
        }
        match self.history.get(&state.last_applied()) {
            Some(others) if others != state => Err(ViolationKind::StateDiverged.because(format!(
                "state of node {index} differs from other nodes at log index {}: {state:#?}\nother nodes: {others:#?}",
                state.last_applied()
            ))),
            Some(_) => Ok(()),
            None => {
                let state = state.clone();
                self.log(|| {
                    format!(
                        "metadata log at index {}: {}",
                        state.last_applied(),
                        members(&state)
                    )
                });
                self.history.insert(state.last_applied(), state);
                self.update_members();
                Ok(())
            }
        }
    }

    /// Starts the process of a machine if the machine has just become a member of the cluster.
    fn start_admitted(&mut self, index: MachineIndex) -> Result<(), Violation> {
        let mut context = Context::from_waker(Waker::noop());
        let Membership::Joining(via, request) = &mut self.machines[index].membership else {
            return Ok(());
        };
        let via = *via;
        let Poll::Ready(outcome) = request.as_mut().poll(&mut context) else {
            return Ok(());
        };
        self.machines[index].membership = Membership::NotMember;
        let process = self.machines[via].process.as_ref();
        if let (Ok(()), Some(process)) = (outcome, process) {
            let members = process.state().members();
            self.machines[index].members = members.map(|member| member.node.clone()).collect();
            self.machines[index].membership = Membership::Member;
            self.start(index)?;
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Process and network refer to each other, so stop the processes to release their memory.
        for machine in &self.machines {
            self.network.stop(machine.info.id, Departure::Vanished);
        }
    }
}

/// Summarises the members of the cluster for the log.
fn members(state: &ClusterState) -> String {
    let member = |member: &Member| {
        let Member {
            node,
            status,
            epoch,
            ..
        } = member;
        format!("{} {status:?} {}", node.name, epoch.0)
    };
    state.members().map(member).collect::<Vec<_>>().join(", ")
}
