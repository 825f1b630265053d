//! A long downtime before the start of this process, and the messages that it has aged. Decision 082 explains the design.
//!
//! The broker's clock leaves such a downtime out, and stored messages can't be changed. So it is added to the time whenever
//! a message from before the start leaves the broker.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use dunlin_journal::Change;
use dunlin_session::{Message, Provenance, SessionId};
use dunlin_time::{ClockReading, WallTime};
use parking_lot::Mutex;

/// Time after the start in which other messages wait behind a withheld one. Time synchronization usually corrects a
/// clock within it.
const MAX_WAIT_FOR_CLOCK: Duration = Duration::from_secs(60);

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
}

/// Recognizes the messages from before a [`Downtime`], for as long as the process runs.
pub struct EarlierMessages {
    /// The downtime as it appeared at the start.
    downtime: Downtime,
    /// Length of the downtime in milliseconds, less the corrections of the system clock.
    duration_ms: AtomicU64,
    is_confirmed: AtomicBool,
    /// Earliest time of acceptance among the messages that a session has got since the start, if it is before the start.
    /// The key `None` stands for all sessions. Has at most one entry for each session from before the downtime.
    backdated_from_ms: Mutex<HashMap<Option<SessionId>, u64>>,
}

impl EarlierMessages {
    pub fn new(downtime: Downtime) -> Self {
        EarlierMessages {
            duration_ms: AtomicU64::new(downtime.duration.as_millis() as u64),
            is_confirmed: AtomicBool::new(false),
            backdated_from_ms: Mutex::default(),
            downtime,
        }
    }

    /// Sets the length of the downtime after a correction of the system clock.
    pub fn set_duration(&self, duration: Duration) {
        self.duration_ms
            .store(duration.as_millis() as u64, Ordering::Relaxed);
    }

    /// Ends the grace period, so that expired messages are dropped instead of withheld.
    pub fn confirm(&self) {
        self.is_confirmed.store(true, Ordering::Release);
    }

    /// Returns the downtime while its grace period lasts.
    pub fn unconfirmed(&self) -> Option<Downtime> {
        let is_confirmed = self.is_confirmed.load(Ordering::Acquire);
        (!is_confirmed).then(|| Downtime {
            duration: self.duration(),
            ..self.downtime
        })
    }

    /// Notes the new messages in `changes` that seem to precede the downtime, because they come from another node.
    /// `is_for_all` is set if the changes don't list all recipients.
    pub fn note_new_messages(&self, changes: &[Change<'_>], is_for_all: bool) {
        for change in changes {
            if let Change::Published {
                message, queued, ..
            } = change
                && message.expires().is_some()
                && !self.has_earlier_id(message)
                && let Some(accepted_ms) = self.acceptance_before_start(message)
            {
                let sessions = queued.iter().map(|delivery| delivery.session);
                let sessions = sessions.filter(|session| self.downtime.affects(*session));
                let mut backdated = self.backdated_from_ms.lock();
                for key in sessions.map(Some).chain(is_for_all.then_some(None)) {
                    let from_ms = backdated.entry(key).or_insert(accepted_ms);
                    *from_ms = accepted_ms.min(*from_ms);
                }
            }
        }
    }

    /// Returns whether other messages still wait behind withheld ones.
    pub(crate) fn is_waiting_for_clock(&self, now: WallTime) -> bool {
        self.unconfirmed().is_some() && now < self.downtime.start.wall + MAX_WAIT_FOR_CLOCK
    }

    /// Returns the downtime by which a message has aged. `stored_in` is the session in whose stored queue it is.
    pub(crate) fn downtime_of(&self, message: &Message, stored_in: Option<SessionId>) -> Duration {
        let is_earlier = self.has_earlier_id(message)
            || stored_in.is_some_and(|session| self.was_in_backlog(message, session));
        if is_earlier {
            self.duration()
        } else {
            Duration::ZERO
        }
    }

    fn duration(&self) -> Duration {
        Duration::from_millis(self.duration_ms.load(Ordering::Relaxed))
    }

    fn has_earlier_id(&self, message: &Message) -> bool {
        let last = self.downtime.last_message;
        message.id().is_some_and(|id| id.get() <= last)
    }

    /// Returns whether a message was certainly in a session's queue at the start. A backlog keeps no IDs, so only the
    /// time of acceptance can tell.
    fn was_in_backlog(&self, message: &Message, session: SessionId) -> bool {
        let Some(accepted_ms) = self.acceptance_before_start(message) else {
            return false;
        };
        let backdated = self.backdated_from_ms.lock();
        let precedes =
            |key: Option<SessionId>| backdated.get(&key).is_none_or(|from| accepted_ms < *from);
        self.downtime.affects(session) && precedes(Some(session)) && precedes(None)
    }

    fn acceptance_before_start(&self, message: &Message) -> Option<u64> {
        let accepted_ms = Provenance::decode(message.provenance())?.accepted_ms;
        (accepted_ms < self.downtime.start.system_ms).then_some(accepted_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use dunlin_codec::Qos;
    use dunlin_journal::{QueuedDelivery, RetainedChange};
    use dunlin_session::{Delivery, Identifiers, MessageId, MessageParts};

    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);
    const START_MS: u64 = 1_767_225_600_000;
    const OLD: SessionId = SessionId::new(0, 1);
    const OTHER: SessionId = SessionId::new(0, 2);
    const NEW: SessionId = SessionId::new(0, 3);

    fn after_a_day() -> EarlierMessages {
        EarlierMessages::new(Downtime {
            duration: DAY,
            start: ClockReading {
                wall: WallTime(0),
                system_ms: START_MS,
            },
            grace: DAY,
            last_session: OTHER,
            last_message: 10,
        })
    }

    fn message(id: u64, accepted_ms: u64) -> Message {
        let mut provenance = Vec::new();
        let accepted = Provenance {
            accepted_ms,
            serial: 0,
            client_id: "",
            user_name: "",
        };
        accepted.encode(&mut provenance);
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtLeastOnce,
            retain: false,
            expires: Some(WallTime(1)),
            topic: "t",
            forwarded: &[],
            provenance: &provenance,
            payload: &[],
        };
        let message = Message::new(parts, &mut Vec::new());
        message.set_id(MessageId::from_u64(id).unwrap());
        message
    }

    #[test]
    fn only_messages_that_were_stored_before_the_start_age() {
        let earlier = after_a_day();
        for (id, accepted_ms, stored_in, downtime) in [
            (10, START_MS, None, DAY),
            (11, 5, Some(OLD), DAY),
            (11, 5, Some(NEW), Duration::ZERO),
            (11, 5, None, Duration::ZERO),
            (11, START_MS, Some(OLD), Duration::ZERO),
        ] {
            let message = message(id, accepted_ms);
            assert_eq!(earlier.downtime_of(&message, stored_in), downtime);
        }
    }

    #[test]
    fn a_new_message_from_a_slow_clock_does_not_age() {
        let earlier = after_a_day();
        let delivery = Delivery {
            message: message(11, 5),
            identifiers: Identifiers::None,
            group: None,
            qos: Qos::AtLeastOnce,
            retain: false,
            unchecked: false,
            stored: true,
        };
        let published = [Change::Published {
            message: Cow::Borrowed(&delivery.message),
            retained: RetainedChange::Untouched,
            queued: vec![QueuedDelivery::new(OLD, &delivery)].into(),
        }];
        let downtime_in = |session| earlier.downtime_of(&delivery.message, Some(session));
        earlier.note_new_messages(&published, false);
        assert_eq!([OLD, OTHER].map(downtime_in), [Duration::ZERO, DAY]);
        assert_eq!(earlier.downtime_of(&message(12, 4), Some(OLD)), DAY);
        earlier.note_new_messages(&published, true);
        assert_eq!(downtime_in(OTHER), Duration::ZERO);
    }

    #[test]
    fn other_messages_wait_for_a_minute_at_most() {
        let earlier = after_a_day();
        assert!(earlier.is_waiting_for_clock(WallTime(59_999)));
        assert!(!earlier.is_waiting_for_clock(WallTime(60_000)));
        earlier.confirm();
        assert!(!earlier.is_waiting_for_clock(WallTime(0)));
    }
}
