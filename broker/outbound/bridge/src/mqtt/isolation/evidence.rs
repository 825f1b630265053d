//! Draws conclusions from lost connections and from the attempts to reconnect.

use std::time::Duration;

use dunlin_time::Monotonic;

use super::suspect::{FailedTrial, SuspectMessage};
use super::{AcceptanceSignal, Admission, RejectedMessageFinder, SingleMessageTrial, Step};
use crate::client::connection::Connection;
use crate::client::error::ConnectionError;
use crate::mqtt::features::Feature;

impl RejectedMessageFinder {
    /// Handles a lost connection. `unanswered` contains the sorted sequence numbers of the messages that the broker has
    /// not answered. Returns a delay if the bridge should reconnect without backoff.
    pub fn on_lost(
        &mut self,
        now: Monotonic,
        error: &ConnectionError,
        connection: &Connection,
        unanswered: &[u64],
    ) -> Option<Duration> {
        let trial = match std::mem::replace(&mut self.step, Step::Idle) {
            Step::Sent(trial) => {
                let has_failed = std::mem::take(&mut self.control.has_failed);
                (!has_failed).then_some(trial)
            }
            Step::AwaitingStatusProbe => {
                self.control.has_failed = true;
                None
            }
            _ => None,
        };
        let is_qos_0 =
            |it: &SingleMessageTrial| it.confirmation != AcceptanceSignal::Acknowledgement;
        let trial = trial.filter(|it| is_qos_0(it) || unanswered.contains(&it.sequence));
        let has_qos_0 = self
            .qos_0_sent_at
            .is_some_and(|at| now - at < self.answer_timeout);
        let is_ignored = matches!(error, ConnectionError::IgnoresQos2);
        let has_failed_release = !connection.has_released_ids() && !connection.has_answered_qos_2();
        let has_cause = trial.is_some()
            || !unanswered.is_empty()
            || has_qos_0
            || has_failed_release
            || self.control.has_failed;
        let suspect = self.suspect.take();
        if !error.suggests_broker_rejects_message() || !has_cause {
            return None;
        }
        if has_failed_release {
            self.qos_2.on_pubrel_unanswered(is_ignored);
        }
        let lifetime = now - self.connected_at;
        if !self.search.should_search_after_disconnect(lifetime) && !is_ignored && trial.is_none() {
            return None;
        }
        self.suspect =
            suspect.filter(|it| trial.as_ref().is_some_and(|t| t.sequence == it.sequence));
        if self.suspect.is_none() {
            self.search.on_unexplained_disconnect();
        }
        if let Some(trial) = trial {
            if self.suspect.is_none() && is_qos_0(&trial) {
                // The broker may have closed the connection because of an earlier message that seemed accepted.
                self.history.forget_messages_accepted_by_broker();
            }
            self.search
                .send_unacknowledged_one_at_a_time(&[trial.sequence], false);
            let failed = FailedTrial {
                sequence: trial.sequence,
                features: trial.features,
                is_ignored,
                lifetime,
            };
            self.failed = Some((trial, failed, error.to_string()));
        } else {
            self.history.forget_messages_accepted_by_broker();
            self.search
                .send_unacknowledged_one_at_a_time(unanswered, has_qos_0 && !is_ignored);
        }
        self.search.next_fast_reconnect_delay()
    }

    /// Discards the evidence against a message, because a connection attempt has failed. The last connection may have
    /// ended for the same reason.
    pub fn on_connect_failed(&mut self) {
        self.suspect = None;
        if self.failed.take().is_some() {
            self.search.on_reconnect_failed();
        }
    }

    /// Handles a new connection to the remote broker. If the previous connection ended while a single message was being
    /// tested, that message is now blamed for the disconnect, because the broker is evidently available.
    /// `blocks_others` is set if messages on several topics are waiting.
    ///
    /// Returns a delay if the message has failed all its tests but is kept, because the broker may be rejecting every
    /// message. The message is sent again after the delay.
    pub fn on_connected(
        &mut self,
        now: Monotonic,
        connection: &Connection,
        blocks_others: bool,
    ) -> Option<Duration> {
        let pause = self.failed.take().and_then(|(trial, failed, error)| {
            self.count_failure(now, &trial, &failed, &error, blocks_others)
        });
        let quiet = self.suspect.as_ref().map(|it| it.quiet);
        self.quiet_until = quiet.filter(|it| !it.is_zero()).map(|it| now + it);
        (self.step, self.step_since, self.connected_at) = (Step::Idle, now, now);
        (self.proven_at, self.qos_0_sent_at, self.is_suspended) = (None, None, false);
        self.qos_2.cancel();
        if !connection.has_released_ids() {
            self.qos_2.on_sent(now, self.answer_timeout);
        }
        pause
    }

    /// Notes that the broker has acknowledged a QoS 1 or 2 message on `topic`, in normal operation or in a test for
    /// rejection. `is_status` is set if the message is the bridge's notification about its connection status.
    pub fn on_acknowledged(&mut self, topic: &[u8], is_status: bool) {
        self.control.was_accepted |= is_status;
        self.history.add_acknowledged(topic);
        self.skip_limit.on_accepted();
    }

    /// Records that a message which was sent alone has ended the connection, and decides whether to send it again or
    /// skip it. Returns a delay if the message has failed all attempts, but `SkipLimit` doesn't allow skipping it yet.
    fn count_failure(
        &mut self,
        now: Monotonic,
        trial: &SingleMessageTrial,
        failed: &FailedTrial,
        error: &str,
        blocks_others: bool,
    ) -> Option<Duration> {
        // If the broker has rejected the previous messages on this topic, one failure is enough to count this message
        // as rejected.
        let is_forbidden = self
            .history
            .is_topic_repeatedly_rejected(now, &trial.message);
        let suspect = self
            .suspect
            .get_or_insert_with(|| SuspectMessage::new(failed.sequence));
        let is_last_trial = !failed.is_ignored && (is_forbidden || suspect.is_kept);
        if !is_last_trial && suspect.plan_retry_after_disconnect(failed) {
            return None;
        }
        self.suspect = None;
        self.search.on_rejected_message_or_feature_found();
        // The broker may be rejecting every message, as in an outage, so `skip_limit` can postpone skipping the tested
        // message. This applies only to QoS 1 and 2. QoS 0 messages are dropped, as in any outage.
        if !trial.is_status && trial.confirmation == AcceptanceSignal::Acknowledgement {
            let topic = self.history.topic_key(&trial.message);
            let state = self.history.state(topic);
            if let Some(pause) = self
                .skip_limit
                .on_rejected(now, topic, state, blocks_others)
            {
                self.suspect = Some(SuspectMessage::for_last_attempt_before_skip(
                    trial.sequence,
                    pause,
                ));
                return Some(pause);
            }
        }
        if trial.is_status {
            self.rejected = self.rejected.union(Feature::Status.into());
        } else {
            self.history.add_rejected(now, &trial.message);
        }
        let reason = format!("the connection ends whenever this message is sent: {error}");
        self.decided = Some((trial.sequence, Admission::Skip(reason)));
        None
    }
}
