//! Clocks that the standard library lacks.
#![cfg_attr(
    unix,
    expect(unsafe_code, reason = "tests replace the C library's `clock_gettime`")
)]

use std::time::Duration;

#[cfg(unix)]
use rustix::time::ClockId;

/// Returns the time since the machine was booted, including the time in which it was suspended.
pub fn since_boot() -> Duration {
    cfg_select! {
        target_os = "linux" => read_through_libc(libc::CLOCK_BOOTTIME),
        // Unlike on Linux, this clock continues during sleep.
        target_os = "macos" => read_through_libc(libc::CLOCK_MONOTONIC),
        windows => crate::windows::machine::time_since_boot(),
    }
}

/// Returns the time of the monotonic clock, which counts sleep only on Windows. On Linux, all processes see the same one.
pub fn monotonic() -> Duration {
    cfg_select! {
        target_os = "linux" => read(ClockId::Monotonic),
        // `Instant` uses this clock too. `CLOCK_MONOTONIC` would count sleep.
        target_os = "macos" => read_through_libc(libc::CLOCK_UPTIME_RAW),
        windows => {
            use std::{sync::LazyLock, time::Instant};
            static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
            ORIGIN.elapsed()
        }
    }
}

/// Returns the CPU time of this process.
pub fn process_cpu_time() -> Duration {
    cfg_select! {
        unix => read(ClockId::ProcessCPUTime),
        windows => crate::windows::machine::process_cpu_time(),
    }
}

/// Returns the CPU time of the calling thread. On Windows, it advances in steps of about 16 ms.
pub fn thread_cpu_time() -> Duration {
    cfg_select! {
        unix => read(ClockId::ThreadCPUTime),
        windows => crate::windows::machine::thread_cpu_time(),
    }
}

/// Requests timers that are precise to a millisecond. Windows would otherwise round them up to about 16 ms, and Windows 11
/// may still do so while the process's window is hidden.
pub fn request_precise_timers() {
    #[cfg(windows)]
    crate::windows::machine::request_precise_timers();
}

#[cfg(unix)]
fn read(clock: ClockId) -> Duration {
    // These clocks start at zero, so they are never negative.
    Duration::try_from(rustix::time::clock_gettime(clock)).unwrap_or_default()
}

#[cfg(unix)]
fn read_through_libc(clock: libc::clockid_t) -> Duration {
    let mut time = std::mem::MaybeUninit::<libc::timespec>::zeroed();
    // SAFETY: The pointer is valid for writing one `timespec`, and all zeroes are a valid value of this type.
    let (result, time) = unsafe {
        let result = libc::clock_gettime(clock, time.as_mut_ptr());
        (result, time.assume_init())
    };
    debug_assert_eq!(result, 0, "all supported systems have this clock");
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn all_clocks_advance_while_a_thread_runs() {
        let deadline = Instant::now() + Duration::from_secs(30);
        for clock in [since_boot, monotonic, process_cpu_time, thread_cpu_time] {
            let start = clock();
            while clock() == start {
                assert!(Instant::now() < deadline);
            }
            assert!(clock() > start);
        }
    }
}
