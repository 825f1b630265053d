//! Evidence that a remote broker rejects one message.

use std::time::Duration;

use crate::mqtt::features::{Feature, Features};

/// Number of trials in a row that a message must fail before it counts as rejected.
const REQUIRED_FAILURES: u32 = 3;
/// Time that is added to each quiet period, because timers aren't exact.
const QUIET_MARGIN: Duration = Duration::from_millis(20);
const MAX_QUIET: Duration = Duration::from_secs(60);

/// A trial after which the connection has ended.
pub(super) struct FailedTrial {
    /// Sequence number of the message.
    pub sequence: u64,
    /// Optional features that the message would use without the trial.
    pub features: Features,
    /// Whether the broker has ignored a QoS 2 message, instead of closing the connection.
    pub is_ignored: bool,
    /// Time from the CONNACK to the end of the connection.
    pub lifetime: Duration,
}

/// A message that has failed at least one trial.
pub(super) struct Suspect {
    pub sequence: u64,
    /// Features that the broker has ignored the message for.
    ignored: Features,
    /// Features that the next trial omits in addition to `ignored`.
    weakened: Features,
    failures: u32,
    /// Time that a new connection must last before the next trial. It is longer than the previous connection has
    /// lasted, which shows that the broker doesn't close all connections after some time.
    pub quiet: Duration,
    /// Whether the message has failed all trials, and is only kept because the broker may reject all messages.
    pub is_kept: bool,
}

impl Suspect {
    pub fn new(sequence: u64) -> Self {
        Suspect {
            sequence,
            ignored: Features::NONE,
            weakened: Features::NONE,
            failures: 0,
            quiet: Duration::ZERO,
            is_kept: false,
        }
    }

    /// Creates a suspect that has failed all trials, and gets one more in its original form after `pause`.
    pub fn kept(sequence: u64, pause: Duration) -> Self {
        Suspect {
            quiet: pause + QUIET_MARGIN,
            is_kept: true,
            ..Suspect::new(sequence)
        }
    }

    /// Returns the features that the next trial omits.
    pub fn omitted(&self) -> Features {
        self.ignored.union(self.weakened)
    }

    /// Chooses the next trial. Returns `false` if the message has failed all of them.
    pub fn on_failed(&mut self, trial: &FailedTrial) -> bool {
        self.quiet = Duration::ZERO;
        if trial.is_ignored {
            // A broker may just be slow, so a missing answer never counts against the message itself.
            *self = Suspect::new(self.sequence);
            self.ignored = Feature::Qos2.into();
            return true;
        }
        self.failures += 1;
        let Some(weaker) = self.failures.checked_sub(REQUIRED_FAILURES) else {
            self.quiet = (trial.lifetime * 2 + QUIET_MARGIN).min(MAX_QUIET);
            return true;
        };
        let forms = trial.features.without(self.ignored).subsets();
        let next = forms.get(weaker as usize + 1);
        next.map(|form| self.weakened = *form).is_some()
    }
}
