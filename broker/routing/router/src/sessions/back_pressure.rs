//! Back-pressure: the publishers that wait for a session's queue, and whether its client makes progress.
//!
//! ```text
//!  INACTIVE ── more than half full ──▶ ACTIVE ── not drained in time ──▶ LAGGING
//!     ▲                                  │                                  │
//!     └──────────────────────────────────┴───────────── drained ────────────┘
//! ```
//!
//! While back-pressure is [`ACTIVE`], each publisher pauses after its message until the queue has drained. This lets a
//! fast subscriber catch up. A slower subscriber becomes [`LAGGING`]: publishers no longer pause, and fill the rest of
//! its queue. Once the queue is full, only messages above QoS 0 wait before they are queued.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::task::Waker;

use dunlin_time::Monotonic;

use super::inbox::{Congestion, Inbox};
use super::session::{ACTIVE, INACTIVE, LAGGING, Session};
use crate::queues::limits::QueueLimits;

/// Number of messages that must leave a full queue for each further publisher that is woken. A publisher usually has
/// several messages, and waking all publishers would cost more than handling the messages.
const MESSAGES_PER_WAKEUP: usize = 8;

impl Session {
    /// Wakes `waker`, which belongs to a publisher, when the session's queue has drained. Returns `false`, and doesn't
    /// wake it, if the publisher needn't pause. Call [`Session::cancel_wait`] if the publisher stops waiting earlier.
    pub fn wait_until_drained(&self, limits: &QueueLimits, now: Monotonic, waker: &Waker) -> bool {
        let mut inbox = self.inbox.lock();
        // Publishers don't pause for a queue with a backlog, because it wouldn't drain during the pause.
        let must_wait = inbox.is_connected
            && inbox.is_above_high_water(limits)
            && inbox.disk_backlog_size().messages == 0
            && self.has_back_pressure();
        if must_wait {
            let congestion = inbox.congestion();
            congestion.idle_since.get_or_insert(now);
            add_waiter(&mut congestion.waiting_for_drain, waker);
        } else {
            inbox.remove_waiter(waker);
        }
        must_wait
    }

    /// Ends the pause of all publishers, because the queue has not drained in time.
    pub fn set_lagging(&self) {
        let mut inbox = self.inbox.lock();
        if !self.has_back_pressure() {
            return;
        }
        self.back_pressure.store(LAGGING, Ordering::Relaxed);
        let wakers = std::mem::take(&mut inbox.congestion().waiting_for_drain);
        drop(inbox);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Removes the waker of a publisher that no longer waits for the session's queue.
    pub fn cancel_wait(&self, waker: &Waker) {
        self.inbox.lock().remove_waiter(waker);
    }

    /// Records that the client has received or acknowledged something. Only needed while the queue
    /// [is congested](Session::is_congested).
    pub fn note_progress(&self) {
        if let Some(congestion) = self.inbox.lock().back_pressure_state_if_allocated() {
            congestion.idle_since = None;
        }
    }

    /// Returns whether the queue was more than half full and has not drained since. Doesn't lock the queue.
    #[inline]
    pub fn is_congested(&self) -> bool {
        self.back_pressure.load(Ordering::Relaxed) != INACTIVE
    }

    /// Returns whether publishers should pause until the queue has drained. Doesn't lock the queue.
    pub fn has_back_pressure(&self) -> bool {
        self.back_pressure.load(Ordering::Relaxed) == ACTIVE
    }

    /// Returns since when the client has received and acknowledged nothing, or `None` if it is offline. Progress only
    /// clears the stored time, and the next call of this method sets it to `now`. Clients that keep up therefore never
    /// have to read the clock.
    pub(crate) fn idle_since(&self, now: Monotonic) -> Option<Monotonic> {
        let mut inbox = self.inbox.lock();
        if !inbox.is_connected {
            return None;
        }
        if !self.is_congested() {
            return Some(now);
        }
        let idle_since = inbox.congestion().idle_since.get_or_insert(now);
        Some(*idle_since)
    }

    /// Returns whether `messages` more messages would exceed `limits`. If so, wakes `waker` when messages have left the
    /// queue.
    pub(crate) fn lacks_space(
        &self,
        messages: usize,
        limits: &QueueLimits,
        waker: Option<&Waker>,
    ) -> bool {
        let mut inbox = self.inbox.lock();
        let lacks_space = inbox.lacks_space(messages, limits);
        match waker {
            Some(waker) if lacks_space && inbox.is_connected => {
                self.activate_back_pressure();
                add_waiter(&mut inbox.congestion().waiting_for_space, waker);
            }
            Some(waker) => inbox.remove_waiter(waker),
            None => {}
        }
        lacks_space
    }

    /// Activates back-pressure unless the queue has already failed to drain in time. Returns whether publishers should
    /// pause.
    #[cold]
    pub(super) fn activate_back_pressure(&self) -> bool {
        if !self.is_congested() {
            self.back_pressure.store(ACTIVE, Ordering::Relaxed);
        }
        self.has_back_pressure()
    }

    /// Returns the wakers of the publishers that may continue after `removed` messages have left the queue.
    #[inline]
    pub(super) fn release_publishers(&self, inbox: &mut Inbox, removed: usize) -> Vec<Waker> {
        if !self.is_congested() {
            return Vec::new();
        }
        if inbox.queued_and_incoming_message_count() < removed.max(1) {
            return self.end_back_pressure(inbox);
        }
        let Some(congestion) = inbox.back_pressure_state_if_allocated() else {
            return Vec::new();
        };
        let waiting = &mut congestion.waiting_for_space;
        let count = removed.div_ceil(MESSAGES_PER_WAKEUP).min(waiting.len());
        waiting.drain(..count).collect()
    }

    /// Resets back-pressure and returns the wakers of all waiting publishers.
    pub(super) fn end_back_pressure(&self, inbox: &mut Inbox) -> Vec<Waker> {
        if self.full_reason().is_none() {
            self.back_pressure.store(INACTIVE, Ordering::Relaxed);
        }
        let Congestion {
            waiting_for_drain,
            waiting_for_space,
            ..
        } = inbox.take_congestion();
        let waiting = waiting_for_space.into_iter().chain(waiting_for_drain);
        waiting.collect()
    }
}

fn add_waiter(waiting: &mut VecDeque<Waker>, waker: &Waker) {
    if !waiting.iter().any(|other| other.will_wake(waker)) {
        waiting.push_back(waker.clone());
    }
}
