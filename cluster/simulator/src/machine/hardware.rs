//! The system clock of a simulated machine, and the speed of its disks.

use std::cell::Cell;
use std::time::Duration;

use dunlin_log::FaultyDisk;

use crate::time::SimTime;

#[derive(Default)]
pub struct Hardware {
    pub clock_error: Cell<ClockError>,
    /// Time that each sync takes.
    pub sync_time: Cell<Duration>,
}

/// Difference between a system clock and the true time.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClockError {
    pub since: SimTime,
    pub step_ms: i64,
    pub drift_ms_per_second: i64,
}

impl ClockError {
    /// Returns by how many milliseconds the clock is ahead.
    pub fn clock_offset_ms_at(self, now: SimTime) -> i64 {
        let elapsed_ms = (now - self.since).as_millis() as i64;
        self.step_ms + elapsed_ms * self.drift_ms_per_second / 1_000
    }
}

/// Keeps a simulated thread waiting after each sync of its disk. The sync itself cannot block, because all machines share
/// one real thread.
pub struct SyncWait {
    disk: FaultyDisk,
    syncs: u64,
    synced_at: SimTime,
}

impl SyncWait {
    pub fn new(disk: &FaultyDisk) -> Self {
        SyncWait {
            disk: disk.clone(),
            syncs: disk.syncs(),
            synced_at: SimTime::ZERO,
        }
    }

    /// Returns whether the simulated duration of the disk's latest sync has passed, so that the thread that synced may
    /// continue.
    pub fn is_over(&mut self, hardware: &Hardware, now: SimTime) -> bool {
        let syncs = self.disk.syncs();
        if syncs != self.syncs {
            self.syncs = syncs;
            self.synced_at = now;
        }
        now >= self.synced_at + hardware.sync_time.get()
    }
}
