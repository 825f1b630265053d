//! Memory and CPU usage of this process.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

#[cfg(feature = "cluster")]
use super::machine;

/// Returns the resident memory of the process in bytes, or `None` if the system doesn't report it.
pub fn resident_memory_bytes() -> Option<u64> {
    // The file stays open, which is cheaper, and still works when clients have used up all file descriptors.
    static STATM: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/statm").ok());
    let mut buffer = [0; 128];
    let length = STATM.as_ref()?.read_at(&mut buffer, 0).ok()?;
    let pages = str::from_utf8(&buffer[..length]).ok()?.split(' ').nth(1)?;
    Some(pages.parse::<u64>().ok()? * rustix::param::page_size() as u64)
}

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

/// Returns the resident memory of a process in bytes, without mapped files such as the program.
#[cfg(feature = "cluster")]
pub fn private_memory_bytes(process: u32) -> Option<u64> {
    let status = format!("/proc/{process}/status");
    machine::proc_bytes(&status, "RssAnon:").or_else(|| machine::proc_bytes(&status, "VmRSS:"))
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
            last: Cell::new((Instant::now(), process_time(), 0.0)),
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
        let now = process_time();
        let share = now.saturating_sub(used).as_secs_f64() / elapsed.as_secs_f64();
        let percent = (share * 1000.0).round() / 10.0;
        self.last.set((Instant::now(), now, percent));
        percent
    }
}

fn process_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_says_how_much_memory_is_used() {
        assert!(resident_memory_bytes().unwrap() > 0);
    }
}
