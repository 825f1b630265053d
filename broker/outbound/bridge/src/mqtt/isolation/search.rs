//! Decides which messages are sent alone after lost connections, and how fast the bridge reconnects.

use std::time::Duration;

use dunlin_time::Monotonic;

/// If a connection ends within this time after its CONNACK, the bridge immediately starts to search for a message that
/// the broker rejects.
const SHORT_CONNECTION_LIFETIME: Duration = Duration::from_secs(10);
/// Time for which a connection must stay open to end the search for messages that the broker rejects.
const STABLE_CONNECTION_LIFETIME: Duration = Duration::from_secs(600);
/// Maximum number of reconnects without backoff in a row that find no rejected message or feature.
const MAX_FAST_RECONNECTS: u32 = 32;
/// Delay before a reconnect without backoff, which limits the rate of connections.
const MIN_PAUSE: Duration = Duration::from_millis(100);
/// Maximum delay before a reconnect during the search for a rejected message. The delay doubles when a reconnect fails,
/// because some brokers limit the rate of connections.
const MAX_PAUSE: Duration = Duration::from_millis(3200);
/// Maximum number of unanswered messages that are sent alone after a lost connection.
const MAX_ISOLATED_MESSAGES: u64 = 1000;
/// Total time that the bridge may spend sending QoS 0 messages one at a time after a lost connection.
const QOS_0_SEARCH_BUDGET: Duration = Duration::from_secs(10);
/// Number of lost connections without a known cause, after which the bridge checks more strictly whether a QoS 0
/// message makes the broker disconnect. It waits longer after each QoS 0 message, and also checks messages with the
/// same topic, RETAIN flag and approximate size as one that the broker has accepted.
const DISCONNECTS_BEFORE_STRICT_QOS_0_CHECKS: u32 = 3;
const MIN_SETTLE_TIME: Duration = Duration::from_millis(50);
const MAX_SETTLE_TIME: Duration = Duration::from_millis(400);

/// State of the search for rejected messages.
#[derive(Default)]
pub(super) struct RejectedMessageSearch {
    /// Whether a connection has recently ended while messages were unconfirmed.
    has_recent_loss: bool,
    /// Messages up to this sequence number are sent alone.
    pub alone_through: u64,
    /// Remaining time that the bridge may spend sending QoS 0 messages one at a time.
    pub qos_0_time: Duration,
    /// Delay from a QoS 0 message to the PINGREQ that confirms it. Some brokers check messages in the background, and
    /// answer a PINGREQ before they close the connection.
    pub settle_time: Duration,
    /// Number of lost connections since a rejected message or feature was last found. Excludes repeated failures of a
    /// message that is already suspected.
    unexplained_losses: u32,
    fast_reconnects: u32,
    pause: Duration,
}

impl RejectedMessageSearch {
    /// Ends the search for a message that makes the broker disconnect, if the current connection has stayed open for
    /// [`STABLE_CONNECTION_LIFETIME`].
    pub fn end_search_if_connection_is_stable(&mut self, connected_at: Monotonic, now: Monotonic) {
        if self.has_recent_loss && now - connected_at >= STABLE_CONNECTION_LIFETIME {
            *self = RejectedMessageSearch::default();
        }
    }

    /// Handles a connection that has ended after `lifetime`, maybe because of a message. Returns whether to search for
    /// the message. A single loss is usually a failure of the network or the broker.
    pub fn should_search_after_disconnect(&mut self, lifetime: Duration) -> bool {
        std::mem::replace(&mut self.has_recent_loss, true) || lifetime < SHORT_CONNECTION_LIFETIME
    }

    /// Makes the bridge send the `unanswered` messages, given as sorted sequence numbers, one at a time. If `has_qos_0`
    /// is set, future QoS 0 messages are also sent one at a time, because the one that may have caused the loss is not
    /// sent again.
    pub fn send_unacknowledged_one_at_a_time(&mut self, unanswered: &[u64], has_qos_0: bool) {
        if let (Some(first), Some(last)) = (unanswered.first(), unanswered.last()) {
            self.alone_through = self
                .alone_through
                .max(*last.min(&(first + MAX_ISOLATED_MESSAGES)));
        }
        if has_qos_0 {
            self.qos_0_time = QOS_0_SEARCH_BUDGET;
        }
    }

    /// Counts a lost connection whose cause is unknown. Don't call this if the connection ended while testing a message
    /// that was already suspected of making the broker disconnect.
    pub fn on_unexplained_disconnect(&mut self) {
        self.unexplained_losses = self.unexplained_losses.saturating_add(1);
        if self.unexplained_losses >= DISCONNECTS_BEFORE_STRICT_QOS_0_CHECKS {
            self.settle_time = (self.settle_time * 2).clamp(MIN_SETTLE_TIME, MAX_SETTLE_TIME);
        }
    }

    /// Whether every QoS 0 message is sent with nothing else in flight, to see if it makes the broker disconnect.
    /// Otherwise a message is exempt if the broker has accepted one with the same topic, RETAIN flag and approximate
    /// size.
    pub fn sends_every_qos_0_message_alone(&self) -> bool {
        self.unexplained_losses > DISCONNECTS_BEFORE_STRICT_QOS_0_CHECKS
    }

    /// Notes that a rejected message or feature was found.
    pub fn on_rejected_message_or_feature_found(&mut self) {
        (self.fast_reconnects, self.unexplained_losses) = (0, 0);
    }

    /// Counts a reconnect that serves to test which message or MQTT feature makes the broker disconnect. Returns the
    /// short delay to use instead of the normal backoff, or `None` after too many such reconnects without a finding.
    pub fn next_fast_reconnect_delay(&mut self) -> Option<Duration> {
        self.fast_reconnects = self.fast_reconnects.saturating_add(1);
        (self.fast_reconnects <= MAX_FAST_RECONNECTS).then_some(self.pause.max(MIN_PAUSE))
    }

    /// Doubles the reconnect delay, because the reconnect after testing a message has failed.
    pub fn on_reconnect_failed(&mut self) {
        self.pause = (self.pause.max(MIN_PAUSE) * 2).min(MAX_PAUSE);
    }
}
