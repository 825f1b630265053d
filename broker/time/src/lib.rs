//! Clocks and timers of the broker.
//!
//! Protocol and state logic never reads a clock. The code that calls it, such as a network thread, reads [`Clock`] and
//! passes the time as a [`Now`]. Intervals within a process use the monotonic clock. Everything that is persisted, such
//! as session and message expiry, uses wall-clock time. [`TimerWheel`] manages large numbers of timers.
//!
//! **Wall-clock time only counts elapsed time.** It starts with the system clock and ignores later adjustments, so they
//! neither expire anything early nor extend its life. Devices without a battery-backed clock adjust it after each boot.
//! A restarted process continues where the last one stopped ([`Clock::resume`]), and adds the downtime according to the
//! system clock. It adds nothing if the system clock went back, or forward by more than a year, because it was adjusted
//! then. Wall-clock time may therefore differ from the date. Time during which the machine is suspended doesn't count.
//! Code that must notice a suspension, such as the lease of a cluster node, compares [`ClockSample`]s.
//!
//! Start reading at [`Clock`].
#![deny(unsafe_code)]

mod boot_time;
mod clock;
mod now;
mod wheel;

pub use clock::{Clock, ClockReading, ClockSample, ManualClock};
pub use now::{Monotonic, Now, WallTime};
pub use wheel::{TimerKey, TimerWheel};
