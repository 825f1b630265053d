//! Speed of a consumer, by which a queue decides whether to prefer it, and when to stop for a move.

use std::time::Duration;

use dunlin_time::Monotonic;

/// Time without a message after which a consumer gets one, even if others are preferred.
const MAX_TIME_WITHOUT_TURN: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Pace {
    /// Moving average of the time that the client needs for a message. `None` before its first answer.
    time_per_message: Option<Duration>,
    served_at: Monotonic,
}

impl Pace {
    pub fn note_delivery(&mut self, now: Monotonic) {
        self.served_at = now;
    }

    pub fn note_answer(&mut self, processing_time: Duration) {
        let average = self.time_per_message.unwrap_or(processing_time);
        self.time_per_message = Some((7 * average + processing_time) / 8);
    }

    /// Estimates the time that the client needs for a number of messages. Returns `None` before its first answer.
    pub fn time_for(&self, messages: usize) -> Option<Duration> {
        Some(self.time_per_message? * messages as u32)
    }

    pub fn has_waited_too_long(&self, now: Monotonic) -> bool {
        now >= self.served_at + MAX_TIME_WITHOUT_TURN
    }
}
