//! Limits the loss if a remote broker closes the connection at every message.
//!
//! Such a broker can't be told from one that forbids the topics of all these messages. Keeping the messages could block
//! the queue forever, and skipping them would empty it during an outage. So the bridge pauses between skipped messages
//! until the broker accepts one.

use std::time::Duration;

use dunlin_time::Monotonic;

/// Time after the first skipped message before another one may be skipped, while the remote broker accepts no message.
/// Each further pause is twice as long.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// Maximum number of rejected messages on one topic that the bridge skips immediately, without the usual pause between
/// skips, because messages on other topics are queued behind them.
const MAX_MESSAGES_SKIPPED_FOR_WAITING_TOPICS: u32 = 100;

/// How the remote broker has treated earlier messages on the topic of a rejected message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TopicState {
    /// The broker has rejected a message on the topic, and has since accepted messages only on other topics.
    Forbidden,
    /// The broker has accepted a message on the topic before, so its access rules allow the topic. A rejection is
    /// therefore more likely due to a temporary problem of the broker.
    Accepted,
    /// The broker has accepted no message on the topic.
    Untested,
}

/// Decides when a rejected message with QoS 1 or 2 may be skipped.
#[derive(Default)]
pub(super) struct SkipLimit {
    /// Whether the broker has ever accepted a message with QoS 1 or 2.
    has_accepted: bool,
    series: Option<SkipSeries>,
}

/// Messages that were skipped since the broker has last accepted one with QoS 1 or 2.
struct SkipSeries {
    /// Hash of the topic of the skipped messages, or `None` if they have different topics.
    topic: Option<u64>,
    /// Number of rejected messages that were skipped without a pause, because messages on other topics were queued
    /// behind them.
    to_reach_others: u32,
    /// Whether the broker has accepted a QoS 0 message since the first of the skipped messages.
    accepts_qos_0: bool,
    pause: Duration,
    pause_ends: Monotonic,
    /// The bridge normally skips one rejected message and then pauses. This is the number of further messages that it
    /// may skip before the next pause. It grows by one after each pause of [`MAX_PAUSE`], if all rejected messages have
    /// the same topic and the broker has never accepted a message on that topic.
    extra: u32,
    extra_left: u32,
}

impl SkipLimit {
    /// Notes that the broker has accepted a message with QoS 1 or 2.
    pub fn on_accepted(&mut self) {
        (self.has_accepted, self.series) = (true, None);
    }

    /// Notes that the connection has stayed open after a QoS 0 message, so the broker doesn't reject everything.
    /// Rejected messages on topics that the broker has never accepted are then skipped without a pause, because these
    /// topics are probably forbidden. Other topics keep the pause, because a broker with a full disk may accept only
    /// QoS 0.
    pub fn on_qos_0_accepted(&mut self) {
        if let Some(series) = &mut self.series {
            series.accepts_qos_0 = true;
        }
    }

    /// Handles a message that ends the connection each time it is sent alone. `topic` is the hash of its topic, and
    /// `blocks_others` is set if messages on other topics are waiting. Returns how long to keep the message, or `None`
    /// to skip it now.
    pub fn on_rejected(
        &mut self,
        now: Monotonic,
        topic: u64,
        state: TopicState,
        blocks_others: bool,
    ) -> Option<Duration> {
        if state == TopicState::Forbidden {
            return None;
        }
        let Some(series) = &mut self.series else {
            self.series = Some(SkipSeries::new(now, topic));
            return None;
        };
        series.topic.take_if(|it| *it != topic);
        let is_untested = state == TopicState::Untested;
        if is_untested && series.accepts_qos_0 {
            return None;
        }
        let is_only_suspect = is_untested && series.topic.is_some();
        if is_only_suspect
            && blocks_others
            && series.to_reach_others < MAX_MESSAGES_SKIPPED_FOR_WAITING_TOPICS
        {
            series.to_reach_others += 1;
            return None;
        }
        if is_only_suspect && series.extra_left > 0 {
            series.extra_left -= 1;
            return None;
        }
        if now < series.pause_ends {
            return Some(series.pause_ends - now);
        }
        if is_only_suspect && self.has_accepted && series.pause == MAX_PAUSE {
            series.extra = series.extra.saturating_add(1);
            series.extra_left = series.extra;
        }
        series.pause = (series.pause * 2).min(MAX_PAUSE);
        series.pause_ends = now + series.pause;
        None
    }
}

impl SkipSeries {
    fn new(now: Monotonic, topic: u64) -> Self {
        SkipSeries {
            topic: Some(topic),
            to_reach_others: 0,
            accepts_qos_0: false,
            pause: FIRST_PAUSE,
            pause_ends: now + FIRST_PAUSE,
            extra: 0,
            extra_left: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TopicState::{Accepted, Forbidden, Untested};
    use super::*;

    /// Returns how many of 10,000 rejected messages on `topics` alternating topics are skipped within an hour.
    fn skipped(limit: &mut SkipLimit, topics: u64, state: TopicState, blocks_others: bool) -> u64 {
        let (mut now, mut count) = (Monotonic(0), 0);
        while now - Monotonic(0) < Duration::from_secs(3600) && count < 10_000 {
            match limit.on_rejected(now, count % topics, state, blocks_others) {
                Some(pause) => now = now + pause,
                None => count += 1,
            }
        }
        count
    }

    #[test]
    fn the_loss_depends_on_the_evidence() {
        for (has_accepted, topics, state, blocks_others, expected) in [
            (false, 1, Untested, false, 64),
            (false, 2, Untested, true, 64),
            (true, 2, Untested, true, 64),
            (true, 1, Accepted, true, 64),
            (false, 1, Untested, true, 164),
            (true, 1, Untested, false, 64 + (1..=58).sum::<u64>()),
            (true, 2, Forbidden, false, 10_000),
        ] {
            let mut limit = SkipLimit::default();
            if has_accepted {
                limit.on_accepted();
            }
            assert_eq!(
                skipped(&mut limit, topics, state, blocks_others),
                expected,
                "{has_accepted} {topics} {state:?} {blocks_others}"
            );
        }
    }

    #[test]
    fn accepted_messages_end_the_pause() {
        let mut limit = SkipLimit::default();
        let reject =
            |limit: &mut SkipLimit, state| limit.on_rejected(Monotonic(0), 0, state, false);
        limit.on_qos_0_accepted();
        assert_eq!(reject(&mut limit, Untested), None);
        assert_eq!(reject(&mut limit, Untested), Some(FIRST_PAUSE));
        limit.on_qos_0_accepted();
        assert_eq!(reject(&mut limit, Untested), None);
        assert_eq!(reject(&mut limit, Accepted), Some(FIRST_PAUSE));
        limit.on_accepted();
        assert_eq!(reject(&mut limit, Accepted), None);
    }
}
