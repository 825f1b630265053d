//! CPU time of plugin calls.
//!
//! Reading a thread's CPU clock is a system call, which takes longer than many plugin calls. Each thread therefore reuses
//! its last reading for a short time, and assumes that it has been running since then.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// Time for which a reading of the thread's CPU clock is reused. It is also the maximum error of a
/// measurement.
const RESOLUTION: Duration = Duration::from_micros(100);

thread_local! {
    static LAST_READING: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// Measures the CPU time of the thread that has started it.
pub(crate) struct CpuTimer {
    started_at: Instant,
    cpu_at_start: Duration,
}

impl CpuTimer {
    pub(crate) fn start(now: Instant) -> Self {
        CpuTimer {
            started_at: now,
            cpu_at_start: thread_cpu_time(now),
        }
    }

    /// Returns the CPU time since the start.
    pub(crate) fn read(&self, now: Instant) -> Duration {
        let elapsed = now - self.started_at;
        if elapsed < RESOLUTION {
            return elapsed;
        }
        let used = thread_cpu_time(now).saturating_sub(self.cpu_at_start);
        // Windows charges a whole tick of about 16 ms to the thread that runs at its end.
        used.min(elapsed)
    }
}

fn thread_cpu_time(now: Instant) -> Duration {
    if let Some((read_at, cpu)) = LAST_READING.get()
        && now - read_at < RESOLUTION
    {
        return cpu + (now - read_at);
    }
    let cpu = dunlin_os::clock::thread_cpu_time();
    LAST_READING.set(Some((now, cpu)));
    cpu
}
