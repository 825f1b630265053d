//! Decides whether a mapper plugin fails because of one message, or fails in general.
//!
//! After a batch has failed twice, its messages are mapped one at a time. A message is skipped if it keeps failing
//! although the plugin accepts a test message in between. So a plugin that is out of order causes no loss.

use std::time::Duration;

use dunlin_time::Monotonic;

use crate::system::mapper::TransitMessage;

/// Delay before the mapper plugin is called again after it has failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay between the attempts for a message shortly after another one was skipped, so that a series of such messages
/// doesn't hold up the others.
const SHORT_RETRY_DELAY: Duration = Duration::from_millis(10);
/// Time after a skipped message in which [`SHORT_RETRY_DELAY`] applies.
const RECENT_SKIP_PERIOD: Duration = Duration::from_secs(60);
/// Number of times in a row that the mapper plugin must fail on a message, while accepting a different test message in
/// between, before the failing message is skipped.
const FAILURES_BEFORE_SKIPPING_MESSAGE: u32 = 3;
/// Number of failures after which a message becomes a dead letter if the mapper plugin has never accepted any message,
/// so that there is no known good message with which to test whether the plugin works at all.
const MAX_FAILURES_IF_PLUGIN_NEVER_SUCCEEDED: u32 = 10;
/// Interval at which the stored test message, which checks whether the mapper plugin works at all, is replaced by a
/// newer one.
const TEST_MESSAGE_REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Failures of the mapper plugin in one direction.
#[derive(Default)]
pub(super) struct MapperFailures {
    /// Time of the next attempt, while the plugin fails.
    retry_at: Option<Monotonic>,
    /// Messages up to this sequence number are mapped one at a time.
    alone_through: u64,
    /// Number of failures in a row.
    failures: u32,
    /// Error of the last failure.
    fault: String,
    /// Counts how many times in a row the plugin has failed on the oldest message and then accepted a different
    /// message, which was passed to it as a test. Each time is evidence that the oldest message is at fault, and not
    /// the plugin.
    confirmed_failures: u32,
    /// Copy of a message that the plugin has accepted, and the time at which it was stored here. When the plugin fails
    /// on another message, it is called with this copy, to test whether the plugin works at all.
    test_message: Option<(TransitMessage, Monotonic)>,
    last_skip: Option<Monotonic>,
}

impl MapperFailures {
    /// Returns when to call the plugin again, if its last call has failed.
    pub fn retry_at(&self) -> Option<Monotonic> {
        self.retry_at
    }

    /// Returns the plugin's error if the plugin was called with a batch of just the oldest message, and failed.
    pub fn message_fault(&self) -> Option<&str> {
        (self.failures > 0).then_some(&self.fault)
    }

    /// Whether a message must be mapped without others.
    pub fn must_be_mapped_alone(&self, message: &TransitMessage) -> bool {
        message.origin.number <= self.alone_through
    }

    /// Chooses a new test message, with which the plugin is called after a later failure to see whether it works at
    /// all. Returns a copy of the smallest message in `batch`, or `None` if the stored test message is still recent. If
    /// the plugin accepts the batch, pass the copy to [`MapperFailures::on_success`], which stores it.
    pub fn choose_new_test_message(
        &self,
        now: Monotonic,
        batch: &[TransitMessage],
    ) -> Option<TransitMessage> {
        let test_message = self.test_message.as_ref();
        if test_message.is_some_and(|(_, at)| now - *at < TEST_MESSAGE_REFRESH_INTERVAL) {
            return None;
        }
        let smallest = batch.iter().min_by_key(|it| it.payload.len());
        smallest.map(TransitMessage::detached_copy)
    }

    /// Handles a batch that the plugin has accepted. `test_message` is the result of
    /// [`MapperFailures::choose_new_test_message`] for that batch.
    pub fn on_success(&mut self, now: Monotonic, test_message: Option<TransitMessage>) {
        self.reset();
        if let Some(test_message) = test_message {
            self.test_message = Some((test_message, now));
        }
    }

    /// Handles the failure of a batch that ends with this sequence number.
    pub fn on_batch_failed(&mut self, now: Monotonic, last_number: u64) {
        if self.retry_at.is_some() || self.has_skipped_recently(now) {
            self.alone_through = last_number;
            self.retry_at = Some(now);
        } else {
            self.retry_at = Some(now + RETRY_DELAY);
        }
    }

    /// Returns a different message to call the plugin with after a failure. If the plugin accepts it, the plugin works,
    /// and the failing message is at fault. Alternates between a message that the plugin has accepted earlier and the
    /// `queued` ones, because there may be no earlier message, or a new version of the plugin may fail on it.
    pub fn message_to_test_plugin_with<'m>(
        &self,
        mut queued: impl ExactSizeIterator<Item = &'m TransitMessage>,
    ) -> Option<TransitMessage> {
        let unconfirmed = (self.failures - self.confirmed_failures) as usize;
        let accepted = self.test_message.as_ref().map(|(message, _)| message);
        let accepted = accepted.filter(|_| unconfirmed.is_multiple_of(2) || queued.len() == 0);
        if let Some(accepted) = accepted {
            return Some(accepted.detached_copy());
        }
        let at = (unconfirmed / 2).checked_rem(queued.len())?;
        queued.nth(at).map(TransitMessage::detached_copy)
    }

    /// Handles the plugin's failure on a single message, and returns whether to skip that message. After the failure,
    /// the caller tests the plugin with a different message from [`MapperFailures::message_to_test_plugin_with`].
    /// `accepted` is that test message if the plugin has accepted it, which shows that the plugin itself works.
    pub fn on_message_failed(
        &mut self,
        now: Monotonic,
        fault: &str,
        accepted: Option<TransitMessage>,
        has_dead_letters: bool,
    ) -> bool {
        fault.clone_into(&mut self.fault);
        let is_confirmed = accepted.is_some();
        self.failures = self.failures.saturating_add(1);
        if let Some(accepted) = accepted {
            self.confirmed_failures += 1;
            self.failures = self.confirmed_failures;
            self.test_message = Some((accepted, now));
        } else {
            self.confirmed_failures = 0;
        }
        let has_no_test_message = has_dead_letters && self.test_message.is_none();
        if self.confirmed_failures >= FAILURES_BEFORE_SKIPPING_MESSAGE
            || has_no_test_message && self.failures >= MAX_FAILURES_IF_PLUGIN_NEVER_SUCCEEDED
        {
            self.reset();
            self.last_skip = Some(now);
            return true;
        }
        let is_short = is_confirmed && self.has_skipped_recently(now);
        let delay = if is_short {
            SHORT_RETRY_DELAY
        } else {
            RETRY_DELAY
        };
        self.retry_at = Some(now + delay);
        false
    }

    /// Whether a message was skipped a short time ago.
    pub fn has_skipped_recently(&self, now: Monotonic) -> bool {
        self.last_skip
            .is_some_and(|at| now - at < RECENT_SKIP_PERIOD)
    }

    /// Forgets the failures of the oldest message.
    pub fn reset(&mut self) {
        (self.retry_at, self.failures, self.confirmed_failures) = (None, 0, 0);
    }
}
