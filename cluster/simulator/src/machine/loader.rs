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

    /// Discards what was read during a failback if the files were damaged since, so that the store is checked. The
    /// server's `keep_if_usable` does this when the loading is complete, directly before the store is opened.
    pub fn discard_unusable_preload(&mut self) {
        let is_failback = self.is_checked && self.unrepaired.is_none();
        // Read a snapshot, because operations on the disk itself would count towards a scheduled crash.
        if is_failback && !self.preload.can_open(&self.disk.snapshot()) {
            self.preload = Preload::default();
            self.is_checked = false;
        }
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
            is_checked: true,
            unrepaired: None,
            failures: 0,
        };
        loader.discard_unusable_preload();
        assert!(loader.is_checked);

        disk.damage(&segment_name(1), &FileDamage::Unreadable(512..1024));
        loader.discard_unusable_preload();
        assert!(loader.needs_repair().unwrap());
    }
}
