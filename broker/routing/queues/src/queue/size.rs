//! Applies the `max_bytes` of a queue to its session, its schedule and its dead letters together.

use dunlin_router::{QueueLimits, WhenFull};

use super::{Queue, State};

impl Queue {
    /// Sets the size limit of the queue's session to what is left of `max_bytes` after the messages that the queue
    /// keeps outside the session: those loaded for delivery and, with `when_full = "refuse"`, the dead letters.
    pub(super) fn apply_limits(&self, state: &mut State) {
        let settings = &state.schedule.settings;
        let when_full = settings.when_full;
        let scheduled = state.schedule.jobs.bytes();
        let dead = || self.dead_letters.session().session().queued_bytes();
        let outside = match when_full {
            _ if settings.max_bytes.is_none() => 0,
            WhenFull::Refuse | WhenFull::Disconnect => scheduled + dead(),
            WhenFull::DropNew => scheduled,
            // With `drop_oldest`, subtract nothing from the session's limit. The queue makes room by dropping the
            // messages that it has loaded for delivery, which are older than those in the session.
            WhenFull::DropOldest => 0,
        };
        let max_bytes = settings.max_bytes.unwrap_or(usize::MAX);
        // Mark the session as full if the messages outside it already use up `max_bytes`. A low size limit isn't
        // enough, because an empty session always accepts one message.
        self.session.set_full(outside >= max_bytes);
        let has_changed = |before: usize| before.abs_diff(outside) > max_bytes / 64;
        if state.bytes_outside_session.is_none_or(has_changed) {
            state.bytes_outside_session = Some(outside);
            self.session.set_limits(Some(QueueLimits {
                bytes: max_bytes.saturating_sub(outside).max(1),
                when_full,
                ..QueueLimits::FEED
            }));
        }
    }

    /// Drops the oldest messages that no consumer has, if a queue with `drop_oldest` exceeds `max_bytes`.
    pub(super) fn drop_oldest(&self, state: &mut State) {
        let settings = &state.schedule.settings;
        let Some(max_bytes) = settings
            .max_bytes
            .filter(|_| settings.when_full == WhenFull::DropOldest)
        else {
            return;
        };
        let (queued, queued_bytes) = self.session.session().queue_usage();
        let bytes = queued_bytes.saturating_add(state.schedule.jobs.bytes());
        // The newest message stays, even if it is larger than the limit.
        let dropped = state
            .schedule
            .drop_oldest_messages(bytes.saturating_sub(max_bytes), queued == 0);
        if dropped > 0 {
            self.session.report_dropped(dropped);
        }
    }
}
