//! State of a session whose client is offline.

use std::time::Duration;

use dunlin_codec::PacketId;
use dunlin_session::{Delivery, IdleSessionState, SessionState, Will};
use dunlin_time::{Monotonic, Now, TimerKey, WallTime};

/// Value of [`DetachedSession::expires_at`] for a session that never expires. An `Option` would take 8 more bytes.
const NEVER: Monotonic = Monotonic(u64::MAX);

/// State of an offline session, with its expiry and delayed will.
#[derive(Debug)]
pub struct DetachedSession {
    /// Protocol state, unless it is in `pending`.
    idle: Option<IdleSessionState>,
    pending: Option<Box<Pending>>,
    /// Time at which the session ends, or [`NEVER`].
    expires_at: Monotonic,
    /// Number of the directory's timer wheel that has the session's timer. `timer_key` is only valid if it is set.
    timer_wheel: Option<u8>,
    timer_key: TimerKey,
}

/// State that most offline sessions don't have, boxed to keep them small.
#[derive(Debug)]
struct Pending {
    /// Protocol state, if a QoS 1 or 2 exchange is unfinished.
    state: Option<Box<SessionState>>,
    /// Delayed will and the time at which it is published. The will is discarded if the client resumes the session
    /// before this time, and published early if the session ends before [MQTT-3.1.3-9].
    will: Option<Box<(Monotonic, Will)>>,
}

/// Remaining session expiry and delayed will of a client's previous connection, which a new connection cancels. The
/// default value stands for a new session.
#[derive(Debug, Default)]
pub struct PreviousConnection {
    /// Seconds until the session would have expired; `u32::MAX` means no expiry.
    pub session_expiry: u32,
    /// Will with its remaining delay.
    pub will: Option<Box<Will>>,
}

impl DetachedSession {
    /// Creates the state of a session whose client disconnected at `disconnected_at`, possibly before a restart of the
    /// broker. `expiry` is in seconds; `u32::MAX` means no expiry.
    pub(crate) fn new(
        mut state: SessionState,
        expiry: u32,
        will: Option<Will>,
        disconnected_at: WallTime,
        now: Now,
    ) -> Self {
        let seconds = Duration::from_secs(expiry.into());
        let elapsed = now.wall - disconnected_at;
        let after = |delay: Duration| now.monotonic + delay.saturating_sub(elapsed);
        let due = |will: &Will| after(will.delay.min(seconds));
        let will = will.map(|will| Box::new((due(&will), will)));
        let idle = IdleSessionState::of(&state);
        let state = idle.is_none().then(|| {
            state.outbound.shrink_to_fit();
            Box::new(state)
        });
        let has_pending = state.is_some() || will.is_some();
        DetachedSession {
            idle,
            pending: has_pending.then(|| Box::new(Pending { state, will })),
            expires_at: if expiry == u32::MAX {
                NEVER
            } else {
                after(seconds)
            },
            timer_wheel: None,
            timer_key: TimerKey::default(),
        }
    }

    /// Returns the protocol state for the session's next connection.
    pub(crate) fn into_state(self) -> SessionState {
        match self.pending.and_then(|pending| pending.state) {
            Some(state) => *state,
            None => self.idle.map(IdleSessionState::unpack).unwrap_or_default(),
        }
    }

    /// Removes the will, and returns it with the session expiry. Both times are rounded up to whole seconds.
    pub(crate) fn take_previous_connection(&mut self, now: Monotonic) -> PreviousConnection {
        // At least 1, because a will without delay is published without another check of the access rules.
        let seconds_until = |at: Monotonic| {
            let seconds = (at - now).as_millis().div_ceil(1000).max(1);
            u32::try_from(seconds).unwrap_or(u32::MAX)
        };
        let delay = self.will().map_or(0, |(due, _)| seconds_until(*due));
        let delay = Duration::from_secs(delay.into());
        PreviousConnection {
            session_expiry: self.expires_at().map_or(u32::MAX, seconds_until),
            will: self
                .take_will()
                .map(|will| Box::new(Will { delay, ..will })),
        }
    }

    /// Returns a copy of the protocol state.
    pub(crate) fn state(&self) -> SessionState {
        match self.unfinished_state() {
            Some(state) => state.clone(),
            None => self.idle.map(IdleSessionState::unpack).unwrap_or_default(),
        }
    }

    /// Returns the number of messages that were sent to the client and aren't fully acknowledged.
    pub(crate) fn inflight_len(&self) -> usize {
        let state = self.unfinished_state();
        state.map_or(0, |state| state.outbound.inflight_len())
    }

    /// Returns the number of inflight messages that are sent again, without those for which only PUBREL is left.
    pub(crate) fn unacknowledged_len(&self) -> usize {
        let state = self.unfinished_state();
        state.map_or(0, |state| state.outbound.deliveries().count())
    }

    /// Removes matching inflight messages like [`Outbound::remove_deliveries`](dunlin_session::Outbound::remove_deliveries).
    pub(crate) fn remove_deliveries(
        &mut self,
        is_removed: impl FnMut(&Delivery) -> bool,
    ) -> Vec<(PacketId, Delivery)> {
        let pending = self.pending.as_mut();
        match pending.and_then(|pending| pending.state.as_mut()) {
            Some(state) => state.outbound.remove_deliveries(is_removed),
            None => Vec::new(),
        }
    }

    /// Returns the time at which the session ends; `None` if it never expires.
    pub(crate) fn expires_at(&self) -> Option<Monotonic> {
        (self.expires_at != NEVER).then_some(self.expires_at)
    }

    pub(crate) fn set_expires_at(&mut self, at: Monotonic) {
        self.expires_at = at;
    }

    /// Returns whether the session has expired and can't be resumed [MQTT-3.1.2-6].
    pub(crate) fn is_expired(&self, now: Monotonic) -> bool {
        self.expires_at().is_some_and(|at| at <= now)
    }

    /// Returns the delayed will and the time at which it is published.
    pub(crate) fn will(&self) -> Option<&(Monotonic, Will)> {
        self.pending.as_ref()?.will.as_deref()
    }

    /// Returns the time at which the delayed will is published, for a change.
    pub(crate) fn will_time_mut(&mut self) -> Option<&mut Monotonic> {
        let (due, _) = self.pending.as_mut()?.will.as_deref_mut()?;
        Some(due)
    }

    pub(crate) fn take_will(&mut self) -> Option<Will> {
        let (_, will) = *self.pending.as_mut()?.will.take()?;
        Some(will)
    }

    pub(crate) fn take_due_will(&mut self, now: Monotonic) -> Option<Will> {
        let (due, _) = self.will()?;
        if *due <= now || self.is_expired(now) {
            self.take_will()
        } else {
            None
        }
    }

    /// Notes the session's timer: the number of the directory's timer wheel, and the key in that wheel.
    pub(crate) fn set_timer(&mut self, wheel: u8, key: TimerKey) {
        self.timer_wheel = Some(wheel);
        self.timer_key = key;
    }

    /// Returns and forgets the arguments of [`DetachedSession::set_timer`].
    pub(crate) fn take_timer(&mut self) -> Option<(u8, TimerKey)> {
        Some((self.timer_wheel.take()?, self.timer_key))
    }

    fn unfinished_state(&self) -> Option<&SessionState> {
        self.pending.as_ref()?.state.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use dunlin_codec::Qos;
    use dunlin_session::Outbound;

    use super::*;

    fn detach(state: SessionState, will: Option<Will>) -> DetachedSession {
        DetachedSession::new(state, 60, will, WallTime(0), Now::default())
    }

    fn will_with_delay(seconds: u64) -> Will {
        Will {
            delay: Duration::from_secs(seconds),
            expiry: None,
            qos: Qos::AtMostOnce,
            retain: false,
            topic: "t".into(),
            forwarded: Box::default(),
            payload: Box::default(),
        }
    }

    /// Each offline session has this state. A larger one would take 48 bytes, the next size of the allocator.
    #[test]
    fn the_state_fits_into_32_bytes() {
        assert!(size_of::<DetachedSession>() <= 32);
    }

    #[test]
    fn an_idle_state_needs_no_further_allocation() {
        let state = SessionState {
            is_recovered: true,
            ..SessionState::default()
        };
        let detached = detach(state, None);
        assert!(detached.pending.is_none() && detached.state().is_recovered);
        assert!(detached.into_state().is_recovered);
    }

    #[test]
    fn an_unfinished_outgoing_exchange_outlasts_the_will() {
        let state = SessionState {
            outbound: Outbound::restore([(PacketId::MAX, None)]),
            ..SessionState::default()
        };
        let will = will_with_delay(1);
        let mut detached = detach(state, Some(will.clone()));
        assert_eq!(detached.take_due_will(Monotonic(999)), None);
        assert_eq!(detached.take_due_will(Monotonic(1000)), Some(will));
        assert!(detached.will().is_none());
        assert_eq!(detached.inflight_len(), 1);
        assert_eq!(detached.into_state().outbound.inflight_len(), 1);
    }

    #[test]
    fn the_previous_connection_has_the_remaining_times() {
        let mut detached = detach(SessionState::default(), Some(will_with_delay(30)));
        let previous = detached.take_previous_connection(Monotonic(10_500));
        assert_eq!(previous.session_expiry, 50);
        assert_eq!(previous.will, Some(Box::new(will_with_delay(20))));
    }

    #[test]
    fn an_unfinished_incoming_exchange_is_kept() {
        let state = SessionState {
            outbound: Outbound::default(),
            received: BTreeSet::from([PacketId::MAX]),
            is_recovered: true,
        };
        let state = detach(state, None).into_state();
        assert!(state.received.contains(&PacketId::MAX) && state.is_recovered);
    }
}
