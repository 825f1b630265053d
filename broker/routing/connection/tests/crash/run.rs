//! Test run: a sequence of brokers that use the same disk and crash.

use std::fmt;
use std::time::Duration;

use dunlin_log::{Durability, FaultyDisk, SyncPoint, is_simulated_fault};
use dunlin_time::WallTime;
use tokio::runtime::Builder;
use tokio::task::LocalSet;

use crate::broker::{Broker, LogOptions};
use crate::model::{Counts, Violation};
use crate::world::{DiskFailed, World};

/// Parameters of a test run. Everything else follows from the seed.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub seed: u64,
    pub durability: Durability,
    /// Sync of the log that the simulated disk ignores, to test whether this sync is necessary.
    pub ignored: Option<SyncPoint>,
    pub disk_failure: DiskFailure,
    /// Whether crashes alternate between killing the process and losing power soon after the restart. This tests data
    /// that the operating system had cached: it is found at the restart, but isn't durable.
    pub alternate_crashes: bool,
    /// Whether to print all events.
    pub verbose: bool,
}

/// Failure of the disk in addition to crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFailure {
    None,
    /// A sync fails, and the broker continues for a while.
    SyncFails,
    /// The disk is full for some time before each crash.
    Full,
}

/// Result of a test run.
#[derive(Debug)]
pub struct Outcome {
    pub counts: Counts,
    pub violation: Option<Violation>,
}

/// Reason why a simulated broker has stopped.
enum RunEnd {
    Crashed,
    Finished,
    /// The store couldn't be opened.
    StoreFailed(String),
}

/// Maximum number of crashes in a test run.
const CRASHES: u64 = 5;

impl Plan {
    pub fn new(seed: u64) -> Self {
        Plan {
            seed,
            durability: Durability::Fsync,
            ignored: None,
            disk_failure: DiskFailure::None,
            alternate_crashes: false,
            verbose: false,
        }
    }

    /// Starts, crashes and restarts a broker on the same disk several times. Returns the first violated guarantee.
    pub fn run(self) -> Outcome {
        let mut run = Run {
            plan: self,
            world: World::new(self.seed),
            disk: FaultyDisk::new(self.seed),
            wall: WallTime(1_000_000_000_000),
            crashed_at: WallTime(0),
        };
        run.world.model.verbose = self.verbose;
        let crashes = 1 + run.world.rng.below(CRASHES);
        let segment_bytes = run.world.rng.pick(if self.alternate_crashes {
            &[500, 900]
        } else {
            &[1200, 2500, 6000, 20_000]
        });
        let options = LogOptions {
            durability: self.durability,
            segment_bytes,
        };
        let mut remaining_crashes = crashes;
        let wrong = loop {
            let end = run.run_broker(options, remaining_crashes);
            if let Some(wrong) = run.world.model.violations.first() {
                break Some(wrong.clone());
            }
            match end {
                RunEnd::Finished => break None,
                RunEnd::StoreFailed(why) => break Some(Violation::Other(why)),
                RunEnd::Crashed => {}
            }
            remaining_crashes = remaining_crashes.saturating_sub(1);
            run.world.model.counts.crashes += 1;
            let power_lost = run.crash();
            if power_lost && self.durability == Durability::Os {
                // With `Durability::Os`, a power failure may lose recent data, but the store must still open.
                let end = run.run_broker(options, 0);
                break match end {
                    RunEnd::StoreFailed(why) => Some(Violation::Other(why)),
                    _ => None,
                };
            }
        };
        Outcome {
            counts: run.world.model.counts,
            violation: wrong,
        }
    }
}

struct Run {
    plan: Plan,
    world: World,
    disk: FaultyDisk,
    wall: WallTime,
    crashed_at: WallTime,
}

impl Run {
    /// Runs a broker until it crashes. If no crashes are left, it runs until all messages are delivered.
    fn run_broker(&mut self, options: LogOptions, remaining_crashes: u64) -> RunEnd {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime of one thread");
        let tasks = LocalSet::new();
        let end = runtime.block_on(tasks.run_until(self.run_broker_in(options, remaining_crashes)));
        self.world.lose_connections();
        end
    }

    async fn run_broker_in(&mut self, options: LogOptions, remaining_crashes: u64) -> RunEnd {
        if let Some(point) = self.plan.ignored {
            self.disk.ignore_sync(point);
        }
        let rng = &mut self.world.rng;
        if remaining_crashes > 0 && rng.one_in(5) {
            // The broker will crash while it opens the store.
            self.disk.crash_at(self.disk.operations() + rng.below(30));
        }
        let is_sliced = remaining_crashes % 3 == 1;
        let broker = match Broker::start(&self.disk, options, self.wall, is_sliced) {
            Ok(broker) => broker,
            Err(error) if is_simulated_fault(&error) => return RunEnd::Crashed,
            Err(error) => return RunEnd::StoreFailed(format!("the store does not open: {error}")),
        };
        self.world.model.restarted(self.crashed_at, self.wall);
        if self.world.inspect(&broker).await.is_err() {
            return RunEnd::Crashed;
        }
        let outcome = match remaining_crashes {
            0 => self.end_well(&broker).await,
            _ => self.work(&broker).await,
        };
        self.wall = broker.now().wall;
        match outcome {
            Ok(()) if remaining_crashes == 0 => RunEnd::Finished,
            _ => RunEnd::Crashed,
        }
    }

    async fn work(&mut self, broker: &Broker) -> Result<(), DiskFailed> {
        let rng = &mut self.world.rng;
        let is_soon = self.plan.alternate_crashes && self.world.model.counts.crashes % 2 == 1;
        if is_soon || rng.below(4) > 0 {
            let within = if is_soon { 25 } else { 150 };
            self.disk
                .crash_at(self.disk.operations() + rng.below(within));
        }
        if self.plan.disk_failure == DiskFailure::SyncFails {
            self.disk.fail_sync(self.disk.syncs() + rng.below(40));
        }
        let steps = 20 + rng.below(200);
        let full = (rng.below(steps), rng.below(steps));
        self.world.arrive(broker);
        for step in 0..steps {
            if self.plan.disk_failure == DiskFailure::Full {
                self.fill(step, full);
            }
            let outcome = self.world.step(broker).await;
            if !self.world.model.violations.is_empty() {
                return Ok(());
            }
            if outcome.is_err() && self.plan.disk_failure != DiskFailure::SyncFails {
                return outcome;
            }
        }
        Ok(())
    }

    /// Leaves almost no free disk space between the steps `from` and `to`.
    fn fill(&self, step: u64, (from, to): (u64, u64)) {
        if step == from {
            self.disk.set_capacity(self.disk.used_bytes() + 200);
        } else if step == to {
            self.disk.set_capacity(u64::MAX);
        }
    }

    async fn end_well(&mut self, broker: &Broker) -> Result<(), DiskFailed> {
        for _ in 0..self.world.rng.below(40) {
            self.world.step(broker).await?;
        }
        self.world.finish(broker).await
    }

    /// Simulates a killed process or a power failure, and lets some time pass. Returns whether it was a power failure.
    fn crash(&mut self) -> bool {
        let rng = &mut self.world.rng;
        let power_lost = if self.plan.alternate_crashes {
            self.world.model.counts.crashes.is_multiple_of(2)
        } else {
            rng.below(3) > 0
        };
        if power_lost {
            self.disk = FaultyDisk::with_content(&self.disk.after_power_loss(), rng.next());
        } else {
            self.disk.restart();
        }
        self.disk.set_capacity(u64::MAX);
        self.crashed_at = self.wall;
        self.wall = self.wall + Duration::from_millis(rng.pick(&[0, 100, 4000, 25_000]));
        power_lost
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}; again with DUNLIN_CRASH_SEED={}", self.seed)
    }
}
