//! Injects faults into the simulated cluster and repairs them.

use std::time::Duration;

use dunlin_meta::StoreId;

use crate::cluster::LogId;
use crate::environment::{COPY_REQUESTED, REPLICA_STREAM_OPENED, StoreMoveStep};
use crate::features::{QUEUEING_MACHINE, SILENT_MACHINE};
use crate::incidents::MachineIndex;
use crate::machine::{ClockError, DISK_RESERVE_BYTES};
use crate::rng::Rng;
use crate::run::damage::DiskDamage;
use crate::run::hardware;
use crate::run::mix::{DamageKind, Fault};
use crate::run::world::World;
use crate::session_stores::Loss;
use crate::time::SimTime;

/// Steps after which a store continues from an outdated copy.
const FAILOVER_STEPS_THAT_USE_OUTDATED_REPLICA: [&str; 2] = [
    "outdated replicas trimmed",
    "stores returned without catching up",
];

/// Minimum length of a silence. Other nodes start to queue after 2 s, and links end after 4 s. The repair can come a
/// second late.
const SILENCE: Duration = Duration::from_millis(2_800);
/// Time after [`SILENCE`] in which the queued messages don't arrive yet.
const CATCH_UP_TIME: Duration = Duration::from_millis(2_500);

/// The faults of a simulation run.
pub struct Faults {
    /// Whether the run injects faults. Set to `false` when the cluster has to recover.
    pub are_enabled: bool,
    /// Whether a fault may begin before the cluster has recovered from the previous one.
    pub may_overlap: bool,
    /// The kinds of faults in this run.
    pub mix: Vec<Fault>,
    pub damage: DiskDamage,
    /// Active faults, with the time at which they are repaired.
    repairs: Vec<(SimTime, Repair)>,
    /// Faults that are aimed at a step in the move of a store, with their time and their machine.
    aimed: Vec<(SimTime, MachineIndex)>,
    /// Damage that is aimed at the catch-up or repair of a store's copy on a machine, with its time.
    aimed_damage: Vec<(SimTime, MachineIndex, StoreId)>,
    /// Whether a fault was injected. Until then, replicas only catch up because the cluster starts.
    has_begun: bool,
    /// A planned fault: the time at which a machine's stalled replication resumes, and that machine. The machine is
    /// destroyed shortly after this time, while the replicas of its stores are still catching up.
    lose_while_catching_up: Option<(SimTime, MachineIndex)>,
    /// Random generator for precisely timed faults. Decides whether a link breaks just after a batch of messages was
    /// confirmed on it, and which steps of a store's move between nodes are hit by a fault.
    rng: Rng,
}

#[derive(Clone, Copy)]
enum Repair {
    Start(MachineIndex),
    /// Not a repair, but another fault: crashes a process shortly after its restart.
    Crash(MachineIndex),
    /// Not a repair, but another fault: destroys a machine whose replicas may be outdated.
    Lose(MachineIndex),
    /// A machine with empty disks takes the place of a lost one.
    Provide(MachineIndex),
    /// An operator promotes the outdated replicas of stores that have no other copy.
    Promote,
    Resume(MachineIndex),
    RestoreDiskSpeed(MachineIndex),
    RestoreSyncTime(MachineIndex),
    CorrectClock(MachineIndex),
    /// Damages the disk of a machine after its planned stop, and starts it.
    StartDamaged(MachineIndex, DamageKind),
    FreeDiskSpace(MachineIndex),
    Heal,
}

impl Faults {
    pub fn new(seed: u64, mix: Vec<Fault>, may_overlap: bool) -> Self {
        Faults {
            are_enabled: !mix.is_empty(),
            may_overlap,
            mix,
            damage: DiskDamage::default(),
            repairs: Vec::new(),
            aimed: Vec::new(),
            aimed_damage: Vec::new(),
            has_begun: false,
            lose_while_catching_up: None,
            rng: Rng::new(seed ^ 2),
        }
    }

    /// Returns whether a fault has not been repaired yet.
    pub fn are_active(&self) -> bool {
        !self.repairs.is_empty() || self.lose_while_catching_up.is_some()
    }

    /// Returns whether a fault may be injected now.
    pub fn may_inject(&self, world: &World) -> bool {
        self.are_enabled && (self.may_overlap || !self.are_active() && world.cluster.is_settled())
    }

    /// Injects a random fault.
    pub fn inject(&mut self, world: &mut World) {
        self.has_begun = true;
        let (node, other) = (world.random_machine(), world.random_machine());
        match world.rng.pick(&self.mix) {
            Fault::Crash => self.crash(world, node),
            Fault::FailedWrite => {
                world.checker.counts.add("disk failures");
                world.cluster.crash_at_write(node);
                self.schedule_repair(world, Repair::Start(node));
            }
            Fault::PlannedStop => {
                world.checker.counts.add("planned shutdowns");
                world.cluster.stop(node);
                self.schedule_repair(world, Repair::Start(node));
            }
            Fault::Suspension => {
                let stops_clock = world.rng.one_in(2);
                world.checker.counts.add(if stops_clock {
                    "suspended machines"
                } else {
                    "suspended processes"
                });
                world.cluster.pause(node, stops_clock);
                self.schedule_repair(world, Repair::Resume(node));
            }
            Fault::BlockedPair => {
                world.checker.counts.add("blocked node pairs");
                // Blocks one or both directions between two nodes, which stay connected to all other nodes.
                world
                    .cluster
                    .log(|| format!("connection between nodes {node} and {other} blocked"));
                world.cluster.block(node, other);
                if world.rng.one_in(2) {
                    world.cluster.block(other, node);
                }
                self.schedule_repair(world, Repair::Heal);
            }
            Fault::Partition => {
                world.checker.counts.add("network partitions");
                let machines = world.cluster.machines.iter();
                let sides: Vec<_> = machines.map(|_| world.rng.one_in(2)).collect();
                let is_one_way = world.rng.one_in(4);
                world.cluster.partition(&sides, is_one_way);
                self.schedule_repair(world, Repair::Heal);
            }
            Fault::StuckDisk => {
                world.checker.counts.add("stuck disks");
                world.cluster.set_slow(node, true);
                self.schedule_repair(world, Repair::RestoreDiskSpeed(node));
            }
            Fault::FullDisk => {
                world.checker.counts.add("full disks");
                // A node refuses new messages once it uses its reserve, and stops when a write fails.
                let reserve = DISK_RESERVE_BYTES / 2;
                let free_bytes = world.rng.pick(&[0, reserve, reserve]);
                world.cluster.set_free_space(node, Some(free_bytes));
                self.schedule_repair(world, Repair::FreeDiskSpace(node));
            }
            Fault::LostMachine => self.lose_machine(world, node),
            Fault::SuspendedFollower => self.pause_follower(world, node),
            Fault::StalledReplication => self.stall_replication(world, node),
            Fault::Silence => self.silence(world),
            Fault::Damage(kind) => self.damage_disk(world, node, kind),
            Fault::SlowDisk => {
                for machine in hardware::slow_down_disks(world, node) {
                    self.schedule_repair(world, Repair::RestoreSyncTime(machine));
                }
            }
            fault @ (Fault::ClockStep | Fault::ClockDrift) => {
                // In one of three cases, also cut the machine's power. That is the harder case, because the restarted
                // process cannot tell the jump of the clock from the time for which the machine was off.
                if world.rng.one_in(3) {
                    self.kill(world, node, true);
                }
                for machine in hardware::set_wrong_clocks(world, node, fault) {
                    self.schedule_repair(world, Repair::CorrectClock(machine));
                }
            }
            Fault::PowerLossEverywhere => self.cut_all_power(world),
            Fault::BrokenLink => {
                world.checker.counts.add("broken links");
                world
                    .cluster
                    .log(|| format!("link between nodes {node} and {other} broken"));
                world.cluster.break_link(node, other);
            }
        }
    }

    /// Sometimes breaks a link on which a batch of messages was just confirmed while a later one is in flight, because
    /// the later one must be sent again. This state lasts only for a network delay, so random faults rarely meet it.
    pub fn maybe_break_link_between_batch_confirmations(&mut self, world: &mut World) {
        let Some((sender, receiver)) = world
            .cluster
            .network
            .take_link_with_unconfirmed_later_batch()
        else {
            return;
        };
        world
            .checker
            .counts
            .add("confirmations with a batch in flight");
        let index = |id| world.cluster.index_of(id);
        if self.may_inject(world)
            && self.rng.one_in(2)
            && let (Some(sender), Some(receiver)) = (index(sender), index(receiver))
        {
            world
                .checker
                .counts
                .add("links broken after a confirmation");
            world
                .cluster
                .log(|| format!("link between nodes {receiver} and {sender} broken"));
            world.cluster.break_link(receiver, sender);
        }
    }

    /// Counts the steps in moves of stores that have begun, and sometimes injects a fault into a machine that takes part.
    pub fn inject_during_store_moves(&mut self, world: &mut World) {
        let now = world.cluster.now;
        for StoreMoveStep {
            name,
            machine,
            store,
        } in world.cluster.environment.steps.take()
        {
            world.checker.counts.add(name);
            if name == REPLICA_STREAM_OPENED {
                self.maybe_aim_damage(now, machine, store);
            } else if name == COPY_REQUESTED {
                // Each scrub compares its replicas. It is only a repair if a copy is damaged.
                let mut machines = world.cluster.machines.iter();
                match machines.position(|state| state.damaged.contains(&LogId::Store(store))) {
                    Some(damaged) => self.maybe_aim_damage(now, damaged, store),
                    None => continue,
                }
            }
            if FAILOVER_STEPS_THAT_USE_OUTDATED_REPLICA.contains(&name) {
                let since = world
                    .cluster
                    .incidents
                    .start_of_disruption_lasting_until(now);
                world.roll_back(Loss::PacketIds, &[store], since);
            }
            world
                .cluster
                .log(|| format!("machine {machine}, store {store}: {name}"));
            // Sometimes schedule a fault to hit this step of a store's move. Only do so while another fault is active,
            // because otherwise the step belongs to the initial start of the cluster, not to a failover.
            let is_aimed = self.may_overlap && self.are_active() && self.rng.one_in(16);
            if self.are_enabled && is_aimed {
                let mut machines = world.cluster.machines_with(store);
                machines.push(machine);
                let delay = Duration::from_micros(self.rng.pick(&[1, 500, 10_000, 200_000]));
                self.aimed
                    .push((now + self.rng.delay(delay), self.rng.pick(&machines)));
            }
        }
        self.inject_aimed_damage(world);
        let is_due = |(at, _): &mut (SimTime, _)| *at <= now && self.rng.one_in(16);
        if let Some((_, machine)) = self.lose_while_catching_up.take_if(is_due) {
            self.lose_machine(world, machine);
        }
        while let Some(due) = self.aimed.iter().position(|(at, _)| *at <= now) {
            let (_, machine) = self.aimed.swap_remove(due);
            world.checker.counts.add("faults during moves of stores");
            let mut nodes = world.cluster.nodes.iter();
            let instance = nodes
                .position(|it| it.machine == machine && it.instance.is_some() && it.is_started());
            match (self.rng.below(4), instance) {
                (0, _) => {
                    world.cluster.pause(machine, self.rng.one_in(2));
                    self.schedule_repair(world, Repair::Resume(machine));
                }
                (1, Some(instance)) => {
                    world.checker.counts.add("failover instances killed");
                    world.cluster.kill_instance(instance);
                }
                _ => self.crash(world, machine),
            }
        }
    }

    /// Sometimes plans damage for a copy that has begun to catch up or to be repaired, if this run damages files.
    fn maybe_aim_damage(&mut self, now: SimTime, machine: MachineIndex, store: StoreId) {
        let has_damage = self
            .mix
            .iter()
            .any(|fault| matches!(fault, Fault::Damage(_)));
        if self.are_enabled && self.has_begun && has_damage && self.rng.one_in(2) {
            let delay = Duration::from_micros(self.rng.pick(&[1, 100, 500, 10_000]));
            self.aimed_damage
                .push((now + self.rng.delay(delay), machine, store));
        }
    }

    fn inject_aimed_damage(&mut self, world: &mut World) {
        let now = world.cluster.now;
        for (_, machine, store) in self.aimed_damage.extract_if(.., |(at, ..)| *at <= now) {
            let kind = self.rng.pick(&DamageKind::LOCAL);
            self.damage
                .inject_during_transfer(world, machine, store, kind);
        }
    }

    /// Kills the processes on a machine, which may also lose unsynced data, or all its data.
    pub fn crash(&mut self, world: &mut World, machine: MachineIndex) {
        if world.rng.one_in(5) {
            self.lose_machine(world, machine);
        } else {
            let power_lost = world.rng.one_in(2);
            self.kill(world, machine, power_lost);
        }
    }

    fn kill(&mut self, world: &mut World, machine: MachineIndex, power_lost: bool) {
        world.checker.counts.add(if power_lost {
            "power losses"
        } else {
            "crashes"
        });
        let cluster = &mut world.cluster;
        let is_alone = cluster.is_settled() && cluster.voters().is_some_and(|it| it.len() >= 3);
        cluster.crash(machine, power_lost);
        if is_alone {
            cluster.crashed_alone = Some(machine);
        }
        self.schedule_repair(world, Repair::Start(machine));
    }

    /// Destroys a machine if the guarantees cover its loss. Otherwise, only cuts its power.
    fn lose_machine(&mut self, world: &mut World, machine: MachineIndex) {
        let store = world.cluster.store_of(machine);
        let others = store.map_or_else(Vec::new, |store| world.cluster.machines_with(store));
        if !world.lose_machine(machine) {
            return self.kill(world, machine, true);
        }
        self.schedule_repair(world, Repair::Provide(machine));
        self.schedule_repair(world, Repair::Promote);
        // Sometimes also cuts the power of the machines with the replicas. Only then does it show whether the replicas were
        // synced.
        if self.may_overlap && world.rng.one_in(2) {
            for other in others.into_iter().filter(|other| *other != machine) {
                self.kill(world, other, true);
            }
        }
    }

    /// Suspends a follower of a machine's store for so long that its replica becomes outdated, and sometimes destroys
    /// that machine, or the one with another replica, at any moment meanwhile.
    fn pause_follower(&mut self, world: &mut World, owner: MachineIndex) {
        let (now, store) = (world.cluster.now, world.cluster.store_of(owner));
        let mut machines = store.map_or_else(Vec::new, |store| world.cluster.machines_with(store));
        machines.retain(|it| *it != owner);
        if machines.is_empty() {
            return;
        }
        let follower = world.rng.pick(&machines);
        machines.retain(|it| *it != follower);
        machines.extend([owner; 2]);
        world.checker.counts.add("suspended followers");
        let millis = 1_000 + world.rng.below(4_000);
        world.cluster.pause(follower, false);
        self.repairs.push((
            now + Duration::from_millis(millis),
            Repair::Resume(follower),
        ));
        if world.rng.one_in(2) {
            let at = now + Duration::from_millis(world.rng.below(800 + millis));
            let lost = world.rng.pick(&machines);
            self.repairs.push((at, Repair::Lose(lost)));
        }
    }

    /// Suspends a node until others queue their messages for it, and then lets it catch up slowly with one of them.
    /// Sometimes crashes that sender, so that another process sends its queue.
    fn silence(&mut self, world: &mut World) {
        let cluster = &mut world.cluster;
        if !cluster.nodes[SILENT_MACHINE].is_running() {
            return;
        }
        world.checker.counts.add("silences");
        let until = cluster.now + SILENCE;
        cluster.pause(SILENT_MACHINE, false);
        cluster.stall_streams(QUEUEING_MACHINE, SILENT_MACHINE, until + CATCH_UP_TIME);
        self.repairs.push((until, Repair::Resume(SILENT_MACHINE)));
        if world.rng.one_in(4) {
            world.checker.counts.add("silences that end with a crash");
            self.repairs.push((until, Repair::Crash(QUEUEING_MACHINE)));
        }
    }

    /// Stalls the replication of a machine's stores for a while, so that their replicas become outdated. In two of
    /// three cases, also destroys the machine, either during the stall or while the replicas catch up.
    fn stall_replication(&mut self, world: &mut World, owner: MachineIndex) {
        world.checker.counts.add("stalled replications");
        let until = world.cluster.now + Duration::from_millis(1_500 + world.rng.below(8_000));
        world.cluster.stall_replication(owner, until);
        match world.rng.below(3) {
            0 => self
                .repairs
                .push((until - Duration::from_millis(500), Repair::Lose(owner))),
            1 => self.lose_while_catching_up = Some((until, owner)),
            _ => {}
        }
    }

    /// Damages the disk of a machine while it runs, or after one of the ways in which it can stop.
    fn damage_disk(&mut self, world: &mut World, machine: MachineIndex, kind: DamageKind) {
        let may_run = kind != DamageKind::RolledBackDirectory;
        let power_lost = world.rng.one_in(2);
        let store = world.cluster.store_of(machine);
        let own_log = store.map(LogId::Store);
        let mut preferred = None;
        match world.rng.below(if may_run { 10 } else { 5 }) {
            0 => {
                world.cluster.stop(machine);
                return self.schedule_repair(world, Repair::StartDamaged(machine, kind));
            }
            1 => self.cut_all_power(world),
            2 => self.kill(world, machine, power_lost),
            3 | 4 => {
                // Crash the node, damage its store and restart it immediately, so that it is back before another node
                // can take the store over.
                world.cluster.crash(machine, power_lost);
                self.damage.inject(world, machine, kind, own_log);
                return world.cluster.start(machine);
            }
            5 | 6 => {
                // Makes a takeover depend on the damaged replica before a scrub has found the damage.
                let holders =
                    store.map_or_else(Vec::new, |store| world.cluster.machines_with(store));
                let follower = holders.first().copied().unwrap_or(machine);
                self.damage.inject(world, follower, kind, own_log);
                return self.kill(world, machine, power_lost);
            }
            7 => preferred = own_log,
            _ => {}
        }
        self.damage.inject(world, machine, kind, preferred);
    }

    fn cut_all_power(&mut self, world: &mut World) {
        world.checker.counts.add("power losses on all machines");
        for machine in 0..world.cluster.machines.len() {
            world.cluster.cut_power(machine);
            let millis = world.rng.pick(&[100, 100, 500, 4_000]);
            let at =
                world.cluster.now + Duration::from_millis(millis + world.rng.below(2 * millis));
            self.repairs.push((at, Repair::Start(machine)));
        }
    }

    /// Sometimes saves a copy of a random machine's data directory, if this run includes the fault that replaces a data
    /// directory with an older copy.
    pub fn maybe_back_up_data_directory(&mut self, world: &mut World) {
        let rollback = Fault::Damage(DamageKind::RolledBackDirectory);
        if self.are_enabled && self.mix.contains(&rollback) && world.rng.one_in(6) {
            let machine = world.random_machine();
            self.damage.back_up(&world.cluster, machine);
        }
    }

    fn schedule_repair(&mut self, world: &mut World, repair: Repair) {
        let millis = world.rng.pick(if self.may_overlap {
            &[10, 500, 3_000, 8_000, 20_000]
        } else {
            &[500, 3_000, 8_000, 11_000, 20_000]
        });
        let millis = millis + world.rng.below(millis);
        let at = world.cluster.now + Duration::from_millis(millis);
        self.repairs.push((at, repair));
    }

    pub fn run_due_repairs(&mut self, world: &mut World) {
        let now = world.cluster.now;
        let due = self.repairs.extract_if(.., |(at, _)| *at <= now);
        let due: Vec<_> = due.map(|(_, repair)| repair).collect();
        due.into_iter()
            .for_each(|repair| self.repair(world, repair));
    }

    /// Repairs all faults, and injects no more.
    pub fn end(&mut self, world: &mut World) {
        self.are_enabled = false;
        self.aimed.clear();
        self.aimed_damage.clear();
        self.lose_while_catching_up = None;
        let all = std::mem::take(&mut self.repairs);
        all.into_iter()
            .for_each(|(_, repair)| self.repair(world, repair));
    }

    fn repair(&mut self, world: &mut World, repair: Repair) {
        match repair {
            Repair::Start(node) | Repair::StartDamaged(node, _) => {
                let process = world.cluster.nodes[node].process.as_ref();
                if self.are_enabled && process.is_some_and(|process| process.is_stopping()) {
                    // The next process starts as soon as the planned shutdown is complete.
                    self.repairs.push((world.cluster.now, repair));
                    return;
                }
                if let Repair::StartDamaged(_, kind) = repair {
                    self.damage.inject(world, node, kind, None);
                }
                world.cluster.start(node);
                if self.are_enabled && self.may_overlap && world.rng.one_in(3) {
                    let millis = world.rng.pick(&[5, 100, 500, 2_000]);
                    let at = world.cluster.now + Duration::from_millis(millis);
                    self.repairs.push((at, Repair::Crash(node)));
                }
            }
            Repair::Crash(node) if self.are_enabled => self.crash(world, node),
            Repair::Lose(node) if self.are_enabled => self.lose_machine(world, node),
            Repair::Crash(_) | Repair::Lose(_) => {}
            Repair::Provide(node) => world.cluster.replace_lost_machine_with_empty_one(node),
            Repair::Promote => {
                let via = world.random_ready_machine();
                let count = via.map_or(0, |via| {
                    world.cluster.promote_outdated_replicas_and_count(via)
                });
                world
                    .checker
                    .counts
                    .add_many("promotions by an operator", count as u64);
            }
            Repair::Resume(node) => world.cluster.resume(node),
            Repair::RestoreDiskSpeed(node) => world.cluster.set_slow(node, false),
            Repair::RestoreSyncTime(node) => world.cluster.set_sync_time(node, Duration::ZERO),
            Repair::CorrectClock(node) => {
                world.cluster.set_clock_error(node, ClockError::default())
            }
            Repair::FreeDiskSpace(node) => {
                world.cluster.set_free_space(node, None);
                world.cluster.start(node);
            }
            Repair::Heal => world.cluster.heal(),
        }
    }
}
