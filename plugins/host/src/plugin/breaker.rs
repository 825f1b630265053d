//! Circuit breaker that stops calls to a plugin while it keeps failing.
//!
//! ```text
//!            5 consecutive faults, or 32 in the last 64 calls
//!   Closed ------------------------------------------> Open
//!     ^                                                 |  after 1 s, 2 s, ... 60 s
//!     |  probe succeeds                                 v
//!     +------------------------------------------- HalfOpen: one call is admitted
//!                                                       |  probe fails
//!                                                       +--> Open, for twice as long
//! ```
//!
//! Clients are refused while the breaker is open, so only the plugin's own faults count. The answer `unavailable` is no
//! fault. Clients control the timing and size of requests, so faults don't count if all instances are busy, a request
//! needs a quarter of the memory, or a filter fails on a large payload.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// Number of consecutive failed calls that open the circuit breaker.
pub(crate) const MAX_CONSECUTIVE_FAULTS: u32 = 5;

/// Number of failed calls, among the last 64, that open the circuit breaker.
const MAX_RECENT_FAULTS: u32 = 32;

const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// Time after its last fault at which the breaker of a client or tenant is removed.
pub(crate) const BREAKER_LIFETIME_AFTER_LAST_FAULT: Duration = MAX_PAUSE.saturating_mul(2);

/// State of a plugin's circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum BreakerState {
    /// Normal state: calls reach the plugin.
    Closed,
    /// The plugin has failed too often. Calls fail without reaching it until the pause ends. The
    /// next call is then a probe.
    Open,
    /// One call is running as a probe to find out whether the plugin has recovered.
    HalfOpen,
}

#[derive(Debug, Default)]
pub(crate) struct Breaker {
    /// Results of the last 64 calls while the breaker is closed: one bit per call, 1 for a fault,
    /// the latest in the lowest bit. Faults that don't affect the breaker are left out.
    ///
    /// If all bits are 0, a successful call doesn't write, so the common case costs one load.
    history: AtomicU64,
    /// `Some` while the breaker is open or half-open. `is_open` makes the closed case lock-free.
    pause: Mutex<Option<Pause>>,
    is_open: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    until: Instant,
    length: Duration,
    is_probing: bool,
}

/// Permission from the circuit breaker to call the plugin once.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Admission {
    /// Normal call while the breaker is closed.
    Ordinary,
    /// Call that decides whether the breaker closes.
    Probe,
}

impl Breaker {
    /// Admits a call to the plugin, or returns `None` if the call must fail immediately.
    pub(crate) fn admit(&self, now: Instant) -> Option<Admission> {
        if !self.is_open.load(Ordering::Acquire) {
            return Some(Admission::Ordinary);
        }
        let mut pause = self.pause.lock();
        match &mut *pause {
            None => Some(Admission::Ordinary),
            Some(pause) if now >= pause.until => {
                // If the result of the probe is never reported, another call becomes a probe after
                // the same pause.
                pause.is_probing = true;
                pause.until = now + pause.length;
                Some(Admission::Probe)
            }
            Some(_) => None,
        }
    }

    /// Returns whether a call would fail immediately. Unlike `admit`, it never starts a probe.
    pub(crate) fn rejects_calls(&self, now: Instant) -> bool {
        let is_early = |pause: &Pause| now < pause.until;
        self.is_open.load(Ordering::Acquire) && self.pause.lock().as_ref().is_some_and(is_early)
    }

    pub(crate) fn record_success(&self, admission: Admission) {
        match admission {
            Admission::Ordinary => {
                if self.history.load(Ordering::Relaxed) != 0 {
                    self.append_call_result_to_history_bits(0);
                }
            }
            Admission::Probe => {
                let mut pause = self.pause.lock();
                *pause = None;
                self.history.store(0, Ordering::Relaxed);
                self.is_open.store(false, Ordering::Release);
            }
        }
    }

    /// Records that a call to the plugin has failed. Returns the length of the pause if this opened
    /// the breaker.
    pub(crate) fn record_failure(&self, admission: Admission, now: Instant) -> Option<Duration> {
        if admission == Admission::Ordinary {
            let history = self.append_call_result_to_history_bits(1);
            if history.trailing_ones() < MAX_CONSECUTIVE_FAULTS
                && history.count_ones() < MAX_RECENT_FAULTS
            {
                return None;
            }
        }
        let mut pause = self.pause.lock();
        let length = match (&*pause, admission) {
            (None, _) => MIN_PAUSE,
            (Some(last), Admission::Probe) => (last.length * 2).min(MAX_PAUSE),
            // The failed call started before the breaker opened, so it doesn't extend the pause.
            (Some(_), Admission::Ordinary) => return None,
        };
        *pause = Some(Pause {
            until: now + length,
            length,
            is_probing: false,
        });
        self.is_open.store(true, Ordering::Release);
        Some(length)
    }

    pub(crate) fn state(&self) -> BreakerState {
        match *self.pause.lock() {
            None => BreakerState::Closed,
            Some(Pause {
                is_probing: true, ..
            }) => BreakerState::HalfOpen,
            Some(_) => BreakerState::Open,
        }
    }

    /// Appends the result of a call to the history (1 for a fault) and returns the new history.
    fn append_call_result_to_history_bits(&self, fault: u64) -> u64 {
        let append = |history: u64| history << 1 | fault;
        let previous = self
            .history
            .update(Ordering::Relaxed, Ordering::Relaxed, append);
        append(previous)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fail(breaker: &Breaker, now: Instant) -> bool {
        let admission = breaker.admit(now).expect("closed");
        breaker.record_failure(admission, now).is_some()
    }

    fn succeed(breaker: &Breaker, now: Instant) {
        breaker.record_success(breaker.admit(now).expect("closed"));
    }

    #[test]
    fn consecutive_faults_open_the_breaker() {
        let (breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..3 {
            for _ in 0..4 {
                assert!(!fail(&breaker, now));
            }
            succeed(&breaker, now);
        }
        for _ in 0..4 {
            assert!(!fail(&breaker, now));
        }
        assert_eq!(breaker.state(), BreakerState::Closed);
        assert!(fail(&breaker, now));
        assert_eq!(breaker.state(), BreakerState::Open);
        assert_eq!(breaker.admit(now), None);
        assert!(breaker.rejects_calls(now));
        assert!(!breaker.rejects_calls(now + MIN_PAUSE));
    }

    #[test]
    fn faults_in_half_of_the_last_64_calls_open_the_breaker() {
        let (breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..31 {
            assert!(!fail(&breaker, now));
            succeed(&breaker, now);
        }
        assert!(fail(&breaker, now));
    }

    #[test]
    fn fewer_faults_keep_the_breaker_closed() {
        let (breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..1_000 {
            assert!(!fail(&breaker, now));
            succeed(&breaker, now);
            succeed(&breaker, now);
        }
        assert_eq!(breaker.state(), BreakerState::Closed);
    }

    #[test]
    fn one_probe_runs_at_a_time_and_pauses_grow_to_a_minute() {
        let (breaker, mut now) = (Breaker::default(), Instant::now());
        for _ in 0..5 {
            fail(&breaker, now);
        }
        for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
            now += Duration::from_secs(seconds) - Duration::from_nanos(1);
            assert_eq!(breaker.admit(now), None);
            now += Duration::from_nanos(1);
            assert_eq!(breaker.admit(now), Some(Admission::Probe));
            assert_eq!(breaker.state(), BreakerState::HalfOpen);
            assert_eq!(breaker.admit(now), None);
            assert!(breaker.record_failure(Admission::Probe, now).is_some());
            assert_eq!(breaker.state(), BreakerState::Open);
        }
    }

    #[test]
    fn a_successful_probe_closes_the_breaker() {
        let (breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..5 {
            fail(&breaker, now);
        }
        let later = now + Duration::from_secs(1);
        assert_eq!(breaker.admit(later), Some(Admission::Probe));
        breaker.record_success(Admission::Probe);
        assert_eq!(breaker.state(), BreakerState::Closed);
        assert_eq!(breaker.admit(later), Some(Admission::Ordinary));
        assert!(!fail(&breaker, later), "the history was cleared");
    }

    #[test]
    fn a_lost_probe_is_followed_by_another() {
        let (breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..5 {
            fail(&breaker, now);
        }
        let second = Duration::from_secs(1);
        assert_eq!(breaker.admit(now + second), Some(Admission::Probe));
        assert_eq!(breaker.admit(now + second), None);
        assert_eq!(breaker.admit(now + 2 * second), Some(Admission::Probe));
    }

    #[test]
    fn late_faults_do_not_extend_the_pause() {
        let (breaker, now) = (Breaker::default(), Instant::now());
        let late = breaker.admit(now).expect("closed");
        for _ in 0..5 {
            fail(&breaker, now);
        }
        assert_eq!(
            breaker.record_failure(late, now + Duration::from_millis(900)),
            None
        );
        assert_eq!(
            breaker.admit(now + Duration::from_secs(1)),
            Some(Admission::Probe)
        );
    }
}
