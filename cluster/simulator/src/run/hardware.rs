//! Slow disks and wrong clocks, on one machine or on all of them.

use std::ops::Range;
use std::time::Duration;

use crate::incidents::MachineIndex;
use crate::machine::ClockError;
use crate::process::START_TIME;
use crate::run::mix::Fault;
use crate::run::world::World;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// Errors of a system clock. The first one sets it to 1970.
const CLOCK_ERRORS_MS: [i64; 8] = [
    -START_TIME.0.cast_signed(),
    -30 * DAY_MS,
    -2 * HOUR_MS,
    -3_000,
    3_000,
    2 * HOUR_MS,
    30 * DAY_MS,
    400 * DAY_MS,
];

/// Makes syncs slow. Returns the affected machines.
pub fn slow_down_disks(world: &mut World, machine: MachineIndex) -> Range<MachineIndex> {
    world.checker.counts.add("slow disks");
    let time = Duration::from_millis(world.rng.pick(&[100, 500, 2_000, 5_000]));
    let machines = choose_affected_machines(world, machine);
    for machine in machines.clone() {
        world.cluster.set_sync_time(machine, time);
    }
    machines
}

/// Makes system clocks jump or drift. Returns the affected machines.
pub fn set_wrong_clocks(
    world: &mut World,
    machine: MachineIndex,
    fault: Fault,
) -> Range<MachineIndex> {
    let mut error = ClockError {
        since: world.cluster.now,
        ..ClockError::default()
    };
    if fault == Fault::ClockStep {
        world.checker.counts.add("clock steps");
        error.step_ms = world.rng.pick(&CLOCK_ERRORS_MS);
    } else {
        world.checker.counts.add("drifting clocks");
        error.drift_ms_per_second = world.rng.pick(&[-100, -10, 10, 100]);
    }
    let machines = choose_affected_machines(world, machine);
    for machine in machines.clone() {
        world.cluster.set_clock_error(machine, error);
    }
    machines
}

/// Sometimes extends a fault to all machines, as shared storage or a wrong time server does.
fn choose_affected_machines(world: &mut World, machine: MachineIndex) -> Range<MachineIndex> {
    if world.rng.one_in(4) {
        0..world.cluster.machines.len()
    } else {
        machine..machine + 1
    }
}
