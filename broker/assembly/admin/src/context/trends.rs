//! Recent growth of queues and of the disk space that they use.

use std::collections::HashMap;
use std::time::Duration;

use dunlin_journal::Amount;
use dunlin_session::SessionId;
use dunlin_time::Monotonic;

/// Minimum time between the two samples from which the growth of a queue is computed.
const WINDOW: Duration = Duration::from_secs(15);
/// Minimum time over which a rate is computed.
const MIN_SPAN: Duration = Duration::from_secs(1);
/// Time without a sample after which the trend of a queue is forgotten. Sampling a million sessions takes up to 20 s.
const LIFETIME: Duration = Duration::from_secs(60);
/// Number of tracked queues above which a trend is only started for long queues.
const MAX_TRENDS_OF_SHORT_QUEUES: usize = 10_000;
const LONG_QUEUE_MESSAGES: usize = 1000;

/// Growth trends of the queues and of the disk use on this node.
#[derive(Default)]
pub struct Trends {
    // Bounded by `MAX_TRENDS_OF_SHORT_QUEUES` and the number of long queues.
    queues: HashMap<SessionId, Trend>,
    /// Trend of the disk space that backlogs use.
    pub disk: Option<Trend>,
}

/// Earlier samples of the size of a queue or of the disk use, from which the growth rate is computed.
#[derive(Clone, Copy, Debug)]
pub struct Trend {
    older: (Monotonic, Amount),
    newer: (Monotonic, Amount),
    last: (Monotonic, Amount),
}

/// Growth per second, which is negative for a size that shrinks.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Growth {
    pub messages: f64,
    pub bytes: f64,
}

impl Trends {
    /// Records the current size of a queue.
    pub fn sample_queue(&mut self, session: SessionId, now: Monotonic, size: Amount) {
        let has_room =
            self.queues.len() < MAX_TRENDS_OF_SHORT_QUEUES || size.messages >= LONG_QUEUE_MESSAGES;
        match self.queues.get_mut(&session) {
            Some(_) if size.messages == 0 => _ = self.queues.remove(&session),
            Some(trend) => trend.sample(now, size),
            None if has_room && size.messages > 0 => {
                _ = self.queues.insert(session, Trend::new(now, size))
            }
            None => {}
        }
    }

    /// Records the disk space that backlogs use, and forgets the queues of sessions that have ended.
    pub fn sample_disk(&mut self, now: Monotonic, size: Amount) {
        self.disk
            .get_or_insert(Trend::new(now, size))
            .sample(now, size);
        self.queues.retain(|_, it| now < it.last.0 + LIFETIME);
    }

    pub fn of_queue(&self, session: SessionId) -> Option<Trend> {
        self.queues.get(&session).copied()
    }
}

impl Trend {
    fn new(now: Monotonic, size: Amount) -> Self {
        Trend {
            older: (now, size),
            newer: (now, size),
            last: (now, size),
        }
    }

    /// Records the current size. The measuring window only advances when the size changes, so that the growth of a
    /// queue with rare messages is averaged over a longer time.
    fn sample(&mut self, now: Monotonic, size: Amount) {
        let last = std::mem::replace(&mut self.last, (now, size));
        let change = size.bytes.cmp(&last.1.bytes);
        if change.is_ne() && change != last.1.bytes.cmp(&self.older.1.bytes) {
            // The size has begun to change, or has changed direction, so restart the measuring window.
            (self.older, self.newer) = (last, last);
        } else if change.is_ne() && now >= self.newer.0 + WINDOW {
            (self.older, self.newer) = (self.newer, self.last);
        }
    }

    /// Returns the growth per second from the start of the measuring window to the current `size`.
    pub fn growth(&self, now: Monotonic, size: Amount) -> Growth {
        let (at, before) = self.older;
        if now < at + MIN_SPAN {
            return Growth::default();
        }
        let rate = |from: usize, to: usize| (to as f64 - from as f64) / (now - at).as_secs_f64();
        Growth {
            messages: rate(before.messages, size.messages),
            bytes: rate(before.bytes, size.bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_follows_a_queue_that_fills_and_drains() {
        let size = |second: usize| {
            Amount::one(if second <= 90 {
                10 * second
            } else {
                3600 - 30 * second
            })
        };
        let mut trend = Trend::new(Monotonic(0), size(0));
        for second in (3..120).step_by(3) {
            let now = Monotonic(1000 * second as u64);
            trend.sample(now, size(second));
            let rate = trend.growth(now, size(second)).bytes;
            match second {
                ..=90 => assert_eq!(rate, 10.0, "after {second} s"),
                _ => assert_eq!(rate, -30.0, "after {second} s"),
            }
        }
    }
}
