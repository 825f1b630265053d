//! Memory and CPU usage of this process.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dunlin_os::clock::process_cpu_time;
pub use dunlin_os::process::resident_memory_bytes;
use tokio::time::Instant;

/// Memory use in bytes of the other processes that share `limits.memory` with this one.
static OTHER_MEMORY_BYTES: AtomicU64 = AtomicU64::new(0);

/// Returns the memory use in bytes that counts towards `limits.memory`. A node and its failover instances share this
/// limit, so the result includes all of them.
pub fn budgeted_memory_bytes() -> Option<u64> {
    Some(resident_memory_bytes()? + OTHER_MEMORY_BYTES.load(Ordering::Relaxed))
}

/// Sets the memory use of the other processes that share `limits.memory` with this one.
pub fn set_memory_bytes_of_other_processes(bytes: u64) {
    OTHER_MEMORY_BYTES.store(bytes, Ordering::Relaxed);
}

/// CPU usage of this process.
pub struct CpuUsage {
    /// Time of the last measurement, CPU time that the process had used by then, and the resulting CPU usage in
    /// percent.
    last: Cell<(Instant, Duration, f64)>,
}

/// Minimum interval between measurements of the CPU usage. Shorter intervals give erratic values.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

impl Default for CpuUsage {
    fn default() -> Self {
        CpuUsage {
            last: Cell::new((Instant::now(), process_cpu_time(), 0.0)),
        }
    }
}

impl CpuUsage {
    /// Returns the CPU usage in percent, where 100 is one fully used core. Measures it at most once a second, and
    /// otherwise returns the last result.
    pub fn percent(&self) -> f64 {
        let (at, used, percent) = self.last.get();
        let elapsed = at.elapsed();
        if elapsed < MEASURE_INTERVAL {
            return percent;
        }
        let now = process_cpu_time();
        let share = now.saturating_sub(used).as_secs_f64() / elapsed.as_secs_f64();
        let percent = (share * 1000.0).round() / 10.0;
        self.last.set((Instant::now(), now, percent));
        percent
    }
}
