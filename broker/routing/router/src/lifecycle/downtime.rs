//! Applies a long downtime to expiry times only after a grace period, in which a wrong system clock can be corrected.
//! Decision 082 explains the design.

use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::Change;
use dunlin_session::SessionId;
use dunlin_time::{ClockReading, Monotonic};

use crate::ports::Urgency;
use crate::router::Router;
use crate::sessions::directory::SessionOwner;
use crate::sessions::session::Session;

/// Downtime before the start of this process that the broker's wall-clock time doesn't include. It only applies to
/// sessions and messages from before the start.
#[derive(Clone, Copy, Debug)]
pub struct Downtime {
    pub duration: Duration,
    /// Time at the start of this process.
    pub start: ClockReading,
    /// Grace period after the start, during which the downtime doesn't count towards expiry, so that a wrong system
    /// clock can be corrected.
    pub grace: Duration,
    /// Highest session ID when this process started. Sessions with higher IDs were created after the downtime.
    pub last_session: SessionId,
    /// Highest message ID when this process started. Messages with higher IDs were published after the downtime.
    pub last_message: u64,
}

impl Downtime {
    /// Returns the downtime, shortened by the amount by which the system clock has been set back since the start.
    #[must_use]
    pub fn adjusted_for_clock_set_back(self, now: ClockReading) -> Self {
        let set_back_ms = now.clock_change_since(self.start).min(0).unsigned_abs();
        let duration = self
            .duration
            .saturating_sub(Duration::from_millis(set_back_ms));
        Downtime { duration, ..self }
    }

    /// Returns the time left until the downtime counts towards the expiry of sessions and messages.
    pub fn grace_left(&self, now: ClockReading) -> Duration {
        (self.start.wall + self.grace) - now.wall
    }

    /// Returns whether a session was in this store during the downtime.
    pub fn affects(&self, session: SessionId) -> bool {
        session.number() <= self.last_session.number()
    }

    /// Counts the downtime towards the expiry of the retained messages that were published before it. They then expire
    /// `duration` earlier on the broker's clock, which doesn't include the downtime.
    pub fn apply_to_retained(&self, router: &Router) {
        router
            .retained
            .lock()
            .add_downtime(self.last_message, self.duration);
    }

    /// Brings the expiry and the will of a session forward, if its client has been offline since before the downtime.
    pub fn apply_to_session(&self, router: &Router, session: &Arc<Session>) {
        let directory = &router.sessions.directory;
        let mut shard = directory.lock(&session.client_id);
        if self.affects(session.id)
            && let Some(entry) = shard.entry()
            && Arc::ptr_eq(&entry.session, session)
            && let SessionOwner::Detached(detached) = &mut entry.owner
            && let Some(record) = router.store.session(session.id)
            && let Some(left) = record.disconnected_at().filter(|at| *at <= self.start.wall)
        {
            let at = left.before(self.duration);
            let earlier = |due: Monotonic| Monotonic(due.0.saturating_sub(left.0 - at.0));
            if let Some(due) = detached.expires_at() {
                detached.set_expires_at(earlier(due));
            }
            if let Some(due) = detached.will_time_mut() {
                *due = earlier(*due);
            }
            directory.schedule_will_or_expiry_timer(session, detached);
            session.set_disconnected_at(at);
            let change = Change::SessionDisconnected {
                session: session.id,
                at,
                expiry: record.expiry,
                will: record.will.is_some(),
            };
            router.record(&[change], Urgency::Later);
        }
    }
}
