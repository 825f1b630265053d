//! Limits the number of log lines about skipped messages.

use std::time::Duration;

use dunlin_time::Monotonic;

use crate::system::kind::{LogEvent, SystemId};

/// Maximum number of log lines per [`INTERVAL`].
const MAX_LINES: u64 = 10;
const INTERVAL: Duration = Duration::from_secs(10);

/// Log for skipped messages. Lines above the limit are counted, and reported together at the end of the interval.
pub(super) struct SkipLog {
    id: SystemId,
    interval_end: Monotonic,
    /// Number of events in the current interval.
    events: u64,
}

impl SkipLog {
    pub fn new(id: SystemId) -> Self {
        SkipLog {
            id,
            interval_end: Monotonic(0),
            events: 0,
        }
    }

    pub fn log(&mut self, now: Monotonic, event: &LogEvent<'_>) {
        self.end_rate_limit_interval_if_due(now);
        if self.events == 0 {
            self.interval_end = now + INTERVAL;
        }
        self.events += 1;
        if self.events <= MAX_LINES {
            self.id.log(event);
        }
    }

    /// Ends the interval if it is over.
    pub fn end_rate_limit_interval_if_due(&mut self, now: Monotonic) {
        if self.interval_end <= now {
            self.end_interval();
        }
    }

    fn end_interval(&mut self) {
        let lines = std::mem::take(&mut self.events).saturating_sub(MAX_LINES);
        if lines > 0 {
            self.id.log(&LogEvent::LinesSuppressed { lines });
        }
    }

    /// Returns when [`SkipLog::end_rate_limit_interval_if_due`] must be called.
    pub fn deadline(&self) -> Option<Monotonic> {
        (self.events > MAX_LINES).then_some(self.interval_end)
    }
}

impl Drop for SkipLog {
    fn drop(&mut self) {
        self.end_interval();
    }
}
