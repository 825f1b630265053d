//! Ages of the messages in a declared queue or stream, which don't depend on a correct system clock.
//!
//! A message only has its *acceptance time*, from the system clock of any node. The store notes which acceptance times
//! arrive between two readings of its own clock, and so can convert them to its [`WallTime`]:
//!
//! ```text
//!  accepted    10:00 ─── 10:20 ┊ 1970 ─── 1970 + 5 min ┊ 10:25 ─── 11:00
//!  arrived     10:00 ─── 10:20 ┊ 10:20 ───────── 10:25 ┊ 10:25 ─── 11:00
//! ```
//!
//! With correct clocks, one span describes all messages. If the age of a message is uncertain, the younger age is used.
//!
//! The spans follow from the log, so they need no writes.

use std::time::Duration;

use dunlin_session::{Message, Provenance};
use dunlin_time::{ClockReading, WallTime};

/// Maximum length of [`Arrivals::spans`] and [`Arrivals::recent`]. Beyond it, similar entries are merged.
pub(crate) const MAX_TIME_RANGES_PER_SESSION: usize = 32;

/// Maximum difference in milliseconds between two clock times that still count as the same time.
const CLOCK_SKEW_TOLERANCE_MS: u32 = 1000;

/// Times at which the messages of a session have arrived.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arrivals {
    /// Time at which the session came to this store. Used as the arrival time of a message whose acceptance time (the
    /// timestamp in the message) lies in none of the ranges in `spans`.
    pub(crate) since: WallTime,
    /// Time of the last reading of the clock.
    pub(crate) read_at: WallTime,
    /// Messages that have arrived after `read_at`.
    pub(crate) recent: Vec<AcceptanceRange>,
    /// Conversions from acceptance time (the timestamp in a message) to arrival time (on this store's clock), for
    /// messages that arrived before `read_at`. Each covers a range of acceptance times. Sorted by the difference
    /// between the times.
    pub(crate) spans: Vec<Span>,
}

/// Range of acceptance times, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AcceptanceRange {
    pub first_ms: u64,
    pub last_ms: u64,
}

/// Conversion of a range of acceptance times to arrival times, by adding a constant. The acceptance time is the
/// timestamp that a message got from some node's system clock, which may be wrong. The arrival time is when the message
/// reached this store, on the store's own clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub accepted: AcceptanceRange,
    /// Milliseconds to add to the timestamp in a message (its acceptance time, from a possibly wrong system clock) to
    /// get its arrival time on the store's clock.
    pub shift_ms: i64,
    /// Time by which all of these messages had arrived.
    pub until: WallTime,
}

/// Tests whether a message exceeds a maximum age. Valid only for messages that the store had already recorded when this
/// `AgeLimit` was created.
#[derive(Debug, Default)]
pub struct AgeLimit {
    arrivals: Arrivals,
    keep_from: WallTime,
}

impl Arrivals {
    /// Starts to record when messages arrive in this store. Existing messages have no recorded arrival, so their age is
    /// taken to be the system time in `now` minus the timestamp in the message (its acceptance time).
    pub fn new(now: ClockReading) -> Self {
        let existing = Span {
            accepted: AcceptanceRange {
                first_ms: 0,
                last_ms: now.system_ms,
            },
            shift_ms: now.wall.ms_since(WallTime(now.system_ms)),
            until: now.wall,
        };
        Arrivals {
            since: now.wall,
            read_at: now.wall,
            recent: Vec::new(),
            spans: vec![existing],
        }
    }

    /// Returns an [`AgeLimit`], which tests whether a message is older than `max_age` at the time `now`.
    pub fn into_age_limit(mut self, max_age: Duration, now: ClockReading) -> AgeLimit {
        self.note_clock(now);
        AgeLimit {
            arrivals: self,
            keep_from: now.wall.before(max_age),
        }
    }

    /// Converts the times for another store, whose clock shows `now` and is ahead by `shift_ms`.
    pub fn move_to(&mut self, now: WallTime, shift_ms: i64) {
        for span in &mut self.spans {
            span.shift(shift_ms);
        }
        self.read_at = self.read_at.shifted(shift_ms);
        self.since = now;
    }

    /// Adds the arrivals of another copy of the session, which were [converted](Self::move_to) for this store. A message
    /// that both copies have noted gets the later time.
    pub fn merge(&mut self, mut other: Arrivals, now: ClockReading) {
        other.note_clock(now);
        self.spans.append(&mut other.spans);
        self.merge_spans_with_similar_clock_shift();
    }

    /// Adds a period in which the broker wasn't running to the age of messages, because the store's clock stood still
    /// during it. The period began at `start` and lasted `downtime`. Only affects messages that had arrived by `start`.
    pub fn add_downtime(&mut self, start: WallTime, downtime: Duration) {
        let shift_ms = start.before(downtime).ms_since(start);
        for span in self.spans.iter_mut().filter(|span| span.until <= start) {
            span.shift(shift_ms);
        }
        self.merge_spans_with_similar_clock_shift();
    }

    /// Notes the arrival of a message with this acceptance time.
    pub(crate) fn note_message(&mut self, accepted_ms: u64) {
        let new = AcceptanceRange {
            first_ms: accepted_ms,
            last_ms: accepted_ms,
        };
        let is_full = self.recent.len() >= MAX_TIME_RANGES_PER_SESSION;
        let nearest = self
            .recent
            .iter_mut()
            .min_by_key(|range| range.ms_outside_range(accepted_ms));
        match nearest {
            Some(range)
                if is_full
                    || range.ms_outside_range(accepted_ms)
                        <= u64::from(CLOCK_SKEW_TOLERANCE_MS) =>
            {
                range.join(new)
            }
            _ => self.recent.push(new),
        }
    }

    /// Assigns arrival times to the messages that have arrived between the last reading of the clock and `now`. Each
    /// range of their timestamps becomes a [`Span`], which converts these timestamps to arrival times.
    pub(crate) fn note_clock(&mut self, now: ClockReading) {
        let own_shift_ms = now.wall.ms_since(WallTime(now.system_ms));
        for accepted in self.recent.drain(..) {
            let min_shift_ms = self.read_at.ms_since(WallTime(accepted.first_ms));
            let max_shift_ms = now.wall.ms_since(WallTime(accepted.last_ms));
            let is_plausible = min_shift_ms.saturating_sub(CLOCK_SKEW_TOLERANCE_MS.into())
                <= own_shift_ms
                && own_shift_ms <= max_shift_ms.saturating_add(CLOCK_SKEW_TOLERANCE_MS.into());
            let shift_ms = if is_plausible {
                own_shift_ms
            } else {
                min_shift_ms.max(max_shift_ms)
            };
            self.spans.push(Span {
                accepted,
                shift_ms,
                until: now.wall,
            });
        }
        self.read_at = now.wall;
        self.merge_spans_with_similar_clock_shift();
    }

    fn merge_spans_with_similar_clock_shift(&mut self) {
        self.spans.sort_by_key(|span| span.shift_ms);
        // Spans are merged if their clock differences (`shift_ms`) fall into the same fixed interval. Merging each span
        // with any close neighbour instead could chain many small differences into a large error.
        let class = |span: &Span| span.shift_ms.div_euclid(CLOCK_SKEW_TOLERANCE_MS.into());
        self.spans.dedup_by(|next, span| {
            let is_similar = class(next) == class(span);
            if is_similar {
                span.join(*next);
            }
            is_similar
        });
        while self.spans.len() > MAX_TIME_RANGES_PER_SESSION {
            let distance = |at: &usize| {
                self.spans[*at]
                    .shift_ms
                    .abs_diff(self.spans[at - 1].shift_ms)
            };
            let at = (1..self.spans.len())
                .min_by_key(distance)
                .expect("there are several spans");
            let next = self.spans.remove(at);
            self.spans[at - 1].join(next);
        }
    }

    /// Converts the timestamp in a message (its acceptance time) to the time at which the message arrived in this
    /// store. If a clock was set back, several arrival times are possible. Returns the latest, so that no message is
    /// removed too early.
    fn latest_possible_arrival_for_timestamp(&self, accepted_ms: u64) -> WallTime {
        debug_assert!(self.recent.is_empty(), "recent messages have no time yet");
        let spans = self
            .spans
            .iter()
            .filter(|span| span.accepted.ms_outside_range(accepted_ms) == 0);
        let times = spans.map(|span| WallTime(accepted_ms).shifted(span.shift_ms).min(span.until));
        times.max().unwrap_or(self.since)
    }
}

impl AgeLimit {
    /// Returns whether a message is too old.
    pub fn is_too_old(&self, message: &Message) -> bool {
        self.keep_from > WallTime(0) && self.is_acceptance_time_too_old(accepted_ms(message))
    }

    /// Returns whether the messages with this acceptance time are too old.
    pub fn is_acceptance_time_too_old(&self, accepted_ms: u64) -> bool {
        self.arrivals
            .latest_possible_arrival_for_timestamp(accepted_ms)
            < self.keep_from
    }
}

impl AcceptanceRange {
    fn ms_outside_range(self, time_ms: u64) -> u64 {
        time_ms.abs_diff(time_ms.clamp(self.first_ms, self.last_ms))
    }

    fn join(&mut self, other: AcceptanceRange) {
        self.first_ms = self.first_ms.min(other.first_ms);
        self.last_ms = self.last_ms.max(other.last_ms);
    }
}

impl Span {
    /// Extends this span to also cover the messages of `other`. Uses the larger time shift for all of them, so that no
    /// message gets an earlier arrival time and is removed too early.
    fn join(&mut self, other: Span) {
        self.accepted.join(other.accepted);
        self.shift_ms = self.shift_ms.max(other.shift_ms);
        self.until = self.until.max(other.until);
    }

    fn shift(&mut self, shift_ms: i64) {
        self.shift_ms = self.shift_ms.saturating_add(shift_ms);
        self.until = self.until.shifted(shift_ms);
    }
}

/// Returns the acceptance time of a message, or 0 for a message without provenance.
pub(crate) fn accepted_ms(message: &Message) -> u64 {
    Provenance::decode(message.provenance()).map_or(0, |provenance| provenance.accepted_ms)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const START: u64 = 1_767_225_600_000;
    const DAY: u64 = 86_400_000;

    fn reading(wall: u64, system_ms: u64) -> ClockReading {
        ClockReading {
            wall: WallTime(wall),
            system_ms,
        }
    }

    #[test]
    fn correct_clocks_give_exact_ages_with_one_span() {
        let mut arrivals = Arrivals::new(reading(START, START));
        for now in (START..START + DAY).step_by(10_000) {
            arrivals.note_message(now + 7);
            arrivals.note_clock(reading(now + 10_000, now + 10_000));
        }
        assert_eq!(arrivals.spans.len(), 1);
        assert_eq!(
            arrivals.latest_possible_arrival_for_timestamp(START + 7),
            WallTime(START + 7)
        );
    }

    #[test]
    fn messages_from_wrong_clocks_expire_after_their_age() {
        let times = [60_000, START - 30 * DAY, START, START + 365 * DAY];
        let mut arrivals = Arrivals::new(reading(START, START));
        for time in times {
            arrivals.note_message(time);
        }
        arrivals.note_clock(reading(START + 5000, START + 5000));
        for (elapsed, is_old) in [(DAY - 1, false), (DAY + 5001, true)] {
            let limit = arrivals.clone().into_age_limit(
                Duration::from_millis(DAY),
                reading(START + elapsed, 2 * START),
            );
            assert_eq!(
                times.map(|time| limit.is_acceptance_time_too_old(time)),
                [is_old; 4]
            );
        }
    }

    #[test]
    fn a_move_keeps_ages_and_a_downtime_only_affects_earlier_messages() {
        let mut arrivals = Arrivals::new(reading(START, START));
        arrivals.note_message(START + DAY + 5);
        arrivals.note_clock(reading(START + 9, START + DAY + 9));
        arrivals.add_downtime(WallTime(START), Duration::from_millis(DAY));
        arrivals.move_to(WallTime(START + 109), 100);
        assert_eq!(
            arrivals.latest_possible_arrival_for_timestamp(START),
            WallTime(START - DAY + 100)
        );
        assert_eq!(
            arrivals.latest_possible_arrival_for_timestamp(START + DAY + 5),
            WallTime(START + 105)
        );
        // The original gets some messages after its arrivals were copied.
        assert_eq!(
            arrivals.latest_possible_arrival_for_timestamp(START + DAY + 6),
            WallTime(START + 109)
        );
    }

    #[test]
    fn messages_from_slow_clocks_that_arrive_during_a_move_stay_young() {
        let old = START - 2 * DAY;
        let at_source = START - 30 * DAY;
        let at_target = START - 60 * DAY;
        let mut original = Arrivals::new(reading(START, START));
        let mut copy = original.clone();
        copy.move_to(WallTime(START + 100), 100);
        original.note_message(at_source);
        copy.note_message(at_target);

        let now = reading(START + 500, START + 400);
        original.move_to(now.wall, 100);
        copy.merge(original, now);
        let limit = copy.into_age_limit(Duration::from_millis(DAY), now);
        assert!(limit.is_acceptance_time_too_old(old));
        assert!(!limit.is_acceptance_time_too_old(at_source));
        assert!(!limit.is_acceptance_time_too_old(at_target));
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn no_clock_makes_a_message_older(
            intervals in prop::collection::vec((0..2 * START, prop::collection::vec(0..2 * START, 0..40)), 0..8),
        ) {
            let mut arrivals = Arrivals::new(reading(START, START));
            let mut earliest = Vec::new();
            let mut now = START;
            for (system_ms, times) in intervals {
                for time in times.into_iter().chain([system_ms]) {
                    arrivals.note_message(time);
                    earliest.push((time, now - u64::from(CLOCK_SKEW_TOLERANCE_MS)));
                }
                now += 10_000;
                arrivals.note_clock(reading(now, system_ms));
            }
            prop_assert!(arrivals.spans.len() <= MAX_TIME_RANGES_PER_SESSION);
            for (time, earliest) in earliest {
                prop_assert!((earliest..=now).contains(&arrivals.latest_possible_arrival_for_timestamp(time).0));
            }
        }
    }
}
