//! The simulated machines with their nodes, and the simulated time.

use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroU64;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use dunlin_log::{FaultyDisk, MemoryDisk, is_simulated_fault};
use dunlin_meta::{
    ClusterState, Command, Member, MemberStatus, NodeId, NodeInfo, TokenHash, UnixTime, Versions,
};
use dunlin_node::ProposeError;

use crate::bug::Bug;
use crate::incidents::{IncidentKind, Incidents, MachineIndex};
use crate::network::{Network, NetworkConditions};
use crate::process::{Disks, Process, ProcessOptions};
use crate::rng::Rng;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

/// Each process that is not suspended runs at least once in this interval, even if it has received nothing.
const TICK: Duration = Duration::from_millis(100);

/// Free space below which a write to the session store may fail, which ends the process.
const NEARLY_FULL_BYTES: u64 = 1 << 20;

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
    /// Whether each node replicates its MQTT sessions to another node.
    pub has_replicas: bool,
    /// Cluster states by index of the Raft log. All nodes must have the same state at the same index.
    history: BTreeMap<u64, ClusterState>,
    pub verbose: bool,
}

/// A machine that can run a node.
pub struct Machine {
    pub info: NodeInfo,
    disks: Disks,
    /// Content of the node's session store when its process last started, for [`Bug::StaleStore`].
    old_store: MemoryDisk,
    pub process: Option<Process>,
    /// Whether the process is suspended.
    pub is_paused: bool,
    /// Since when the whole machine is suspended, so that its monotonic clock stands still.
    suspended_since: Option<SimTime>,
    /// Whether the node was marked as down while its machine was suspended, and has not been marked as up since.
    pub has_missed_lease_end: bool,
    /// Whether the node is down according to the newest cluster state on any node.
    is_marked_down: bool,
    /// Whether the node has an [`IncidentKind::Fault`].
    pub has_fault: bool,
    /// Whether the node has an [`IncidentKind::Outage`].
    pub has_outage: bool,
    /// Size of the disk with the node's MQTT sessions while it is full.
    capacity: Option<u64>,
    /// Whether the disk with the node's MQTT sessions is stuck, so that no changes are written.
    pub is_slow: bool,
    /// Since when the machine has had no fault. `SimTime::MAX` while its disk is stuck or full.
    pub healthy_since: SimTime,
    next_tick: SimTime,
    /// Index of the Raft log at which the node's cluster state was last compared with that of other nodes.
    compared: u64,
    /// Whether the machine is a member of the cluster.
    membership: Membership,
    /// Members of the cluster when the node joined.
    members: Vec<NodeInfo>,
}

enum Membership {
    NotMember,
    /// This machine has asked the machine with the given index to add it to the cluster. The future returns the result.
    Joining(
        MachineIndex,
        Pin<Box<dyn Future<Output = Result<(), ProposeError>>>>,
    ),
    Member,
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

    /// Kills a node and destroys its MQTT sessions. After a restart, the node continues with the replica on another
    /// machine, as if that machine had lost power. Returns `false` if the node isn't running or has no replica.
    pub fn lose_store(&mut self, index: MachineIndex) -> bool {
        let Some(state) = self.history.values().next_back() else {
            return false;
        };
        let id = self.machines[index].info.id;
        let store_id = state.member(id).ok().map(|member| member.store);
        let follower =
            store_id.and_then(|store_id| Some((store_id, state.store(store_id)?.follower?)));
        let Some((store_id, follower)) =
            follower.filter(|_| self.machines[index].process.is_some())
        else {
            return false;
        };
        let uses_wrong_replica = self.bug == Some(Bug::WrongReplicaUsed);
        let replicas = self.machines.iter().filter_map(|machine| {
            let is_match = (machine.info.id == follower) != uses_wrong_replica;
            let replicas = machine.disks.replicas.lock();
            Some(
                replicas
                    .get(&store_id)
                    .filter(|_| is_match)?
                    .after_power_loss(),
            )
        });
        let replica = replicas.collect::<Vec<_>>().pop();
        self.crash(index, true);
        self.log(|| {
            format!("store of node {index} destroyed, continuing with the replica on {follower}")
        });
        // If the cluster metadata names a replica that doesn't exist, all sessions are lost, and the checker will
        // report it.
        self.machines[index].disks.store =
            FaultyDisk::with_content(&replica.unwrap_or_default(), self.rng.next());
        true
    }

    /// Updates the machine's disks and network after its process has ended.
    fn after_exit(&mut self, index: MachineIndex, power_lost: bool) {
        self.resume(index);
        self.record_fault(index);
        self.update_outage(index);
        let machine = &mut self.machines[index];
        machine.has_missed_lease_end = false;
        self.network.stop(machine.info.id);
        if self.bug == Some(Bug::StaleStore) && power_lost {
            machine.disks.store = FaultyDisk::with_content(&machine.old_store, 0);
        }
        let rng = &mut self.rng;
        machine.disks.restart(power_lost, || rng.next());
        machine.disks.plant_bug(self.bug);
        self.log(|| format!("node {index} stopped, power lost: {power_lost}"));
    }

    /// Starts a planned shutdown of the process of a machine.
    pub fn stop(&mut self, index: MachineIndex) {
        if let Some(process) = &self.machines[index].process {
            self.log(|| format!("node {index} shuts down"));
            process.shut_down();
            self.machines[index].next_tick = self.now;
            self.record_fault(index);
        }
    }

    /// Suspends the process of a machine. The process neither runs nor receives anything until it is resumed. With
    /// `stops_clock`, the whole machine is suspended: its monotonic clock stops, and its system clock jumps when it is
    /// resumed.
    pub fn pause(&mut self, index: MachineIndex, stops_clock: bool) {
        let machine = &mut self.machines[index];
        if machine.is_running() {
            machine.is_paused = true;
            self.network.pause(machine.info.id);
            machine.suspended_since = stops_clock.then_some(self.now);
            self.record_fault(index);
            self.log(|| format!("node {index} suspended, clock stopped: {stops_clock}"));
        }
    }

    pub fn resume(&mut self, index: MachineIndex) {
        let machine = &mut self.machines[index];
        if std::mem::take(&mut machine.is_paused) {
            machine.update_health(self.now);
            if let Some(since) = machine.suspended_since.take()
                && let Some(process) = &mut machine.process
            {
                process.skip_time(self.now - since);
                if self.bug != Some(Bug::SystemClockStops) {
                    process.step_system_clock(self.now - since);
                }
                machine.has_missed_lease_end |= machine.is_marked_down;
            }
            self.network.resume(machine.info.id);
            self.log(|| format!("node {index} resumed"));
        }
    }

    /// Sets whether the disk with a node's MQTT sessions is stuck, so that no changes are written.
    pub fn set_slow(&mut self, index: MachineIndex, is_slow: bool) {
        let machine = &mut self.machines[index];
        machine.is_slow = is_slow;
        machine.update_health(self.now);
        if is_slow {
            self.record_fault(index);
        }
        self.log(|| format!("disk of node {index} stuck: {is_slow}"));
    }

    /// Leaves only `free_bytes` on the disk with a node's MQTT sessions, or frees the disk if it is `None`.
    pub fn set_free_space(&mut self, index: MachineIndex, free_bytes: Option<u64>) {
        let machine = &mut self.machines[index];
        machine.capacity = free_bytes.map(|free| machine.disks.store.used_bytes() + free);
        machine.apply_capacity();
        machine.update_health(self.now);
        if free_bytes.is_some() {
            self.record_fault(index);
        }
        self.log(|| format!("free bytes on the disk of node {index}: {free_bytes:?}"));
    }

    /// Blocks all data that node `from` sends to node `to`, until [`Cluster::heal`] is called.
    pub fn block(&mut self, from: MachineIndex, to: MachineIndex) {
        if from != to {
            self.network
                .block(self.machines[from].info.id, self.machines[to].info.id);
            self.connected_since = SimTime::MAX;
            self.record_fault(from);
            self.record_fault(to);
        }
    }

    pub fn heal(&mut self) {
        self.log(|| "network repaired".into());
        self.network.heal();
        self.connected_since = self.now;
    }

    /// Breaks the link between two nodes, which then reconnect.
    pub fn break_link(&mut self, one: MachineIndex, other: MachineIndex) {
        self.network
            .break_link(self.machines[one].info.id, self.machines[other].info.id);
        self.record_fault(one);
        self.record_fault(other);
        self.connected_since = self.connected_since.max(self.now);
    }

    /// Blocks all data that machines on the side `true` send to the other side. Unless the partition `is_one_way`, also
    /// blocks the opposite direction.
    pub fn partition(&mut self, sides: &[bool], is_one_way: bool) {
        self.log(|| {
            format!("network partitioned: {sides:?}, only from true to false: {is_one_way}")
        });
        for from in (0..sides.len()).filter(|from| sides[*from] || !is_one_way) {
            for to in (0..sides.len()).filter(|to| sides[*to] != sides[from]) {
                self.block(from, to);
            }
        }
    }

    /// Makes the disk with a node's Raft log fail at one of its next operations, which crashes the process.
    pub fn crash_at_write(&mut self, index: MachineIndex) {
        let within = self.rng.below(12);
        let disk = &self.machines[index].disks.metadata;
        disk.crash_at(disk.operations() + within);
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
        let receivers = self.network.deliver(self.now);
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
        for index in 0..self.machines.len() {
            if self.machines[index].has_fault && self.has_recovered(index) {
                self.machines[index].has_fault = false;
                self.incidents.end(index, IncidentKind::Fault, self.now);
            }
        }
        Ok(true)
    }

    /// Returns whether no node has a fault or an outage.
    pub fn is_healthy(&self) -> bool {
        let mut machines = self.machines.iter();
        machines.all(|machine| !machine.has_fault && !machine.has_outage)
    }

    fn record_fault(&mut self, index: MachineIndex) {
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
    fn update_outage(&mut self, index: MachineIndex) {
        let machine = &mut self.machines[index];
        let may_serve = machine.process.as_ref().is_some_and(Process::may_serve);
        let has_outage = machine.is_marked_down || !may_serve;
        if std::mem::replace(&mut machine.has_outage, has_outage) == has_outage {
            return;
        }
        if has_outage {
            self.incidents.begin(index, IncidentKind::Outage, self.now);
        } else {
            self.incidents.end(index, IncidentKind::Outage, self.now);
        }
        self.log(|| format!("node {index} has an outage: {has_outage}"));
    }

    /// Updates which nodes are marked as down, after a node has applied a new entry of the Raft log.
    fn update_members(&mut self) {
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
                self.crash(index, false);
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
            self.network.stop(machine.info.id);
        }
    }
}

impl Machine {
    pub fn is_running(&self) -> bool {
        self.process.is_some() && !self.is_paused
    }

    /// Records that a fault of the machine has begun or ended.
    fn update_health(&mut self, now: SimTime) {
        let has_disk_fault = self.is_slow || self.capacity.is_some();
        self.healthy_since = if has_disk_fault { SimTime::MAX } else { now };
    }

    fn apply_capacity(&self) {
        self.disks
            .store
            .set_capacity(self.capacity.unwrap_or(u64::MAX));
    }

    /// Returns whether an injected fault explains the error with which the process ends.
    fn explains(&self, error: &io::Error) -> bool {
        let free = self
            .capacity
            .map(|it| it.saturating_sub(self.disks.store.used_bytes()));
        is_simulated_fault(error) || free.is_some_and(|free| free < NEARLY_FULL_BYTES)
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
