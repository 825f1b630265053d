//! Polling for a condition, with a time limit.

use std::fmt::{Debug, Display};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Time limit and interval for polling. All methods make at least one attempt, and panic after the time limit.
#[derive(Clone, Copy)]
pub struct Wait {
    limit: Duration,
    min_interval: Duration,
    max_interval: Duration,
}

impl Wait {
    /// Polls up to this time limit: first every 20 ms, and then after a tenth of the time waited so far, but at least
    /// every 200 ms. An attempt often costs the broker more than the work that is awaited.
    pub const fn up_to(limit: Duration) -> Wait {
        Wait {
            limit,
            min_interval: Duration::from_millis(20),
            max_interval: Duration::from_millis(200),
        }
    }

    /// Like [`Wait::up_to`], with a number of seconds.
    pub const fn seconds(limit: u64) -> Wait {
        Wait::up_to(Duration::from_secs(limit))
    }

    /// Sets a fixed pause between two attempts, for example because they are the load of a test.
    pub const fn every_ms(self, interval: u64) -> Wait {
        let interval = Duration::from_millis(interval);
        Wait {
            min_interval: interval,
            max_interval: interval,
            ..self
        }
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
            let interval = start.elapsed() / 10;
            sleep(interval.clamp(self.min_interval, self.max_interval));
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
