//! Sessions that are spread evenly over the nodes: those of declared queues and streams, and all partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{
    BRIDGE_CLIENT_ID_PREFIX, DEAD_LETTERS_CLIENT_ID_PREFIX, Partition, QUEUE_CLIENT_ID_PREFIX,
    is_feed_client_id,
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

/// Spread sessions that this node can run, and those that are leaving it.
#[derive(Default)]
pub(crate) struct SpreadSessions(Mutex<State>);

#[derive(Default)]
struct State {
    /// Time of the last claim of each session, or `None` while it runs here.
    claimed: BTreeMap<Arc<str>, Option<Instant>>,
    /// Client IDs that a [`Departure`] has reserved, with the time at which each session was told to stop. From then on,
    /// it must not start again. Bounded by the sessions of this node.
    departing: BTreeMap<String, Option<Instant>>,
    /// Whether the sessions in `departing` belong to a departure with [`Overlap::Forbidden`].
    is_exclusive: bool,
    /// Time until which no optional move begins.
    rests_until: Option<Instant>,
    last_departure: Option<Instant>,
    /// Start and length of the last postponement of each session's move. Bounded by `claimed`.
    postponed: BTreeMap<Arc<str>, (Instant, Duration)>,
}

/// Reserves sessions for a move to another node until it is dropped.
pub(crate) struct Departure<'s> {
    spread: &'s SpreadSessions,
    client_ids: Vec<String>,
}

/// Whether other sessions may leave the node during a [`Departure`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overlap {
    Allowed,
    Forbidden,
}

/// Returns whether the session with this client ID is spread. Dead letters are, together with their queue.
pub(crate) fn is_spread(client_id: &str) -> bool {
    is_feed_client_id(client_id) || Partition::from_client_id(client_id).is_some()
}

/// Returns the client ID of the dead letters of a queue, bridge, webhook or connector.
pub(crate) fn dead_letters_of(client_id: &str) -> Option<String> {
    if client_id.starts_with(BRIDGE_CLIENT_ID_PREFIX) {
        return Some(format!("{DEAD_LETTERS_CLIENT_ID_PREFIX}{client_id}"));
    }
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
            at.is_none_or(|at| now - at < CLAIM_LIFETIME) || departing.contains_key(&**client_id)
        });
        claimed.keys().cloned().collect()
    }

    /// Reserves one or more sessions, unless one of them is reserved. Departures only overlap if all of them allow it.
    pub fn begin_departure(
        &self,
        client_ids: &[String],
        overlap: Overlap,
    ) -> Option<Departure<'_>> {
        let mut state = self.0.lock();
        let is_exclusive = overlap == Overlap::Forbidden;
        if !state.departing.is_empty() && (is_exclusive || state.is_exclusive) {
            return None;
        }
        let is_reserved = |client_id: &String| state.departing.contains_key(client_id);
        if client_ids.is_empty() || client_ids.iter().any(is_reserved) {
            return None;
        }
        state.is_exclusive = is_exclusive;
        for client_id in client_ids {
            state.departing.insert(client_id.clone(), None);
        }
        Some(Departure {
            spread: self,
            client_ids: client_ids.to_vec(),
        })
    }

    /// Returns whether a session has been told to stop for a move that hasn't ended.
    pub fn is_stopping(&self, client_id: &str) -> bool {
        let state = self.0.lock();
        state.departing.get(client_id).is_some_and(Option::is_some)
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
        let mut state = self.spread.0.lock();
        let now = Instant::now();
        for client_id in &self.client_ids {
            state.departing.insert(client_id.clone(), Some(now));
        }
    }
}

impl Drop for Departure<'_> {
    fn drop(&mut self) {
        let mut state = self.spread.0.lock();
        let now = Instant::now();
        for client_id in &self.client_ids {
            let stopped_at = state.departing.remove(client_id).flatten();
            if stopped_at.is_some_and(|at| now - at > SLOW_MOVE) {
                state.rests_until = Some(now + REST_AFTER_SLOW_MOVE);
            }
        }
        state.last_departure = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[test]
    fn departures_only_overlap_if_all_allow_it() {
        use Overlap::{Allowed, Forbidden};
        let spread = SpreadSessions::default();
        for (first, second, may_overlap) in [
            (Forbidden, Forbidden, false),
            (Forbidden, Allowed, false),
            (Allowed, Allowed, true),
            (Allowed, Forbidden, false),
        ] {
            let one = spread.begin_departure(&["$stream.a".into()], first);
            assert!(one.is_some());
            let other = spread.begin_departure(&["$stream.b".into()], second);
            assert_eq!(other.is_some(), may_overlap);
        }
    }

    #[test]
    fn overlapping_departures_share_no_session_and_end_separately() {
        let spread = SpreadSessions::default();
        let begin = |client_ids: &[String]| spread.begin_departure(client_ids, Overlap::Allowed);
        let queue = begin(&["$queue.a".into(), "$dead.a".into()]).expect("a departure");
        let stream = begin(&["$stream.b".into()]).expect("a departure");
        assert!(begin(&["$dead.a".into()]).is_none());

        queue.set_stopping();
        assert!(spread.is_stopping("$queue.a"));
        assert!(!spread.is_stopping("$stream.b"));

        stream.set_stopping();
        drop(queue);
        assert!(!spread.is_stopping("$queue.a"));
        assert!(spread.is_stopping("$stream.b"));
        assert!(begin(&["$dead.a".into()]).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_rests_only_after_a_slow_move() {
        let spread = SpreadSessions::default();
        for (stopped_ms, must_rest) in [(1_000, false), (1_001, true)] {
            let departure = spread.begin_departure(&["$stream.log".into()], Overlap::Forbidden);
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
