//! Applies a long downtime to expiry times only after a grace period, in which a wrong system clock can be corrected.
//! Decision 082 explains the design.

use std::sync::Arc;

use dunlin_journal::Change;
use dunlin_time::Monotonic;

use crate::downtime::Downtime;
use crate::ports::Urgency;
use crate::router::Router;
use crate::sessions::directory::SessionOwner;
use crate::sessions::session::Session;

impl Downtime {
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
