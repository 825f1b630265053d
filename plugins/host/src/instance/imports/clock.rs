//! Import `clock`: wall-clock time and monotonic time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::{bindings::dunlin::plugin::clock::Host, instance::state::InstanceState};

impl Host for InstanceState {
    fn wall_ms(&mut self) -> wasmtime::Result<u64> {
        self.call.check_serving()?;
        Ok(unix_time().as_millis() as u64)
    }

    fn monotonic_ns(&mut self) -> wasmtime::Result<u64> {
        self.call.check_serving()?;
        Ok(dunlin_os::clock::monotonic().as_nanos() as u64)
    }
}

/// Returns the time since 1970, or zero if the system clock is earlier.
pub(super) fn unix_time() -> Duration {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    since_1970.unwrap_or_default()
}
