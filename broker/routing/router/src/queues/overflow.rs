//! Handling of full queues whose clients make progress. Such a queue must not drop a message that was acknowledged to
//! its publisher.
//!
//! If a queue is full, a message above QoS 0 and its publisher normally wait until there is space. Some messages can't
//! wait: they come from another node, from a connection that is closing, or from another thread at the same moment. The
//! queue accepts these messages beyond its limits. The waiting and this overflow both end when the client has made no
//! progress for [`Settings::back_pressure_timeout`].

use std::task::Waker;
use std::time::Duration;

use dunlin_session::Delivery;
use dunlin_time::{Clock, Monotonic};

use super::limits::QueueLimits;
use crate::sessions::session::Session;
use crate::settings::Settings;

/// Maximum bytes by which a queue exceeds its limit.
const MAX_OVERFLOW_BYTES: usize = 64 << 20;

/// Fill level of a subscriber's queue from which a publisher waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QueueFillLevel {
    /// The queue has reached its limits.
    Full,
    /// The publisher waits only once the queue is far beyond its limits. Used for connections that shouldn't be paused
    /// early: those of other nodes, which carry the messages of many publishers, and those of clients whose PUBACKs for
    /// received messages would be stuck behind the paused PUBLISH.
    Overflowing,
}

/// Rules for how long publishers wait for a full queue, and by how much the queue may exceed its limits.
pub(crate) struct Overflow {
    bytes: usize,
    timeout: Duration,
    clock: Clock,
}

impl Overflow {
    pub fn new(settings: &Settings, clock: Clock) -> Self {
        Overflow {
            bytes: settings.node_queue_bytes.min(MAX_OVERFLOW_BYTES),
            timeout: settings.back_pressure_timeout,
            clock,
        }
    }

    /// Returns `limits` raised by the overflow allowance and the size of `delivery`. A full queue uses the raised
    /// limits for a message that can neither wait nor be dropped.
    pub fn limits_with_overflow_allowance(
        &self,
        delivery: &Delivery,
        limits: &QueueLimits,
    ) -> QueueLimits {
        raise_limits_by(limits, self.bytes + delivery.memory_bytes())
    }

    /// Returns whether the session's client is connected and has made progress within the backpressure timeout.
    /// Publishers only wait for the full queue of such a client.
    pub fn makes_progress(&self, session: &Session) -> bool {
        self.stalls_at(session).is_some()
    }

    /// Checks, without blocking, whether `messages` more messages above QoS 0 must wait for space in a session's queue.
    /// If so, returns the deadline of that wait, which is when the client counts as stalled, and wakes `waker` when the
    /// queue may have space. Returns `None` if they needn't wait.
    pub fn deadline_if_queue_is_full(
        &self,
        session: &Session,
        messages: usize,
        limits: &QueueLimits,
        level: QueueFillLevel,
        waker: Option<&Waker>,
    ) -> Option<Monotonic> {
        let Some(stalls_at) = self.stalls_at(session) else {
            if let Some(waker) = waker {
                session.cancel_wait(waker);
            }
            return None;
        };
        let limits = match level {
            QueueFillLevel::Full => *limits,
            QueueFillLevel::Overflowing => raise_limits_by(limits, self.bytes / 4),
        };
        session
            .lacks_space(messages, &limits, waker)
            .then_some(stalls_at)
    }

    /// Returns when a client counts as stalled unless it makes progress. Returns `None` if it is stalled or offline.
    fn stalls_at(&self, session: &Session) -> Option<Monotonic> {
        // Such a queue gets no room when its messages leave.
        if session.is_closed_by_dead_letters() {
            return None;
        }
        let now = self.clock.now().monotonic;
        let stalls_at = session.idle_since(now)? + self.timeout;
        (now < stalls_at).then_some(stalls_at)
    }
}

/// Raises limits by `bytes`. The maximum number of messages grows too, so that even the smallest messages can fill this
/// space.
fn raise_limits_by(limits: &QueueLimits, bytes: usize) -> QueueLimits {
    QueueLimits {
        messages: limits.messages.saturating_add(bytes / MIN_MESSAGE_BYTES),
        bytes: limits.bytes.saturating_add(bytes),
        backlog_bytes: limits.backlog_bytes.saturating_add(bytes),
        ..*limits
    }
}

/// Lower bound of the memory that a queued message needs.
const MIN_MESSAGE_BYTES: usize = 64;
