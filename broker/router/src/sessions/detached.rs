//! State of a session whose client is offline.

use std::time::Duration;

use dunlin_session::{PackedSessionState, SessionState, Will};
use dunlin_time::{Monotonic, Now, TimerKey, WallTime};

/// Value of [`DetachedSession::expires_at`] for a session that never expires. An `Option` would take 8 more bytes.
const NEVER: Monotonic = Monotonic(u64::MAX);

/// State of an offline session, with its expiry and delayed will.
#[derive(Debug)]
pub struct DetachedSession {
    pub(crate) state: PackedSessionState,
    /// Time at which the session ends, or [`NEVER`].
    expires_at: Monotonic,
    /// Delayed will and the time at which it is published. The will is discarded if the client resumes the session
    /// before this time, and published early if the session ends before [MQTT-3.1.3-9].
    pub(crate) will: Option<Box<(Monotonic, Will)>>,
    /// Number of the directory's timer wheel that has the session's timer, and the key of the timer.
    pub(crate) timer: Option<(u8, TimerKey)>,
}

impl DetachedSession {
    /// Creates the state of a session whose client disconnected at `disconnected_at`, possibly before a restart of the
    /// broker. `expiry` is in seconds; `u32::MAX` means no expiry.
    pub(crate) fn new(
        state: SessionState,
        expiry: u32,
        will: Option<Will>,
        disconnected_at: WallTime,
        now: Now,
    ) -> Self {
        let seconds = Duration::from_secs(expiry.into());
        let elapsed = now.wall - disconnected_at;
        let after = |delay: Duration| now.monotonic + delay.saturating_sub(elapsed);
        let due = |will: &Will| after(will.delay.min(seconds));
        DetachedSession {
            state: PackedSessionState::new(state),
            expires_at: if expiry == u32::MAX {
                NEVER
            } else {
                after(seconds)
            },
            will: will.map(|will| Box::new((due(&will), will))),
            timer: None,
        }
    }

    /// Returns the time at which the session ends; `None` if it never expires.
    pub(crate) fn expires_at(&self) -> Option<Monotonic> {
        (self.expires_at != NEVER).then_some(self.expires_at)
    }

    pub(crate) fn set_expires_at(&mut self, at: Monotonic) {
        self.expires_at = at;
    }

    /// Returns whether the session has expired and can't be resumed [MQTT-3.1.2-6].
    pub(crate) fn is_expired(&self, now: Monotonic) -> bool {
        self.expires_at().is_some_and(|at| at <= now)
    }

    pub(crate) fn take_due_will(&mut self, now: Monotonic) -> Option<Will> {
        let is_over = self.is_expired(now);
        let (_, will) = *self.will.take_if(|delayed| is_over || delayed.0 <= now)?;
        Some(will)
    }
}

#[cfg(test)]
mod tests {
    /// Each offline session has this state. A larger one would take 64 bytes, the next size of the allocator.
    #[test]
    fn the_state_fits_into_48_bytes() {
        assert!(size_of::<super::DetachedSession>() <= 48);
    }
}
