//! Drops the messages of a queue that exceed `max_age` or their Message Expiry Interval.

use std::task::Waker;

use dunlin_journal::AgeLimit;
use dunlin_metrics::Counter;
use dunlin_router::ports::Urgency;
use dunlin_session::Message;
use dunlin_time::{Monotonic, Now};

use super::{EXPIRY_INTERVAL, MAX_BATCH, MAX_BATCHES, Queue, State};

impl Queue {
    /// Takes up to `limit` messages from the queue's session, drops the expired ones and returns the others, which may
    /// be an empty list. Returns `None` if the session had no message available at all.
    pub(super) fn take_unexpired_messages(
        &self,
        state: &mut State,
        limit: usize,
        now: Now,
        waker: &Waker,
    ) -> Option<Vec<Message>> {
        let taken = self.session.take(limit, usize::MAX, waker);
        if taken.is_empty() {
            return None;
        }
        state.has_received = true;
        let messages = taken.into_iter().map(|delivery| delivery.message);
        let (expired, current): (Vec<_>, _) = messages.partition(self.expiry_check(state, now));
        if !expired.is_empty() {
            self.count_expired(state, expired.len() as u64);
            self.session.delete_consumed_messages(
                expired.iter().filter_map(Message::id).collect(),
                Urgency::Later,
            );
        }
        Some(current)
    }

    /// Drops expired messages. Returns whether more are about to be loaded.
    pub(super) fn expire(&self, state: &mut State, now: Now, waker: &Waker) -> bool {
        if state.next_expiry != Monotonic::default() {
            let is_expired = self.expiry_check(state, now);
            let expired = state.schedule.drop_waiting(is_expired);
            self.count_expired(state, expired);
        }
        for _ in 0..MAX_BATCHES {
            if !self.has_old_messages(state) {
                break;
            }
            // Taking messages drops the expired ones. The batch can also contain unexpired messages, because the store
            // loads messages from disk out of order, so keep those for delivery.
            let current = self.take_unexpired_messages(state, MAX_BATCH, now, waker);
            self.schedule(state, current.unwrap_or_default());
        }
        let has_more = self.has_old_messages(state);
        state.next_expiry = if has_more {
            Monotonic::default()
        } else {
            now.monotonic + EXPIRY_INTERVAL
        };
        has_more
    }

    /// Returns whether the oldest message that waits in the queue's session exceeds `max_age`.
    fn has_old_messages(&self, state: &State) -> bool {
        let oldest_ms = self.session.router().queued_since(self.session.session());
        oldest_ms
            .is_some_and(|oldest_ms| self.age_limit(state).is_acceptance_time_too_old(oldest_ms))
    }

    pub(super) fn age_limit(&self, state: &State) -> AgeLimit {
        let max_age = state.schedule.settings.max_age;
        self.session
            .router()
            .age_limit(self.session.session(), max_age)
    }

    fn expiry_check(&self, state: &State, now: Now) -> impl Fn(&Message) -> bool + use<> {
        let limit = self.age_limit(state);
        move |message| {
            message.expires().is_some_and(|at| at <= now.wall) || limit.is_too_old(message)
        }
    }

    fn count_expired(&self, state: &mut State, messages: u64) {
        state.schedule.totals.expired += messages;
        self.session
            .counters()
            .add(Counter::DroppedExpired, messages);
    }
}
