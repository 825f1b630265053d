//! Expiry of the messages that have aged during a long downtime.
//!
//! A message that has only expired if the downtime is real is *withheld* during the grace period: it is neither delivered
//! nor dropped, so that a wrong system clock only delays it.

use std::collections::VecDeque;
use std::time::Duration;

use dunlin_journal::AgeLimit;
use dunlin_metrics::WorkerCounters;
use dunlin_session::{Delivery, Message, SessionId};
use dunlin_time::WallTime;

use super::Router;
use crate::downtime::Downtime;
use crate::queues::dropped::report_expired;
use crate::sessions::session::{QueueOwner, Session};

/// Interval at which a withheld message is checked while the broker [waits for the clock](Router::is_waiting_for_clock).
pub const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a withheld message is checked in the rest of the grace period, for which a whole fleet may wait.
const LATE_CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl Router {
    /// Returns the time with which the expiry of a message is compared: `now`, plus a long downtime that the message has
    /// seen. `stored_in` is the session in whose stored queue the message is.
    #[inline]
    pub fn time_for(
        &self,
        message: &Message,
        stored_in: Option<SessionId>,
        now: WallTime,
    ) -> WallTime {
        self.store.time_for(message, stored_in, now)
    }

    /// Like [`Router::time_for`], for a delivery to a session.
    #[inline]
    pub fn time_for_delivery(
        &self,
        session: &Session,
        delivery: &Delivery,
        now: WallTime,
    ) -> WallTime {
        let stored_in = delivery.stored.then_some(session.id);
        self.time_for(&delivery.message, stored_in, now)
    }

    /// Replaces a message that has seen a long downtime by a copy that expires that much earlier. The copy is for a
    /// consumer or another node, and must not enter a queue of this store.
    pub fn subtract_downtime(&self, message: &mut Message, stored_in: Option<SessionId>) {
        let downtime = self.time_for(message, stored_in, WallTime(0)) - WallTime(0);
        if !downtime.is_zero() {
            let mut parts = message.parts();
            parts.expires = parts.expires.map(|at| at.before(downtime));
            *message = Message::new(parts, &mut Vec::new());
        }
    }

    /// Returns whether a delivery to a session is withheld.
    #[inline]
    pub fn is_withheld(&self, session: &Session, delivery: &Delivery, now: WallTime) -> bool {
        delivery.message.expires().is_some_and(|at| {
            now < at
                && self.unconfirmed_downtime().is_some()
                && at <= self.time_for_delivery(session, delivery, now)
        })
    }

    /// Returns whether the first minute of the grace period lasts, in which other messages wait behind withheld ones.
    pub fn is_waiting_for_clock(&self) -> bool {
        let earlier = self.store.earlier_messages();
        earlier.is_some_and(|earlier| earlier.is_waiting_for_clock(self.now().wall))
    }

    /// Returns for how long a session's queue pauses at a withheld message, before that is checked again. `taken` are
    /// the messages that the caller has taken after it. Returns `None` if the message must count as expired, because
    /// others have waited long enough behind it.
    pub fn pause_at_withheld_message(
        &self,
        session: &Session,
        taken: &VecDeque<Delivery>,
        is_withheld: impl Fn(&Delivery) -> bool,
    ) -> Option<Duration> {
        if self.is_waiting_for_clock() {
            return Some(CLOCK_CHECK_INTERVAL);
        }
        // Moves and the removal of a node wait until the queue for that node is empty.
        let delays_nothing = session.owner() != QueueOwner::Node
            && session.deferred().messages == 0
            && taken.iter().all(&is_withheld)
            && session.are_all_queued(&is_withheld);
        delays_nothing.then_some(LATE_CLOCK_CHECK_INTERVAL)
    }

    /// Returns whether a session can't move to another node yet, where withheld messages would arrive as expired ones.
    pub fn must_stay_for_clock(&self, session: &Session) -> bool {
        let mut has_messages = false;
        let downtime = self.unconfirmed_downtime();
        if downtime.is_some_and(|downtime| downtime.affects(session.id))
            && self.is_waiting_for_clock()
        {
            self.store.visit_sessions(&[session.id], &mut |_, record| {
                has_messages = !record.queue.is_empty() || record.backlog.is_some();
            });
        }
        has_messages
    }

    /// Drops the messages in the memory of a client's or bridge's session that have expired during a long downtime,
    /// because a restart would revive them. Those in its backlog are dropped when they are next in turn.
    pub fn drop_expired_in_downtime(&self, session: &Session, counters: &WorkerCounters) {
        if session.next_expiry().is_none() {
            return;
        }
        let now = self.now().wall;
        let expired = session.take_matching(|delivery| {
            let now = self.time_for(&delivery.message, None, now);
            delivery.message.expires().is_some_and(|at| at <= now)
        });
        for delivery in &expired {
            report_expired(session, Some(delivery.message.topic()), counters);
        }
        self.queues.capacity.record_removed(session, &expired);
    }

    /// Like [`Router::age_limit`], but counts a downtime that isn't confirmed yet. Returns `None` if the declared queue or
    /// stream has seen no such downtime.
    pub fn unconfirmed_age_limit(
        &self,
        session: &Session,
        max_age: Option<Duration>,
    ) -> Option<AgeLimit> {
        self.unconfirmed_downtime()?;
        let arrivals = self.store.message_arrival_times(session.id);
        // Checked again, because the arrival times already include a downtime that was confirmed meanwhile.
        let downtime = self.unconfirmed_downtime()?;
        let limit = arrivals.zip(max_age).map(|(mut arrivals, max_age)| {
            arrivals.add_downtime(downtime.start.wall, downtime.duration);
            arrivals.into_age_limit(max_age, self.read_clock())
        });
        downtime
            .affects(session.id)
            .then(|| limit.unwrap_or_default())
    }

    fn unconfirmed_downtime(&self) -> Option<Downtime> {
        self.store.earlier_messages()?.unconfirmed()
    }
}
