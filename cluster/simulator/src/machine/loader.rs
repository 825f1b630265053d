//! A process that loads a session store, which takes simulated time.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use dunlin_failover::{
    RemainingDamage, StandbyState, StoreFiles, StoreStage, StoreStep, needs_repair,
    remaining_damage,
};
use dunlin_log::FaultyDisk;
use dunlin_node::FailoverRecord;
use dunlin_store::Preload;

use crate::environment::Environment;
use crate::time::SimTime;

/// Time that a process needs before it can join the cluster, apart from loading its store.
const START_TIME: Duration = Duration::from_millis(5);
/// Number of times that a standby may fail to read its replica, as in the server.
const MAX_FAILURES: u32 = 5;

pub struct Loader {
    /// Disk with the log of the store.
    pub disk: FaultyDisk,
    /// Time at which the store is loaded.
    pub ready_at: SimTime,
    /// Part of the log that was read in advance.
    pub preload: Preload,
    /// If the process becomes a failover instance, the minimum time for which it serves the store before it hands the
    /// store back to the original node.
    pub min_run_time: Duration,
    pub stage: StoreStage,
    failures: u32,
}

impl Loader {
    pub fn new(disk: FaultyDisk, environment: &Environment) -> Self {
        Loader {
            ready_at: environment.now.get() + START_TIME + environment.settings.load_time(&disk),
            disk,
            preload: Preload::default(),
            min_run_time: Duration::ZERO,
            stage: StoreStage::Unchecked,
            failures: 0,
        }
    }

    /// Makes the process start at once, because it doesn't load the store.
    pub fn without_loading(self, now: SimTime) -> Self {
        let ready_at = now + START_TIME;
        Loader { ready_at, ..self }
    }

    /// Returns the next step of a node whose loading is complete. `failover` is the record on its disk.
    pub fn next_step(&mut self, failover: Option<FailoverRecord>) -> io::Result<StoreStep> {
        let mut files = Files {
            disk: &self.disk,
            preload: &mut self.preload,
            failover,
        };
        let step = pin!(self.stage.next_step(&mut files));
        match step.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(step) => step,
            Poll::Pending => unreachable!("simulated disks never wait"),
        }
    }

    /// Reads what another process has added to the log since the last call.
    pub fn follow(&mut self, now: SimTime) -> StandbyState {
        while self.failures <= MAX_FAILURES && self.preload.advance(&self.disk).is_err() {
            (self.preload, self.failures) = (Preload::default(), self.failures + 1);
        }
        if self.failures > MAX_FAILURES {
            StandbyState::NotRunning
        } else if now < self.ready_at {
            StandbyState::Loading
        } else {
            StandbyState::Loaded
        }
    }
}

struct Files<'a> {
    disk: &'a FaultyDisk,
    preload: &'a mut Preload,
    failover: Option<FailoverRecord>,
}

impl StoreFiles for Files<'_> {
    type Error = io::Error;

    fn failover_record(&self) -> io::Result<Option<FailoverRecord>> {
        Ok(self.failover)
    }

    async fn keep_preload_if_usable(&mut self) -> io::Result<bool> {
        // Read a snapshot, because operations on the disk itself would count towards a scheduled crash.
        let is_usable = self.preload.can_open(&self.disk.snapshot());
        if !is_usable {
            *self.preload = Preload::default();
        }
        Ok(is_usable)
    }

    async fn remaining_damage(&mut self, unrepaired: &[u64]) -> io::Result<RemainingDamage> {
        remaining_damage(self.disk, unrepaired)
    }

    async fn needs_repair(&self) -> io::Result<bool> {
        needs_repair(self.disk)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dunlin_log::{FileDamage, Log, Options, Urgency, segment_name};

    use super::*;

    #[test]
    fn a_store_that_is_damaged_between_its_failback_and_its_opening_is_repaired() {
        let disk = FaultyDisk::new(0);
        let options = Options {
            segment_bytes: 4096,
            low_space_bytes: 0,
            ..Options::default()
        };
        let shared = Arc::new(disk.clone());
        let log = Log::open(shared, options, &mut |_, _| Ok(()), &mut |_| ()).unwrap();
        log.append(&[1; 600], Urgency::Now);
        log.commit_all().unwrap();
        let mut loader = Loader {
            disk: disk.clone(),
            ready_at: SimTime::ZERO,
            preload: Preload::default(),
            min_run_time: Duration::ZERO,
            stage: StoreStage::Preloaded,
            failures: 0,
        };
        assert_eq!(loader.next_step(None).unwrap(), StoreStep::OpenPreloaded);

        disk.damage(&segment_name(1), &FileDamage::Unreadable(512..1024));
        assert_eq!(loader.next_step(None).unwrap(), StoreStep::Repair);
    }
}
