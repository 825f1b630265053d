//! Injects faults into the simulated cluster and repairs them.

use std::time::Duration;

use crate::incidents::{GRACE_TIME, MachineIndex};
use crate::replicas::DISK_RESERVE_BYTES;
use crate::rng::Rng;
use crate::run::world::World;
use crate::time::SimTime;
use crate::violation::Violation;

/// The faults of a simulation run.
pub struct Faults {
    /// Whether the run injects faults. Set to `false` when the cluster has to recover.
    pub are_enabled: bool,
    /// Whether a fault may begin before the cluster has recovered from the previous one.
    pub may_overlap: bool,
    /// Active faults, with the time at which they are repaired.
    repairs: Vec<(SimTime, Repair)>,
    /// Decides which links break after a confirmation.
    rng: Rng,
}

#[derive(Clone, Copy)]
enum Repair {
    Start(MachineIndex),
    /// Not a repair, but another fault: crashes a process shortly after its restart.
    Crash(MachineIndex),
    Resume(MachineIndex),
    RestoreDiskSpeed(MachineIndex),
    FreeDiskSpace(MachineIndex),
    Heal,
}

impl Faults {
    pub fn new(seed: u64, are_enabled: bool, may_overlap: bool) -> Self {
        Faults {
            are_enabled,
            may_overlap,
            repairs: Vec::new(),
            rng: Rng::new(seed ^ 2),
        }
    }

    /// Returns whether a fault has not been repaired yet.
    pub fn are_active(&self) -> bool {
        !self.repairs.is_empty()
    }

    /// Returns whether a fault may be injected now.
    pub fn may_inject(&self, world: &World) -> bool {
        let (now, incidents) = (world.cluster.now, &world.cluster.incidents);
        let mut recent = incidents.during(now.saturating_sub(GRACE_TIME), now);
        self.are_enabled && (self.may_overlap || !self.are_active() && recent.next().is_none())
    }

    /// Injects a random fault.
    pub fn inject(&mut self, world: &mut World) {
        let (node, other) = (world.random_machine(), world.random_machine());
        match world.rng.below(13) {
            0 | 1 => self.crash(world, node),
            2 => {
                world.checker.counts.add("disk failures");
                world.cluster.crash_at_write(node);
                self.schedule_repair(world, Repair::Start(node));
            }
            3 => {
                world.checker.counts.add("planned shutdowns");
                world.cluster.stop(node);
                self.schedule_repair(world, Repair::Start(node));
            }
            4 | 9 => {
                let stops_clock = world.rng.one_in(2);
                world.checker.counts.add(if stops_clock {
                    "suspended machines"
                } else {
                    "suspended processes"
                });
                world.cluster.pause(node, stops_clock);
                self.schedule_repair(world, Repair::Resume(node));
            }
            5 => {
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
            6 | 7 | 10 => {
                world.checker.counts.add("network partitions");
                let machines = world.cluster.machines.iter();
                let sides: Vec<_> = machines.map(|_| world.rng.one_in(2)).collect();
                let is_one_way = world.rng.one_in(4);
                world.cluster.partition(&sides, is_one_way);
                self.schedule_repair(world, Repair::Heal);
            }
            8 => {
                world.checker.counts.add("stuck disks");
                world.cluster.set_slow(node, true);
                self.schedule_repair(world, Repair::RestoreDiskSpeed(node));
            }
            11 => {
                world.checker.counts.add("full disks");
                // A node refuses new messages once it uses its reserve, and stops when a write fails.
                let reserve = DISK_RESERVE_BYTES / 2;
                let free_bytes = world.rng.pick(&[0, reserve, reserve]);
                world.cluster.set_free_space(node, Some(free_bytes));
                self.schedule_repair(world, Repair::FreeDiskSpace(node));
            }
            _ => {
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
    pub fn break_partly_confirmed_link(&mut self, world: &mut World) {
        let Some((sender, receiver)) = world.cluster.network.take_partly_confirmed() else {
            return;
        };
        world
            .checker
            .counts
            .add("confirmations with a batch in flight");
        let machines = &world.cluster.machines;
        let index = |id| machines.iter().position(|machine| machine.info.id == id);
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

    /// Kills the process of a node. The node may also lose unsynced data, or all MQTT sessions if it has a replica.
    pub fn crash(&mut self, world: &mut World, node: MachineIndex) {
        let has_replicas = world.cluster.has_replicas;
        if has_replicas && world.rng.one_in(3) && world.cluster.lose_store(node) {
            world.checker.counts.add("stores lost permanently");
            self.schedule_repair(world, Repair::Start(node));
            return;
        }
        let power_lost = world.rng.one_in(2);
        world.checker.counts.add(if power_lost {
            "power losses"
        } else {
            "crashes"
        });
        world.cluster.crash(node, power_lost);
        self.schedule_repair(world, Repair::Start(node));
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

    pub fn run_due_repairs(&mut self, world: &mut World) -> Result<(), Violation> {
        let now = world.cluster.now;
        let due = self.repairs.extract_if(.., |(at, _)| *at <= now);
        let due: Vec<_> = due.map(|(_, repair)| repair).collect();
        due.into_iter()
            .try_for_each(|repair| self.repair(world, repair))
    }

    /// Repairs all faults, and injects no more.
    pub fn end(&mut self, world: &mut World) -> Result<(), Violation> {
        self.are_enabled = false;
        let all = std::mem::take(&mut self.repairs);
        all.into_iter()
            .try_for_each(|(_, repair)| self.repair(world, repair))
    }

    fn repair(&mut self, world: &mut World, repair: Repair) -> Result<(), Violation> {
        match repair {
            Repair::Start(node) => {
                let process = world.cluster.machines[node].process.as_ref();
                if self.are_enabled && process.is_some_and(|process| process.is_stopping()) {
                    // The next process starts as soon as the planned shutdown is complete.
                    self.repairs.push((world.cluster.now, repair));
                    return Ok(());
                }
                world.cluster.start(node)?;
                if self.are_enabled && self.may_overlap && world.rng.one_in(3) {
                    let millis = world.rng.pick(&[5, 100, 500, 2_000]);
                    let at = world.cluster.now + Duration::from_millis(millis);
                    self.repairs.push((at, Repair::Crash(node)));
                }
            }
            Repair::Crash(node) if self.are_enabled => self.crash(world, node),
            Repair::Crash(_) => {}
            Repair::Resume(node) => world.cluster.resume(node),
            Repair::RestoreDiskSpeed(node) => world.cluster.set_slow(node, false),
            Repair::FreeDiskSpace(node) => {
                world.cluster.set_free_space(node, None);
                world.cluster.start(node)?;
            }
            Repair::Heal => world.cluster.heal(),
        }
        Ok(())
    }
}
