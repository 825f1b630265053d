//! The clock of the broker, and a manual clock for tests.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::now::{Monotonic, Now, WallTime, milliseconds};
use crate::reading::ClockReading;

/// A clock. Its copies show the same time, so each thread can have one. Callers pass the current time to the protocol
/// logic as [`Now`].
#[derive(Clone, Copy, Debug)]
pub struct Clock(Source);

#[derive(Clone, Copy, Debug)]
enum Source {
    /// The instant at which the clock was started, and the wall-clock time at that moment.
    System(Instant, WallTime),
    Manual(&'static ManualClock),
}

/// The time of three clocks at one moment. They advance differently while a machine is suspended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockSample {
    /// Time of the monotonic clock, which stops while the machine is suspended.
    pub monotonic: Monotonic,
    /// Time of the boot clock in milliseconds. It counts a suspension that the kernel knows about, but not the time
    /// in which a hypervisor has stopped a virtual machine.
    pub boot_ms: u64,
    /// Time of the system clock in milliseconds since 1970-01-01 UTC. It jumps after a suspension, and when it is
    /// adjusted.
    pub system_ms: u64,
}

/// A clock that only advances when requested, for tests and simulations.
#[derive(Debug, Default)]
pub struct ManualClock {
    monotonic: AtomicU64,
    wall: AtomicU64,
    system_ms: AtomicU64,
    /// Total time in which the simulated kernel was suspended.
    suspended_ms: AtomicU64,
}

impl Clock {
    /// Starts a clock whose wall-clock time begins with the time of the system clock.
    pub fn start() -> Self {
        Clock::resume(None)
    }

    /// Starts a clock whose wall-clock time continues after `last`, the last reading of an earlier process. Without
    /// one, it begins with the time of the system clock.
    pub fn resume(last: Option<ClockReading>) -> Self {
        let system_ms = system_time_ms();
        let wall = last.map_or(WallTime(system_ms), |last| last.wall_at(system_ms));
        Clock::start_at(wall)
    }

    /// Starts a clock with this wall-clock time.
    pub fn start_at(wall: WallTime) -> Self {
        Clock(Source::System(Instant::now(), wall))
    }

    /// Creates a clock that returns the time of `manual`.
    pub fn manual(manual: &'static ManualClock) -> Self {
        Clock(Source::Manual(manual))
    }

    /// Returns the instant at which the monotonic time was zero, or `None` for a manual clock.
    pub fn origin(&self) -> Option<Instant> {
        match self.0 {
            Source::System(start, _) => Some(start),
            Source::Manual(_) => None,
        }
    }

    /// Returns the current time.
    pub fn now(&self) -> Now {
        self.now_and_uptime_us().0
    }

    /// Returns the current time, and the microseconds since the clock started for measuring short intervals.
    pub fn now_and_uptime_us(&self) -> (Now, u64) {
        match self.0 {
            Source::System(start, wall) => {
                let elapsed = start.elapsed();
                let now = Now {
                    monotonic: Monotonic(milliseconds(elapsed)),
                    wall: wall + elapsed,
                };
                (now, elapsed.as_micros() as u64)
            }
            Source::Manual(manual) => {
                let now = manual.now();
                (now, now.monotonic.0 * 1000)
            }
        }
    }

    /// Reads the broker's wall-clock time and the system clock. The result should be persisted, so that the next
    /// process can continue from it.
    pub fn read(&self) -> ClockReading {
        ClockReading {
            wall: self.now().wall,
            system_ms: self.system_ms(),
        }
    }

    /// Returns the time of the system clock in milliseconds since 1970-01-01 UTC.
    pub fn system_ms(&self) -> u64 {
        match self.0 {
            Source::System(..) => system_time_ms(),
            Source::Manual(manual) => manual.system_ms.load(Ordering::Relaxed),
        }
    }

    /// Reads the monotonic clock, the boot clock and the system clock.
    pub fn sample(&self) -> ClockSample {
        let monotonic = self.now().monotonic;
        let boot_ms = match self.0 {
            Source::System(..) => milliseconds(dunlin_os::clock::since_boot()),
            Source::Manual(manual) => monotonic.0 + manual.suspended_ms.load(Ordering::Relaxed),
        };
        ClockSample {
            monotonic,
            boot_ms,
            system_ms: self.system_ms(),
        }
    }
}

fn system_time_ms() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    milliseconds(since_1970.unwrap_or(Duration::ZERO))
}

impl ManualClock {
    /// Creates a manual clock that starts at `wall`. The simulated system clock shows the same time.
    pub fn at(wall: WallTime) -> Self {
        ManualClock {
            monotonic: AtomicU64::new(0),
            wall: AtomicU64::new(wall.0),
            system_ms: AtomicU64::new(wall.0),
            suspended_ms: AtomicU64::new(0),
        }
    }

    /// Creates a manual clock that continues after `last`, like [`Clock::resume`]. The simulated system clock shows
    /// `system_ms`.
    pub fn resume(last: ClockReading, system_ms: u64) -> Self {
        ManualClock {
            system_ms: AtomicU64::new(system_ms),
            ..ManualClock::at(last.wall_at(system_ms))
        }
    }

    /// Returns the current time.
    pub fn now(&self) -> Now {
        Now {
            monotonic: Monotonic(self.monotonic.load(Ordering::Relaxed)),
            wall: WallTime(self.wall.load(Ordering::Relaxed)),
        }
    }

    /// Advances the monotonic, wall-clock and system time.
    pub fn advance(&self, duration: Duration) {
        let passed = milliseconds(duration);
        for clock in [&self.monotonic, &self.wall, &self.system_ms] {
            clock.fetch_add(passed, Ordering::Relaxed);
        }
    }

    /// Simulates a suspension that the kernel knows about: only the boot clock and the system clock advance. For a
    /// virtual machine that its hypervisor has stopped, use [`set_system_clock`](Self::set_system_clock).
    pub fn suspend(&self, duration: Duration) {
        for clock in [&self.suspended_ms, &self.system_ms] {
            clock.fetch_add(milliseconds(duration), Ordering::Relaxed);
        }
    }

    /// Simulates an adjustment of the operating system's clock. The broker's own [`WallTime`], which advances with
    /// elapsed time and ignores such adjustments, doesn't change.
    pub fn set_system_clock(&self, system_ms: u64) {
        self.system_ms.store(system_ms, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const IN_2026: u64 = 1_767_225_600_000;

    fn leaked(clock: ManualClock) -> &'static ManualClock {
        Box::leak(Box::new(clock))
    }

    #[test]
    fn manual_clocks_only_move_when_advanced() {
        let manual = leaked(ManualClock::at(WallTime(5000)));
        let clock = Clock::manual(manual);
        assert_eq!(clock.now(), manual.now());
        manual.advance(Duration::from_millis(7));
        let now = Now {
            monotonic: Monotonic(7),
            wall: WallTime(5007),
        };
        assert_eq!(clock.now(), now);
    }

    #[test]
    fn system_clock_adjustments_do_not_change_wall_time() {
        let manual = leaked(ManualClock::at(WallTime(HOUR)));
        let clock = Clock::manual(manual);
        let before = clock.read();
        for system_ms in [IN_2026, 0] {
            manual.set_system_clock(system_ms);
            assert_eq!(clock.now().wall, WallTime(HOUR));
            let set = clock.read().clock_change_since(before);
            assert_eq!(set, system_ms.cast_signed() - HOUR.cast_signed());
        }
    }

    #[test]
    fn resumed_clocks_continue() {
        let last = ClockReading {
            wall: WallTime(HOUR),
            system_ms: system_time_ms(),
        };
        let resumed = Clock::resume(Some(last)).now().wall;
        assert!((WallTime(HOUR)..WallTime(2 * HOUR)).contains(&resumed));
        assert!(Clock::start().now().wall > WallTime(IN_2026 / 2));
    }
}
