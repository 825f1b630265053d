//! Decides whether a plugin keeps failing.
//!
//! The circuit breakers can't tell: they close after one successful call, and stay closed if the faults are rare or
//! concern few clients.

use std::{
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{
    fault::{Fault, FaultKind},
    plugin::breaker::{BREAKER_LIFETIME_AFTER_LAST_FAULT, MAX_CONSECUTIVE_FAULTS},
};

/// Rule for recurring faults, however many calls succeed.
const OCCASIONAL: Rule = Rule {
    min_duration: Duration::from_secs(600),
    max_gap: Duration::from_secs(300),
};

/// Rule for failed calls that follow a pause, or several failed calls in a row. Its gap exceeds the longest pause, during
/// which no call can fail.
const SERIOUS: Rule = Rule {
    min_duration: Duration::from_secs(20),
    max_gap: BREAKER_LIFETIME_AFTER_LAST_FAULT,
};

/// Recent faults of one plugin.
#[derive(Default)]
pub(crate) struct FaultStreaks {
    /// Number of failed calls since the last successful one, for all clients together.
    consecutive: AtomicU32,
    streaks: Mutex<Streaks>,
}

#[derive(Default)]
struct Streaks {
    occasional: Option<Streak>,
    serious: Option<Streak>,
    latest: Option<Fault>,
}

/// Times of the first and the last of several faults.
#[derive(Clone, Copy)]
struct Streak {
    first: Instant,
    last: Instant,
}

/// Conditions under which a streak means that the plugin keeps failing.
struct Rule {
    min_duration: Duration,
    /// Time without a fault that ends the streak.
    max_gap: Duration,
}

impl FaultStreaks {
    /// Records a successful call. Writes nothing while the plugin works.
    pub(crate) fn record_success(&self) {
        if self.consecutive.load(Relaxed) != 0 {
            self.consecutive.store(0, Relaxed);
        }
    }

    /// Records a fault. `client_id` is the client that caused the call, if any.
    pub(crate) fn record_fault(&self, fault: &Fault, client_id: Option<&str>, now: Instant) {
        // Any client can send requests that are too large for a working plugin.
        if fault.kind == FaultKind::Oversized && client_id.is_some() {
            return;
        }
        let mut streaks = self.streaks.lock();
        streaks.occasional = Some(OCCASIONAL.extend(streaks.occasional, now));
        streaks.latest = Some(fault.clone());
    }

    /// Records that a fault has also counted for the circuit breakers. `is_paused` returns whether one of them is open.
    pub(crate) fn record_failed_call(&self, is_paused: impl FnOnce() -> bool, now: Instant) {
        let earlier = self.consecutive.fetch_add(1, Relaxed);
        let is_ongoing = SERIOUS.ongoing(self.streaks.lock().serious, now).is_some();
        if is_ongoing || earlier >= MAX_CONSECUTIVE_FAULTS - 1 || is_paused() {
            let mut streaks = self.streaks.lock();
            streaks.serious = Some(SERIOUS.extend(streaks.serious, now));
        }
    }

    /// Describes the latest fault, if the plugin keeps failing.
    pub(crate) fn recurring_fault(&self, now: Instant) -> Option<String> {
        let streaks = self.streaks.lock();
        let keeps_failing =
            OCCASIONAL.is_met(streaks.occasional, now) || SERIOUS.is_met(streaks.serious, now);
        let latest = streaks.latest.as_ref().filter(|_| keeps_failing);
        latest.map(Fault::to_string)
    }
}

impl Rule {
    fn ongoing(&self, streak: Option<Streak>, now: Instant) -> Option<Streak> {
        streak.filter(|streak| now - streak.last < self.max_gap)
    }

    /// Adds a fault to a streak, or starts a new one.
    fn extend(&self, streak: Option<Streak>, now: Instant) -> Streak {
        let first = self.ongoing(streak, now).map_or(now, |streak| streak.first);
        Streak { first, last: now }
    }

    fn is_met(&self, streak: Option<Streak>, now: Instant) -> bool {
        let streak = self.ongoing(streak, now);
        streak.is_some_and(|streak| streak.last - streak.first >= self.min_duration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const MINUTE: Duration = Duration::from_secs(60);

    /// Records a trap, and returns whether the plugin keeps failing.
    fn trap(streaks: &FaultStreaks, is_paused: bool, now: Instant) -> bool {
        streaks.record_fault(&Fault::new(FaultKind::Trap, "unreachable"), None, now);
        streaks.record_failed_call(|| is_paused, now);
        streaks.recurring_fault(now).is_some()
    }

    #[test]
    fn occasional_faults_count_after_ten_minutes_unless_they_are_rare() {
        for (minutes, expected) in [(2, Some(5)), (6, None)] {
            let streaks = FaultStreaks::default();
            let start = Instant::now();
            let first = (0..20).find(|&number| {
                streaks.record_success();
                trap(&streaks, false, start + MINUTE * minutes * number)
            });
            assert_eq!(first, expected);
        }
    }

    #[test]
    fn oversized_requests_only_count_without_a_client() {
        let fault = Fault::new(FaultKind::Oversized, "too large");
        for (client_id, expected) in [(Some("camera"), false), (None, true)] {
            let streaks = FaultStreaks::default();
            let mut now = Instant::now();
            for _ in 0..20 {
                now += MINUTE;
                streaks.record_fault(&fault, client_id, now);
            }
            assert_eq!(streaks.recurring_fault(now).is_some(), expected);
        }
    }

    #[test]
    fn one_pause_does_not_count() {
        let streaks = FaultStreaks::default();
        let now = Instant::now();
        assert!(!(0..100).any(|_| trap(&streaks, true, now)));
        assert_eq!(streaks.recurring_fault(now + MINUTE), None);
    }

    #[test]
    fn faults_after_a_pause_count_although_the_breaker_has_closed() {
        let streaks = FaultStreaks::default();
        let mut now = Instant::now();
        trap(&streaks, true, now);
        for _ in 0..3 {
            streaks.record_success();
            now += MINUTE;
            assert!(trap(&streaks, false, now));
            let fault = streaks.recurring_fault(now + MINUTE);
            assert_eq!(fault.as_deref(), Some("trap: unreachable"));
        }
        assert_eq!(streaks.recurring_fault(now + SERIOUS.max_gap), None);
    }

    #[test]
    fn a_plugin_that_always_fails_needs_no_pause() {
        let streaks = FaultStreaks::default();
        let start = Instant::now();
        let first = (0..100).find(|&second| trap(&streaks, false, start + SECOND * second));
        assert_eq!(first, Some(24));
    }
}
