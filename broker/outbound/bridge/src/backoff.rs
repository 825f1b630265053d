//! Delays between attempts to reach a remote system.

use std::time::Duration;

/// Delays between attempts to connect to the remote end. Mosquitto: `restart_timeout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestartDelay {
    /// Minimum delay, which must not be 0. If `cap` is `None`, all delays have this length.
    pub base: Duration,
    /// Maximum delay. Delays grow randomly up to this value (decorrelated jitter).
    pub cap: Option<Duration>,
}

impl Default for RestartDelay {
    fn default() -> Self {
        RestartDelay {
            base: Duration::from_secs(5),
            cap: Some(Duration::from_secs(30)),
        }
    }
}

/// Exponential backoff with decorrelated jitter, as in Mosquitto: each delay is random, between the base delay and
/// three times the previous one, and never above the cap (Brooker, "Exponential Backoff And Jitter", 2015). Without a
/// cap above the base delay, every delay is the base delay.
#[derive(Debug)]
pub(crate) struct Backoff {
    restart: RestartDelay,
    last: Duration,
}

impl Backoff {
    pub fn new(restart: RestartDelay) -> Self {
        Backoff {
            last: restart.base,
            restart,
        }
    }

    /// Resets the delay between connection attempts to the base delay. Call this after a successful attempt.
    pub fn reset(&mut self) {
        self.last = self.restart.base;
    }

    pub fn next(&mut self) -> Duration {
        // If the system provides no random numbers, use the longest delay, which is always within the limits.
        let random = getrandom::u32().unwrap_or(u32::MAX);
        let delay = self.pick(f64::from(random) / f64::from(u32::MAX));
        // Whole milliseconds are easier to read in the log.
        delay - Duration::from_nanos(u64::from(delay.subsec_nanos() % 1_000_000))
    }

    /// Returns the delay before the next connection attempt. `random` is a number between 0 and 1.
    fn pick(&mut self, random: f64) -> Duration {
        let base = self.restart.base;
        let Some(cap) = self.restart.cap.filter(|cap| *cap > base) else {
            return base;
        };
        let span = (self.last * 3).saturating_sub(base);
        self.last = (base + span.mul_f64(random)).min(cap);
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_the_cap_until_reset() {
        let seconds = Duration::from_secs;
        let mut backoff = Backoff::new(RestartDelay {
            base: seconds(5),
            cap: Some(seconds(30)),
        });
        let pauses = [1.0, 1.0, 1.0, 0.0].map(|random| backoff.pick(random));
        assert_eq!(pauses, [15, 30, 30, 5].map(seconds));
        backoff.pick(1.0);
        backoff.reset();
        assert_eq!(backoff.pick(1.0), seconds(15));
    }

    #[test]
    fn delays_are_constant_without_a_cap() {
        let base = Duration::from_secs(20);
        let mut backoff = Backoff::new(RestartDelay { base, cap: None });
        assert_eq!([backoff.next(), backoff.next()], [base, base]);
    }
}
