//! Evidence that a remote broker rejects one message.

use std::time::Duration;

use crate::mqtt::features::{Feature, Features};

/// Number of times in a row that a message must end the connection when it is sent alone, before it counts as rejected.
const REQUIRED_FAILURES: u32 = 3;
/// Margin that is added to the wait before a suspected message is sent again, because timers aren't exact.
const QUIET_MARGIN: Duration = Duration::from_millis(20);
const MAX_QUIET_PERIOD: Duration = Duration::from_secs(60);

/// An attempt to send a message alone, after which the connection has ended.
pub(super) struct FailedTrial {
    /// Sequence number of the message.
    pub sequence: u64,
    /// Optional MQTT features that the message uses when it is sent normally.
    pub features: Features,
    /// Whether the broker has ignored a QoS 2 message, instead of closing the connection.
    pub is_ignored: bool,
    /// Time from the CONNACK to the end of the connection.
    pub lifetime: Duration,
}

/// A message that the remote broker may reject: the connection has ended at least once when it was sent alone.
#[derive(Default)]
pub(super) struct SuspectMessage {
    pub sequence: u64,
    /// Set that contains [`Feature::Qos2`] if the broker gave no answer when this message was sent with QoS 2, and is
    /// empty otherwise. All further attempts omit the features in this set.
    ignored: Features,
    /// Features that the next attempt omits in addition to `ignored`, to test whether the broker rejects one of them.
    weakened: Features,
    failures: u32,
    /// Time for which a new connection must stay open before the message is sent again. It exceeds the lifetime of the
    /// previous connection, to rule out a broker that closes all connections after a fixed time.
    pub quiet: Duration,
    /// Whether the message has failed all attempts, but is not skipped yet, because the broker may be rejecting all
    /// messages.
    pub is_kept: bool,
}

impl SuspectMessage {
    pub fn new(sequence: u64) -> Self {
        SuspectMessage {
            sequence,
            ..SuspectMessage::default()
        }
    }

    /// Creates the state of a message that has ended the connection in every attempt, but isn't skipped yet, because
    /// the broker may be rejecting all messages. After `pause`, the message is sent once more with its original QoS,
    /// RETAIN flag and properties.
    pub fn for_last_attempt_before_skip(sequence: u64, pause: Duration) -> Self {
        SuspectMessage {
            quiet: pause + QUIET_MARGIN,
            is_kept: true,
            ..SuspectMessage::new(sequence)
        }
    }

    /// Returns the MQTT features to omit when the message is next sent alone.
    pub fn omitted(&self) -> Features {
        self.ignored.union(self.weakened)
    }

    /// Records a failed attempt, and chooses the delay and the omitted features for the next one. Returns `false` if no
    /// variant of the message is left to try.
    pub fn plan_retry_after_disconnect(&mut self, trial: &FailedTrial) -> bool {
        self.quiet = Duration::ZERO;
        if trial.is_ignored {
            // A broker may just be slow, so a missing answer never counts against the message itself.
            *self = SuspectMessage::new(self.sequence);
            self.ignored = Feature::Qos2.into();
            return true;
        }
        self.failures += 1;
        let Some(weaker) = self.failures.checked_sub(REQUIRED_FAILURES) else {
            self.quiet = (trial.lifetime * 2 + QUIET_MARGIN).min(MAX_QUIET_PERIOD);
            return true;
        };
        let forms = trial.features.without(self.ignored).subsets();
        let next = forms.get(weaker as usize + 1);
        next.map(|form| self.weakened = *form).is_some()
    }
}
