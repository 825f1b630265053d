//! Polling for a condition, with a time limit.

use std::fmt::{Debug, Display};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Time limit and interval for polling. All methods make at least one attempt, and panic after the time limit.
#[derive(Clone, Copy)]
pub struct Wait {
    limit: Duration,
    interval: Duration,
}

impl Wait {
    /// Polls every 20 ms, up to this time limit.
    pub const fn up_to(limit: Duration) -> Wait {
        let interval = Duration::from_millis(20);
        Wait { limit, interval }
    }

    /// Polls every 20 ms, up to this number of seconds.
    pub const fn seconds(limit: u64) -> Wait {
        Wait::up_to(Duration::from_secs(limit))
    }

    /// Changes the pause between two attempts.
    pub const fn every_ms(self, interval: u64) -> Wait {
        let interval = Duration::from_millis(interval);
        Wait { interval, ..self }
    }

    /// Waits until an attempt succeeds. The panic after the time limit shows the last error.
    #[track_caller]
    pub fn ok<T, E: Display>(self, mut attempt: impl FnMut() -> Result<T, E>) -> T {
        let start = Instant::now();
        loop {
            match attempt() {
                Ok(value) => return value,
                Err(error) => assert!(start.elapsed() < self.limit, "timed out: {error}"),
            }
            sleep(self.interval);
        }
    }

    /// Waits until an attempt returns a value.
    #[track_caller]
    pub fn some<T>(self, what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
        self.ok(|| attempt().ok_or(what))
    }

    /// Waits until a condition holds.
    #[track_caller]
    pub fn until(self, what: &str, mut condition: impl FnMut() -> bool) {
        self.some(what, || condition().then_some(()));
    }

    /// Waits until `read` returns an expected value. The panic after the time limit shows the last value.
    #[track_caller]
    pub fn matching<T: Debug>(
        self,
        mut read: impl FnMut() -> T,
        is_expected: impl Fn(&T) -> bool,
    ) -> T {
        self.ok(|| match read() {
            value if is_expected(&value) => Ok(value),
            value => Err(format!("{value:?}")),
        })
    }
}
