//! [Credit](crate::Credit) for the queue for another node, which stays short while that node takes messages from it.

use std::sync::Arc;
use std::time::Duration;

use dunlin_session::{MessageParts, SessionId};
use dunlin_time::{Clock, Monotonic};

use super::inbox::QueueCredit;
use super::session::{QueueOwner, Session};
use crate::credit::Credit;
use crate::ports::PendingAcks;

impl Session {
    /// Admits a message to this queue for another node, or returns the wait for its publisher's turn. Nobody waits for
    /// a node that isn't connected, or has taken nothing for `timeout`. Only floods wait if the node `is_silent`.
    pub(crate) fn request_credit(
        &self,
        message: &MessageParts<'_>,
        window: usize,
        is_silent: bool,
        timeout: Duration,
        clock: Clock,
    ) -> Option<Arc<PendingAcks>> {
        debug_assert!(self.owner() == QueueOwner::Node);
        let mut inbox = self.inbox.lock();
        if !inbox.is_connected {
            return None;
        }
        let level = inbox.total_bytes();
        let state = inbox.cold_state().credit.get_or_insert_default();
        state.window = window;
        if !state.credit.is_needed(level, window) {
            return None;
        }
        stalls_at(state, timeout, clock)?;
        let bytes = message.memory_bytes();
        let credit = &mut state.credit;
        if is_silent {
            credit.request_while_silent(message.publisher, bytes, window)
        } else {
            credit.request(message.publisher, bytes, window)
        }
    }

    /// See [`Credit::has_turn`].
    pub(crate) fn has_turn(&self, publisher: SessionId) -> bool {
        let mut inbox = self.inbox.lock();
        inbox
            .credit()
            .is_some_and(|state| state.credit.has_turn(publisher))
    }

    /// Ends all waits for credit from this queue for another node, so that the publishers plan their messages again.
    pub fn end_credit_waits(&self) {
        if let Some(state) = self.inbox.lock().credit() {
            state.credit = Credit::default();
        }
    }

    /// Returns until when a publisher waits for [credit](Session::request_credit) unless the node takes a message.
    /// Returns `None` if it needn't wait any longer.
    pub(crate) fn credit_deadline(&self, timeout: Duration, clock: Clock) -> Option<Monotonic> {
        let mut inbox = self.inbox.lock();
        stalls_at(inbox.credit()?, timeout, clock)
    }
}

fn stalls_at(state: &mut QueueCredit, timeout: Duration, clock: Clock) -> Option<Monotonic> {
    let now = clock.now().monotonic;
    let stalls_at = *state.idle_since.get_or_insert(now) + timeout;
    (now < stalls_at).then_some(stalls_at)
}
