//! Rate limiter for log lines and other events.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Maximum number of events in a time window.
const MAX_EVENTS: u32 = 100;

/// Length of the time window in which events are counted.
const WINDOW: Duration = Duration::from_secs(1);

/// Rate limiter that permits 100 events per second.
///
/// A new time window starts with the first event after the previous window has ended, so a plugin
/// that was idle for a second can cause 100 events at once.
#[derive(Debug, Default)]
pub struct RateLimiter {
    /// Shared by the plugin's instances. The lock is held only for a few instructions.
    state: Mutex<WindowState>,
}

#[derive(Debug, Default)]
struct WindowState {
    /// Start of the current window. `None` before the first event.
    window_start: Option<Instant>,
    /// Events in the current window.
    events: u32,
    /// Total number of rejected events.
    dropped: u64,
}

impl RateLimiter {
    /// Returns whether the event is permitted. If the limit of the time window is reached, counts
    /// the event as dropped.
    pub fn try_acquire(&self, now: Instant) -> bool {
        let mut state = self.state.lock();
        let is_over = |window_start| now.saturating_duration_since(window_start) >= WINDOW;
        if state.window_start.is_none_or(is_over) {
            state.window_start = Some(now);
            state.events = 0;
        }
        if state.events < MAX_EVENTS {
            state.events += 1;
            true
        } else {
            state.dropped = state.dropped.saturating_add(1);
            false
        }
    }

    /// Returns the total number of rejected events.
    pub fn dropped(&self) -> u64 {
        self.state.lock().dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(limit: &RateLimiter, tries: u32, now: Instant) -> usize {
        (0..tries).filter(|_| limit.try_acquire(now)).count()
    }

    #[test]
    fn excess_events_are_rejected_and_counted() {
        let limit = RateLimiter::default();
        let now = Instant::now();
        assert_eq!(taken(&limit, 250, now), 100);
        assert_eq!(limit.dropped(), 150);
        assert!(!limit.try_acquire(now + Duration::from_millis(999)));
        assert_eq!(limit.dropped(), 151);
    }

    #[test]
    fn each_window_has_100_permits() {
        let limit = RateLimiter::default();
        let now = Instant::now();
        taken(&limit, 101, now);
        assert_eq!(taken(&limit, 101, now + Duration::from_secs(1)), 100);
        assert_eq!(limit.dropped(), 2);
    }

    #[test]
    fn earlier_clock_readings_do_not_start_a_new_window() {
        let limit = RateLimiter::default();
        let now = Instant::now() + Duration::from_secs(5);
        taken(&limit, 100, now);
        assert!(!limit.try_acquire(now - Duration::from_secs(3)));
    }
}
