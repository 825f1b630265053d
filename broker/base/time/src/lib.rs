//! Clocks and timers of the broker.
//!
//! Protocol and state logic never reads a clock. The code that calls it, such as a network thread, reads [`Clock`] and
//! passes the time as a [`Now`]. Intervals within a process use the monotonic clock. Everything that is persisted, such
//! as session and message expiry, uses wall-clock time. [`TimerWheel`] manages large numbers of timers.
//!
//! **Wall-clock time only counts elapsed time.** It starts with the system clock and ignores later adjustments, so they
//! neither expire anything early nor extend its life. Devices without a battery-backed clock adjust it after each boot.
//! A restarted process continues where the last one stopped ([`Clock::resume`]), and adds the [`Downtime`] between them if
//! it is short. A long one may be a step of the system clock. Wall-clock time may therefore differ from the date, and
//! needs [`ClockReading::date_ms`] before it is shown. Time during which the machine is suspended doesn't count,
//! except on Windows. Code that must notice a suspension, such as the lease of a cluster node, compares [`ClockSample`]s.
//!
//! Start reading at [`Clock`].
#![forbid(unsafe_code)]

mod clock;
mod now;
mod reading;
mod wheel;

pub use clock::{Clock, ClockSample, ManualClock};
pub use now::{Monotonic, Now, WallTime};
pub use reading::{ClockReading, Downtime, MAX_TRUSTED_PAUSE};
pub use wheel::{TimerKey, TimerWheel};
