//! Sessions that are spread evenly over the nodes: those of declared queues and streams, and all partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{
    DEAD_LETTERS_CLIENT_ID_PREFIX, Partition, QUEUE_CLIENT_ID_PREFIX, is_feed_client_id,
};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Time for which a failed claim shows that this node could run a session. Claims are repeated every second or sooner.
const CLAIM_LIFETIME: Duration = Duration::from_secs(3);

/// Time for which a session stays after its first postponed move.
const FIRST_POSTPONEMENT: Duration = Duration::from_secs(30);

/// Limit for the time of a postponement, which doubles with each further one.
const MAX_POSTPONEMENT: Duration = Duration::from_secs(480);

/// Time from the stop of a session to the end of its move, beyond which the node rests before the next optional move.
const SLOW_MOVE: Duration = Duration::from_secs(1);

/// Time after a slow move in which readers and the queues between nodes catch up. Without it, a slow network would have one
/// partition or another paused for as long as they spread.
const REST_AFTER_SLOW_MOVE: Duration = Duration::from_secs(2);

/// Spread sessions that this node can run, and the one that is leaving it.
#[derive(Default)]
pub(crate) struct SpreadSessions(Mutex<State>);

#[derive(Default)]
struct State {
    /// Time of the last claim of each session, or `None` while it runs here.
    claimed: BTreeMap<Arc<str>, Option<Instant>>,
    /// Client IDs that a [`Departure`] has reserved.
    departing: Vec<String>,
    /// Time at which the sessions in `departing` were told to stop. They must not start again.
    stopping_since: Option<Instant>,
    /// Time until which no optional move begins.
    rests_until: Option<Instant>,
    last_departure: Option<Instant>,
    /// Start and length of the last postponement of each session's move. Bounded by `claimed`.
    postponed: BTreeMap<Arc<str>, (Instant, Duration)>,
}

/// Reserves sessions for a move to another node until it is dropped. There is one at a time, so that nodes don't take
/// more than their share by acting on the same numbers.
pub(crate) struct Departure<'s>(&'s SpreadSessions);

/// Returns whether the session with this client ID is spread. Dead letters are, together with their queue.
pub(crate) fn is_spread(client_id: &str) -> bool {
    is_feed_client_id(client_id) || Partition::from_client_id(client_id).is_some()
}

/// Returns the client ID of the dead letters of a queue.
pub(crate) fn dead_letters_of(client_id: &str) -> Option<String> {
    let name = client_id.strip_prefix(QUEUE_CLIENT_ID_PREFIX)?;
    Some(format!("{DEAD_LETTERS_CLIENT_ID_PREFIX}{name}"))
}

impl SpreadSessions {
    /// Notes that this node runs a session, or is ready to. Ignores dead letters, and sessions that aren't spread.
    pub fn note_claim(&self, client_id: &str, is_running: bool) {
        if is_spread(client_id) && !client_id.starts_with(DEAD_LETTERS_CLIENT_ID_PREFIX) {
            let claimed_at = (!is_running).then(Instant::now);
            self.0.lock().claimed.insert(client_id.into(), claimed_at);
        }
    }

    /// Returns the sorted client IDs of the sessions that this node can run.
    pub fn runnable(&self) -> Vec<Arc<str>> {
        let now = Instant::now();
        let State {
            claimed, departing, ..
        } = &mut *self.0.lock();
        claimed.retain(|client_id, at| {
            at.is_none_or(|at| now - at < CLAIM_LIFETIME)
                || departing.iter().any(|other| **other == **client_id)
        });
        claimed.keys().cloned().collect()
    }

    /// Reserves one or more sessions, unless others are reserved.
    pub fn begin_departure(&self, client_ids: &[String]) -> Option<Departure<'_>> {
        let mut state = self.0.lock();
        if !state.departing.is_empty() || client_ids.is_empty() {
            return None;
        }
        state.departing = client_ids.to_vec();
        Some(Departure(self))
    }

    /// Returns whether a session has been told to stop for a move that hasn't ended.
    pub fn is_stopping(&self, client_id: &str) -> bool {
        let state = self.0.lock();
        state.stopping_since.is_some() && state.departing.iter().any(|other| other == client_id)
    }

    /// Suspends the optional moves of a session, including the current one.
    pub fn postpone(&self, client_id: &str) {
        let State {
            claimed, postponed, ..
        } = &mut *self.0.lock();
        let last = postponed.get(client_id);
        let time = last.map_or(FIRST_POSTPONEMENT, |(_, time)| 2 * *time);
        postponed.retain(|client_id, _| claimed.contains_key(client_id));
        let postponement = (Instant::now(), time.min(MAX_POSTPONEMENT));
        postponed.insert(client_id.into(), postponement);
    }

    pub fn is_postponed(&self, client_id: &str) -> bool {
        let last = self.0.lock().postponed.get(client_id).copied();
        last.is_some_and(|(since, time)| since.elapsed() < time)
    }

    /// Returns whether optional moves must wait, because the last one was slow.
    pub fn is_resting(&self) -> bool {
        let until = self.0.lock().rests_until;
        until.is_some_and(|until| Instant::now() < until)
    }

    /// Returns whether another node has been taking a session from this one within the last `time`.
    pub fn had_departure_within(&self, time: Duration) -> bool {
        let state = self.0.lock();
        !state.departing.is_empty() || state.last_departure.is_some_and(|at| at.elapsed() < time)
    }
}

impl Departure<'_> {
    pub fn set_stopping(&self) {
        self.0.0.lock().stopping_since = Some(Instant::now());
    }
}

impl Drop for Departure<'_> {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.departing.clear();
        let now = Instant::now();
        let stopped_at = state.stopping_since.take();
        if stopped_at.is_some_and(|at| now - at > SLOW_MOVE) {
            state.rests_until = Some(now + REST_AFTER_SLOW_MOVE);
        }
        state.last_departure = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_rests_only_after_a_slow_move() {
        let spread = SpreadSessions::default();
        for (stopped_ms, must_rest) in [(1_000, false), (1_001, true)] {
            let departure = spread.begin_departure(&["$stream.log".into()]);
            // The copy of the backlog pauses nobody.
            advance(Duration::from_secs(60)).await;
            departure.as_ref().expect("a departure").set_stopping();
            advance(Duration::from_millis(stopped_ms)).await;
            drop(departure);
            assert_eq!(spread.is_resting(), must_rest);
        }
        advance(Duration::from_secs(2)).await;
        assert!(!spread.is_resting());
    }

    #[tokio::test(start_paused = true)]
    async fn the_postponements_of_a_session_grow_and_affect_no_other() {
        let spread = SpreadSessions::default();
        for seconds in [30, 60, 120, 240, 480, 480] {
            spread.postpone("$queue.slow");
            advance(Duration::from_secs(seconds - 1)).await;
            assert!(spread.is_postponed("$queue.slow"));
            assert!(!spread.is_postponed("$queue.other"));
            advance(Duration::from_secs(1)).await;
            assert!(!spread.is_postponed("$queue.slow"));
        }
    }
}
