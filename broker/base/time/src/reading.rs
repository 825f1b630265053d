//! Relation between the broker's wall-clock time and the system clock, also across a restart.

use std::time::Duration;

use crate::now::WallTime;

/// Longest downtime between two broker processes that counts towards expiry times right at the start. A longer one
/// could be a jump of the system clock, so it only counts after the grace period `clock_grace`.
pub const MAX_TRUSTED_PAUSE: Duration = Duration::from_secs(10 * 60);

/// Longest plausible downtime between two broker processes. A larger difference means that the system clock was
/// adjusted.
const MAX_DOWNTIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// The broker's wall-clock time and the time of the system clock at the same moment. A reading is persisted, so that
/// the next process can continue with [`Clock::resume`](crate::Clock::resume).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// Wall-clock time of the broker.
    pub wall: WallTime,
    /// Time of the system clock in milliseconds since 1970-01-01 UTC. It jumps when the system clock is adjusted.
    pub system_ms: u64,
}

/// Time between the last saved clock reading of a broker process and the start of the next process, according to the
/// system clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Downtime {
    /// Downtime of at most [`MAX_TRUSTED_PAUSE`], as in an ordinary restart or failover.
    Short(Duration),
    /// Apparent downtime of more than [`MAX_TRUSTED_PAUSE`]. Either the broker was really down for that long, or the
    /// system clock has jumped forward.
    Long(Duration),
    /// The system clock went back, forward by more than a year, or was corrected by an unknown amount.
    Unknown,
}

impl ClockReading {
    /// Returns for how long the broker was down, if this is the last clock reading of the previous process, and the
    /// system clock shows `system_ms` when the next process starts.
    pub fn downtime_until_restart(self, system_ms: u64) -> Downtime {
        let now = WallTime(system_ms);
        let last = WallTime(self.system_ms);
        let mut pause = now - last;
        if pause > MAX_TRUSTED_PAUSE && self.wall - now <= MAX_TRUSTED_PAUSE {
            // The broker counts its own time (`self.wall`), which ignores jumps of the system clock. If the system
            // clock was behind that time, part of the gap is only its correction. Count only the time after `self.wall`
            // as downtime.
            pause = pause.min(now - self.wall);
            // The system clock was behind the broker's own time (`self.wall`) and has been corrected. The broker's time
            // may itself lag by earlier long downtimes, which were already applied to expiry times. They can't be told
            // apart from this downtime, so its length is unknown.
            if pause > MAX_TRUSTED_PAUSE && self.wall - last > MAX_TRUSTED_PAUSE {
                return Downtime::Unknown;
            }
        }
        if last - now > MAX_TRUSTED_PAUSE || pause > MAX_DOWNTIME {
            Downtime::Unknown
        } else if pause > MAX_TRUSTED_PAUSE {
            Downtime::Long(pause)
        } else {
            Downtime::Short(pause)
        }
    }

    /// Returns the value from which the next process continues the broker's own time ([`WallTime`]), if the system
    /// clock shows `system_ms` at its start. This is the time of this reading plus a short downtime. Long gaps aren't
    /// added, because the system clock may have jumped.
    pub fn wall_at(self, system_ms: u64) -> WallTime {
        match self.downtime_until_restart(system_ms) {
            Downtime::Short(pause) => self.wall + pause,
            Downtime::Long(_) | Downtime::Unknown => self.wall,
        }
    }

    /// Converts `at` from the broker's own time, which ignores jumps of the system clock, to the time of the system
    /// clock in milliseconds since 1970. Use it for display and for other systems.
    pub fn date_ms(self, at: WallTime) -> u64 {
        at.shifted(self.system_clock_offset_ms()).0
    }

    /// Returns the milliseconds by which the system clock is ahead of the broker's own time ([`WallTime`]), which
    /// ignores clock jumps and long downtimes. The result is truncated to whole seconds, so that successive readings
    /// give the same dates.
    pub fn system_clock_offset_ms(self) -> i64 {
        WallTime(self.system_ms).ms_since(self.wall) / 1000 * 1000
    }

    /// Returns by how many milliseconds the system clock has moved ahead of the broker's wall-clock time since an
    /// earlier reading, usually because it was adjusted. Negative if it has fallen behind.
    pub fn clock_change_since(self, earlier: ClockReading) -> i64 {
        let ahead = |reading: ClockReading| reading.system_ms.wrapping_sub(reading.wall.0);
        ahead(self).wrapping_sub(ahead(earlier)).cast_signed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;
    const MONTH: u64 = 30 * 24 * 60 * MINUTE;
    const NOW: u64 = 1_767_225_600_000;

    #[test]
    fn only_a_short_pause_counts_at_once() {
        let minute = Downtime::Short(Duration::from_millis(MINUTE));
        let month = Downtime::Long(Duration::from_millis(MONTH));
        for (system_ms, next_ms, pause) in [
            (NOW, NOW + MINUTE, minute),
            (NOW, NOW + MONTH, month),
            (NOW, NOW - MONTH, Downtime::Unknown),
            (NOW, 2 * NOW, Downtime::Unknown),
            // The system clock stays wrong.
            (0, MINUTE, minute),
            (0, MONTH, month),
            (NOW + MONTH, NOW + MONTH + MINUTE, minute),
            // The system clock was behind, and is corrected.
            (0, NOW + MINUTE, minute),
            (NOW - MONTH, NOW + MINUTE, minute),
            // The same after an earlier downtime of a month.
            (0, NOW + MONTH, Downtime::Unknown),
            (NOW - MONTH, NOW + MONTH, Downtime::Unknown),
        ] {
            let last = ClockReading {
                wall: WallTime(NOW),
                system_ms,
            };
            assert_eq!(
                last.downtime_until_restart(next_ms),
                pause,
                "{system_ms} to {next_ms}"
            );
            let counted = if pause == minute { MINUTE } else { 0 };
            assert_eq!(last.wall_at(next_ms), WallTime(NOW + counted));
        }
    }
}
