//! A process that loads a session store, which takes simulated time.

use std::io;
use std::time::Duration;

use dunlin_failover::{RemainingDamage, StandbyState, needs_repair, remaining_damage};
use dunlin_log::FaultyDisk;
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
    /// Whether the store was already compared with its replicas on other nodes, by the helper process that fetches and
    /// repairs a store before the node starts (`Role::Copier`).
    pub is_checked: bool,
    /// Segments that no other copy could repair, if the store has just been through a repair.
    pub unrepaired: Option<Vec<u64>>,
    failures: u32,
}

impl Loader {
    pub fn new(disk: FaultyDisk, environment: &Environment) -> Self {
        Loader {
            ready_at: environment.now.get() + START_TIME + environment.settings.load_time(&disk),
            disk,
            preload: Preload::default(),
            min_run_time: Duration::ZERO,
            is_checked: false,
            unrepaired: None,
            failures: 0,
        }
    }

    /// Makes the process start at once, because it doesn't load the store.
    pub fn without_loading(self, now: SimTime) -> Self {
        let ready_at = now + START_TIME;
        Loader { ready_at, ..self }
    }

    /// Returns whether a node must repair the store before it opens it, as in the server's `prepare_data_dir`.
    pub fn needs_repair(&self) -> io::Result<bool> {
        Ok(match &self.unrepaired {
            Some(unrepaired) => remaining_damage(&self.disk, unrepaired)? == RemainingDamage::New,
            None => !self.is_checked && needs_repair(&self.disk)?,
        })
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
