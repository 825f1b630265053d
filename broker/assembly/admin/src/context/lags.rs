//! Decides which consumers are lagging, from repeated measurements of their backlogs. Uses no clock.
//!
//! ```text
//!  first seen with 30 to 60 s ──▶ Behind ───────── 60 s old ─────────▶ Lagging
//!                                   ▲                                     ▲
//!  first seen with more ──▶ CatchingUp ──── a minute without progress ────┘
//! ```
//!
//! A consumer whose oldest message is younger than 30 s has caught up, and is forgotten.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_time::Monotonic;

/// Age of the oldest unacknowledged message from which a consumer is lagging, unless it is catching up.
const LAGGING_SECONDS: u64 = 60;
/// Age below which a consumer has caught up. The gap to [`LAGGING_SECONDS`] keeps alarms steady.
const CAUGHT_UP_SECONDS: u64 = 30;
/// Time within which a consumer that is catching up must make progress.
const PROGRESS_WINDOW: Duration = Duration::from_secs(60);
/// Time without a measurement after which a consumer is forgotten. Outlasts a reconnect or a late reply.
const LIFETIME: Duration = Duration::from_secs(10);
/// Number of consumers from which no further clients are watched. The configuration bounds the others.
const MAX_WATCHED: usize = 2000;

/// Consumers on this node that are behind.
#[derive(Default)]
pub struct Lags {
    watched: BTreeMap<Consumer, Watch>,
}

/// Receiver of messages that can fall behind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Consumer {
    /// All consumers of the declared queue with this name.
    Queue(String),
    Reader {
        stream: String,
        client_id: Arc<str>,
    },
    Subscriber(Arc<str>),
    /// Bridge, webhook or connector.
    Bridge {
        kind: &'static str,
        name: String,
        partition: Option<u16>,
    },
    /// The other node with this name.
    Node(String),
}

/// Messages that wait for a consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Time for which the oldest one has waited, without deliberate delays.
    pub age_seconds: u64,
    pub messages: u64,
    /// For a reader of a stream: the messages of all its subscriptions that were sent, but not acknowledged.
    pub inflight: usize,
    /// For a queue: whether some of its partitions are elsewhere.
    pub is_partial: bool,
}

struct Watch {
    phase: Phase,
    backlog: Backlog,
    measured_at: Monotonic,
}

#[derive(Clone, Copy)]
enum Phase {
    Behind,
    /// The messages were old when the consumer got to them. `from` is the backlog at the time `since`.
    CatchingUp {
        since: Monotonic,
        from: Backlog,
    },
    Lagging {
        since: Monotonic,
    },
}

impl Lags {
    /// Records the current backlog of a consumer that is connected and working.
    pub fn observe(&mut self, consumer: Consumer, backlog: Backlog, now: Monotonic) {
        if backlog.age_seconds < CAUGHT_UP_SECONDS {
            self.watched.remove(&consumer);
            return;
        }
        let phase = match self.watched.get(&consumer) {
            Some(watch) => watch.phase,
            None if consumer.client_id().is_some() && self.watched.len() >= MAX_WATCHED => return,
            None => Phase::CatchingUp {
                since: now,
                from: backlog,
            },
        };
        let watch = Watch {
            phase: phase.next(backlog, now),
            backlog,
            measured_at: now,
        };
        self.watched.insert(consumer, watch);
    }

    /// Forgets the consumers that are no longer measured, because they are offline or failing.
    pub fn forget_absent(&mut self, now: Monotonic) {
        self.watched
            .retain(|_, watch| now - watch.measured_at < LIFETIME);
    }

    /// Returns the IDs of the clients that are behind, possibly more than once.
    pub fn watched_clients(&self) -> impl Iterator<Item = &Arc<str>> {
        self.watched.keys().filter_map(Consumer::client_id)
    }

    /// Returns the lagging consumers in the order in which they began to lag.
    pub fn lagging(&self) -> Vec<(&Consumer, Backlog)> {
        let mut lagging = Vec::new();
        for (consumer, watch) in &self.watched {
            if let Phase::Lagging { since } = watch.phase {
                lagging.push((since, consumer, watch.backlog));
            }
        }
        lagging.sort_by_key(|(since, ..)| *since);
        let sorted = lagging.into_iter();
        sorted
            .map(|(_, consumer, backlog)| (consumer, backlog))
            .collect()
    }
}

impl Consumer {
    fn client_id(&self) -> Option<&Arc<str>> {
        match self {
            Consumer::Reader { client_id, .. } | Consumer::Subscriber(client_id) => Some(client_id),
            Consumer::Queue(_) | Consumer::Bridge { .. } | Consumer::Node(_) => None,
        }
    }
}

impl Backlog {
    /// Returns whether the consumer has gained ground. The number counts too, because the age keeps rising while a
    /// consumer works through an old burst.
    fn has_shrunk_from(self, earlier: Backlog) -> bool {
        self.age_seconds < earlier.age_seconds || self.messages < earlier.messages
    }
}

impl Phase {
    fn next(self, backlog: Backlog, now: Monotonic) -> Phase {
        match self {
            Phase::Lagging { .. } => self,
            _ if backlog.age_seconds < LAGGING_SECONDS => Phase::Behind,
            Phase::CatchingUp { since, .. } if now - since < PROGRESS_WINDOW => self,
            Phase::CatchingUp { from, .. } if backlog.has_shrunk_from(from) => Phase::CatchingUp {
                since: now,
                from: backlog,
            },
            Phase::Behind | Phase::CatchingUp { .. } => Phase::Lagging { since: now },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400;

    /// Measures every 3 s for ten minutes. `measure` returns the age and the number of messages at a second, if the
    /// consumer is connected. Returns the seconds at which it begins or ceases to lag.
    fn changes(measure: impl Fn(u64) -> Option<(u64, u64)>) -> Vec<u64> {
        let mut lags = Lags::default();
        let mut changes = Vec::new();
        for second in (0..600).step_by(3) {
            let now = Monotonic(1000 * second);
            let was_lagging = lags.lagging().len();
            lags.forget_absent(now);
            if let Some((age_seconds, messages)) = measure(second) {
                let backlog = Backlog {
                    age_seconds,
                    messages,
                    ..Backlog::default()
                };
                lags.observe(Consumer::Subscriber("pump".into()), backlog, now);
            }
            if lags.lagging().len() != was_lagging {
                changes.push(second);
            }
        }
        changes
    }

    #[test]
    fn a_frozen_or_slow_consumer_lags_when_its_oldest_message_is_a_minute_old() {
        assert_eq!(changes(|second| Some((second, 1))), [60]);
        assert_eq!(changes(|second| Some((second / 2, second))), [120]);
        assert_eq!(changes(|second| Some((second, 1000 - second))), [60]);
        assert!(changes(|_| Some((59, 1000))).is_empty());
    }

    #[test]
    fn a_consumer_with_old_messages_only_lags_if_it_gains_no_ground() {
        assert!(changes(|second| Some((DAY - 100 * second, 5))).is_empty());
        assert!(changes(|second| Some((DAY + second, 1000 - second))).is_empty());
        assert_eq!(changes(|second| Some((DAY + second, 5))), [60]);
        let stops = |second: u64| Some((DAY + second, 1000 - second.min(100)));
        assert_eq!(changes(stops), [180]);
    }

    #[test]
    fn the_lag_lasts_until_the_consumer_has_caught_up_or_left() {
        let fluctuating = |second: u64| match second {
            ..=60 => Some((second, 1)),
            // One reply is missing.
            90 => None,
            61..300 => Some((40 + second % 40, 1)),
            _ => Some((29, 1)),
        };
        assert_eq!(changes(fluctuating), [60, 300]);
        let leaving = |second: u64| (second <= 90).then_some((second, 1));
        assert_eq!(changes(leaving), [60, 102]);
    }

    #[test]
    fn many_clients_keep_their_order_and_leave_room_for_queues() {
        let mut lags = Lags::default();
        let mut lag = |consumer: Consumer, second: u64| {
            for age_seconds in [59, 60] {
                let backlog = Backlog {
                    age_seconds,
                    messages: 1,
                    ..Backlog::default()
                };
                lags.observe(consumer.clone(), backlog, Monotonic(1000 * second));
            }
        };
        let first = Consumer::Subscriber("z".into());
        lag(first.clone(), 0);
        for number in 0..MAX_WATCHED {
            lag(Consumer::Subscriber(number.to_string().into()), 1);
        }
        lag(Consumer::Queue("jobs".into()), 2);
        let lagging = lags.lagging();
        assert_eq!(lagging.len(), MAX_WATCHED + 1);
        assert_eq!(*lagging[0].0, first);
        assert_eq!(*lagging[MAX_WATCHED].0, Consumer::Queue("jobs".into()));
    }
}
