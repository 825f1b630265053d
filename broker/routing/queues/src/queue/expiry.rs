//! Drops the messages of a queue that exceed `max_age` or their Message Expiry Interval.

use std::collections::VecDeque;
use std::task::Waker;

use dunlin_journal::AgeLimit;
use dunlin_metrics::Counter;
use dunlin_router::ports::Urgency;
use dunlin_session::{Delivery, Message};
use dunlin_time::{Monotonic, Now};

use super::{EXPIRY_INTERVAL, MAX_BATCH, MAX_BATCHES, Queue, State};
use crate::freshness::Freshness;

impl Queue {
    /// Takes up to `limit` messages from the queue's session, drops the expired ones and returns the others, which may
    /// be an empty list. Returns `None` if the session had no message available at all. Unless `may_withhold`, withheld
    /// messages count as expired.
    pub(super) fn take_unexpired_messages(
        &self,
        state: &mut State,
        limit: usize,
        may_withhold: bool,
        waker: &Waker,
    ) -> Option<Vec<Message>> {
        let mut taken = self.session.take(limit, usize::MAX, waker);
        if taken.is_empty() {
            return None;
        }
        let freshness = self.freshness(state);
        if may_withhold {
            self.put_back_from_withheld_message(&mut taken, &freshness);
        }
        if taken.is_empty() {
            return None;
        }
        state.has_received = true;
        let messages = taken.into_iter().map(|delivery| delivery.message);
        let (expired, current): (Vec<_>, _) =
            messages.partition(|message| freshness.is_outdated(message));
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
            let freshness = self.freshness(state);
            let expired = state
                .schedule
                .drop_waiting(|message| freshness.is_outdated(message));
            self.count_expired(state, expired);
        }
        for _ in 0..MAX_BATCHES {
            if !self.has_old_messages(state) {
                break;
            }
            // Taking messages drops the expired ones. The batch can also contain unexpired messages, because the store
            // loads messages from disk out of order, so keep those for delivery.
            let current = self.take_unexpired_messages(state, MAX_BATCH, true, waker);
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

    fn freshness(&self, state: &State) -> Freshness<'_> {
        Freshness::new(&self.session, state.schedule.settings.max_age)
    }

    /// Returns the first withheld message and all later ones to the session, if the queue must pause at that message.
    fn put_back_from_withheld_message(
        &self,
        taken: &mut VecDeque<Delivery>,
        freshness: &Freshness<'_>,
    ) {
        let is_withheld = |delivery: &Delivery| freshness.is_withheld(&delivery.message);
        let Some(first) = taken.iter().position(is_withheld) else {
            return;
        };
        let mut rest = taken.split_off(first);
        let session = self.session.session();
        let router = self.session.router();
        // The length of the pause doesn't matter, because the queue takes messages at each of its steps.
        match router.pause_at_withheld_message(session, &rest, is_withheld) {
            Some(_) => session.put_back(rest.into_iter()),
            None => taken.append(&mut rest),
        }
    }

    fn count_expired(&self, state: &mut State, messages: u64) {
        state.schedule.totals.expired += messages;
        self.session
            .counters()
            .add(Counter::DroppedExpired, messages);
    }
}
