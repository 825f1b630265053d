//! Lets the busy thread of an endpoint handle several packets per wake-up.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Builder;

/// How long a busy thread sleeps to receive several packets at once. The kernel's timer slack adds about 50 µs.
const BATCH_DELAY: Duration = Duration::from_micros(100);

/// Number of consecutive short waits after which a thread is busy. A single one is usually the wait for a response,
/// such as that of a replica, after which nothing else arrives.
const MIN_SHORT_WAITS: u8 = 2;

/// Makes a busy thread sleep briefly before it polls for more packets, so that it handles several at once. The first
/// frame after an idle period is not delayed.
pub(super) fn sleep_between_polls_to_batch_packets(runtime: &mut Builder) {
    let waits = Arc::new(Mutex::new(Waits::new(Instant::now())));
    let for_unpark = waits.clone();
    runtime
        .on_thread_park(move || {
            let is_busy = waits.lock().is_busy();
            if is_busy {
                thread::sleep(BATCH_DELAY);
            }
            waits.lock().begin(Instant::now());
        })
        .on_thread_unpark(move || for_unpark.lock().end(Instant::now()));
}

/// Recent waits of a thread for events.
struct Waits {
    /// Start of the latest wait.
    since: Instant,
    /// Number of short waits since the last long one.
    short_count: u8,
}

impl Waits {
    fn new(now: Instant) -> Self {
        Waits {
            since: now,
            short_count: 0,
        }
    }

    fn begin(&mut self, now: Instant) {
        self.since = now;
    }

    fn end(&mut self, now: Instant) {
        if now.duration_since(self.since) < 2 * BATCH_DELAY {
            self.short_count = self.short_count.saturating_add(1);
        } else {
            self.short_count = 0;
        }
    }

    fn is_busy(&self) -> bool {
        self.short_count >= MIN_SHORT_WAITS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the thread is busy after each of these waits.
    fn busy_after<const N: usize>(waits_us: [u64; N]) -> [bool; N] {
        let mut now = Instant::now();
        let mut waits = Waits::new(now);
        waits_us.map(|wait_us| {
            waits.begin(now);
            now += Duration::from_micros(wait_us);
            waits.end(now);
            waits.is_busy()
        })
    }

    #[test]
    fn requests_with_fast_responses_cause_no_sleep() {
        assert_eq!(busy_after([3000, 50, 3000, 50]), [false; 4]);
    }

    #[test]
    fn a_thread_is_busy_until_frequent_packets_pause() {
        let busy = busy_after([100, 100, 0, 3000]);
        assert_eq!(busy, [false, true, true, false]);
    }
}
