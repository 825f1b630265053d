//! Decides whether a message of a queue or stream exceeds `max_age` or its Message Expiry Interval.

use std::time::Duration;

use dunlin_journal::AgeLimit;
use dunlin_router::FeedSession;
use dunlin_session::Message;
use dunlin_time::WallTime;

/// Check of the messages that a feed had when this value was created.
pub(crate) struct Freshness<'f> {
    feed: &'f FeedSession,
    now: WallTime,
    limit: AgeLimit,
    /// Limit that also counts a long downtime. Only set during its grace period.
    unconfirmed_limit: Option<AgeLimit>,
}

impl<'f> Freshness<'f> {
    pub fn new(feed: &'f FeedSession, max_age: Option<Duration>) -> Self {
        let router = feed.router();
        // In this order, one of the limits counts a downtime that is confirmed in between.
        let unconfirmed_limit = router.unconfirmed_age_limit(feed.session(), max_age);
        Freshness {
            feed,
            now: router.now().wall,
            limit: router.age_limit(feed.session(), max_age),
            unconfirmed_limit,
        }
    }

    /// Returns whether a message must not be delivered.
    pub fn is_outdated(&self, message: &Message) -> bool {
        let stored_in = Some(self.feed.session().id);
        let now = self.feed.router().time_for(message, stored_in, self.now);
        let is_too_old = |limit: &AgeLimit| limit.is_too_old(message);
        self.is_outdated_at(message, now) || self.unconfirmed_limit.as_ref().is_some_and(is_too_old)
    }

    /// Returns whether a message is only outdated if the system clock is right about a long downtime.
    pub fn is_withheld(&self, message: &Message) -> bool {
        self.unconfirmed_limit.is_some()
            && self.is_outdated(message)
            && !self.is_outdated_at(message, self.now)
    }

    fn is_outdated_at(&self, message: &Message, now: WallTime) -> bool {
        message.expires().is_some_and(|at| at <= now) || self.limit.is_too_old(message)
    }
}
