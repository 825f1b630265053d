//! The clocks of a simulated process.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use dunlin_store::DiskStore;
use dunlin_time::{Clock, ManualClock, WallTime};
use tokio::time::sleep;

use crate::machine::Machine;

/// True time at the start of the simulation.
pub const START_TIME: WallTime = WallTime(1_000_000_000_000);
/// Interval at which the time is saved, as in the server.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

pub struct ProcessClock {
    pub manual: &'static ManualClock,
    /// Error of the machine's system clock that has already been applied to `manual`.
    error_ms: Cell<i64>,
}

impl ProcessClock {
    /// Starts clocks that continue after the last reading in a store.
    pub fn resume(machine: &Machine, store: Option<&DiskStore>) -> Self {
        let now = machine.environment.now.get();
        let error_ms = machine.hardware.clock_error.get().clock_offset_ms_at(now);
        let system_ms = (START_TIME + now).0.saturating_add_signed(error_ms);
        let manual = match store.and_then(DiskStore::clock) {
            Some(last) => ManualClock::resume(last, system_ms),
            None => ManualClock::at(WallTime(system_ms)),
        };
        ProcessClock {
            // Leaks a few bytes per process, because clocks need a static lifetime.
            manual: Box::leak(Box::new(manual)),
            error_ms: Cell::new(error_ms),
        }
    }

    pub fn get(&self) -> Clock {
        Clock::manual(self.manual)
    }

    /// Advances all clocks, and lets the system clock follow that of the machine.
    pub fn advance(&self, machine: &Machine, duration: Duration) {
        self.manual.advance(duration);
        let now = machine.environment.now.get();
        let error_ms = machine.hardware.clock_error.get().clock_offset_ms_at(now);
        self.step_system_clock(error_ms - self.error_ms.replace(error_ms));
    }

    pub fn step_system_clock(&self, step_ms: i64) {
        let before = self.get().system_ms();
        self.manual
            .set_system_clock(before.saturating_add_signed(step_ms));
    }
}

/// Saves readings from which the next process continues. Never returns.
pub async fn save(clock: Clock, store: Arc<DiskStore>) {
    loop {
        store.record_clock(clock.read());
        sleep(SAVE_INTERVAL).await;
    }
}
