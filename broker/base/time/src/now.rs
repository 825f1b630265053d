//! Points in time.

use std::ops::{Add, Sub};
use std::time::Duration;

/// Milliseconds since a [`Clock`](crate::Clock) was started. Never decreases. Times of different clocks cannot be
/// compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Monotonic(pub u64);

/// Milliseconds since 1970-01-01 UTC, as counted by the broker. Never decreases while the process runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WallTime(pub u64);

/// The current time of the monotonic clock and of the wall clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Time for measuring intervals within this process.
    pub monotonic: Monotonic,
    /// Time for everything that is persisted, such as session expiry.
    pub wall: WallTime,
}

macro_rules! arithmetic {
    ($clock:ident) => {
        impl Add<Duration> for $clock {
            type Output = Self;
            fn add(self, duration: Duration) -> Self {
                Self(self.0.saturating_add(milliseconds(duration)))
            }
        }

        impl Sub for $clock {
            type Output = Duration;
            /// Returns the time elapsed since `earlier`, or zero if `earlier` is later than `self`.
            fn sub(self, earlier: Self) -> Duration {
                Duration::from_millis(self.0.saturating_sub(earlier.0))
            }
        }
    };
}
arithmetic!(Monotonic);
arithmetic!(WallTime);

impl WallTime {
    /// Returns the time that precedes this one by a duration, but not before 1970.
    #[must_use]
    pub fn before(self, duration: Duration) -> Self {
        WallTime(self.0.saturating_sub(milliseconds(duration)))
    }

    /// Returns the same moment on a clock that is ahead by `shift_ms`, or behind if that is negative.
    #[must_use]
    pub fn shifted(self, shift_ms: i64) -> Self {
        WallTime(self.0.saturating_add_signed(shift_ms))
    }

    /// Returns the milliseconds since another time, which are negative if that is later.
    pub fn ms_since(self, other: WallTime) -> i64 {
        self.0.wrapping_sub(other.0).cast_signed()
    }
}

pub(crate) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Add<Duration> for Now {
    type Output = Self;
    fn add(self, duration: Duration) -> Self {
        Now {
            monotonic: self.monotonic + duration,
            wall: self.wall + duration,
        }
    }
}
