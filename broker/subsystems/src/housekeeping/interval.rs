//! Timer of periodic tasks.

use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior, interval};

/// Returns a timer that ticks at once and then after each `period`. If a tick is late, the following ones are delayed,
/// too.
pub fn every(period: Duration) -> Interval {
    let mut tick = interval(period);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tick
}
