//! Finds the messages that a remote broker rejects by closing the connection.
//!
//! After repeated losses, the unanswered messages are sent one at a time. Each of these trials follows an answer of the
//! broker, which shows that the connection works. A trial fails if the broker then closes the connection, and accepts
//! the next one. A message that fails three trials in a row is tried without its optional features. If the broker
//! accepts one of these forms, the bridge keeps it as a fallback. Otherwise the message is skipped, as far as
//! [`SkipLimit`] allows.
//!
//! ```text
//!  Idle ─▶ Waiting ─▶ Pinging ─▶ Sent ──answer──▶ Idle
//!                                  ╰────closed──▶ reconnect ─▶ next trial, or skip
//! ```
//!
//! QoS 0 messages have no acknowledgement, so a PINGREQ after the message takes its place.

mod control;
mod evidence;
mod history;
mod qos_2_watch;
mod search;
mod skip_limit;
mod suspect;

use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_session::Message;
use dunlin_time::Monotonic;

use super::features::{Feature, Features};
use super::outbound::OutboundMessage;
use crate::client::connection::Connection;
use control::StatusProbe;
use history::TopicHistory;
use qos_2_watch::Qos2SupportDetector;
use search::RejectedMessageSearch;
use skip_limit::SkipLimit;
use suspect::{FailedTrial, SuspectMessage};

/// Time within which a broker is expected to answer a packet, unless the Keep Alive is shorter.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Upper limit for the time to wait for the answer to a message that is sent alone (a trial). This time doubles after
/// each timeout, because a large message on a slow connection needs longer.
const MAX_TRIAL_TIMEOUT: Duration = Duration::from_secs(600);
/// Time for which the acknowledgement of a message that was sent alone counts as proof that the connection works.
/// Within this time, the next message is sent alone without checking the connection first.
const CONNECTION_CHECK_VALIDITY: Duration = Duration::from_millis(100);

/// Decision about the next message for the remote broker.
pub(super) enum Admission {
    /// Send the message without these features.
    Send(Features),
    /// Send the QoS 0 message without these features, but keep it at the front of the queue until a PINGRESP shows that
    /// the broker has accepted it.
    SendAndKeep(Features),
    /// Remove the QoS 0 message that [`Admission::SendAndKeep`] has left in the queue, because it now counts as
    /// delivered.
    Delivered,
    /// Skip the message for this reason.
    Skip(String),
    /// Send nothing now.
    Wait,
}

#[derive(Default)]
enum Step {
    #[default]
    Idle,
    /// The next message must be sent alone, and waits until all earlier messages are acknowledged and `quiet_until` has
    /// passed.
    Waiting,
    /// The next message must be sent alone, and waits until the answer to the PINGREQ with this number shows that the
    /// connection works.
    Pinging(u64),
    /// The bridge has published its status message ([`StatusProbe`]) and waits for the acknowledgement, which shows
    /// that the broker accepts messages at all. The next queued message is then tested with nothing else in flight.
    AwaitingStatusProbe,
    Sent(SingleMessageTrial),
}

/// A message that was sent alone, to test whether it makes the remote broker close the connection.
struct SingleMessageTrial {
    sequence: u64,
    message: Message,
    is_status: bool,
    /// Optional MQTT features that the message uses when it is sent normally.
    features: Features,
    /// Optional MQTT features that were removed from the message, to test whether the broker rejects one of them.
    omitted: Features,
    confirmation: AcceptanceSignal,
}

/// Packet that the bridge waits for after it has sent a suspected message with no other message in flight. The packet
/// shows that the broker has accepted the message instead of closing the connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AcceptanceSignal {
    Acknowledgement,
    /// The message has QoS 0 and gets no acknowledgement. The bridge will send a PINGREQ at this time, and take the
    /// PINGRESP as the confirmation.
    PingAt(Monotonic),
    /// The answer to the PINGREQ with this number.
    Ping(u64),
}

/// State of the search for messages that the remote broker rejects.
#[derive(Default)]
pub(super) struct RejectedMessageFinder {
    search: RejectedMessageSearch,
    control: StatusProbe,
    history: TopicHistory,
    skip_limit: SkipLimit,
    qos_2: Qos2SupportDetector,
    step: Step,
    /// Time at which the current `step` or the connection began. The timeout for the broker's answer counts from here.
    step_since: Monotonic,
    connected_at: Monotonic,
    /// Time until which the bridge waits on a new connection before it resends a message that is suspected of ending
    /// connections. The wait rules out that the broker closes every connection after a while, whatever is sent.
    quiet_until: Option<Monotonic>,
    /// Time at which the broker acknowledged the last message that was sent alone. `None` if another message was sent
    /// since.
    proven_at: Option<Monotonic>,
    /// Time at which the last QoS 0 message was sent normally, not alone, on this connection.
    qos_0_sent_at: Option<Monotonic>,
    suspect: Option<SuspectMessage>,
    /// Message that was sent alone when the last connection ended, with the error. The failure only counts against the
    /// message if the next connection attempt succeeds.
    failed: Option<(SingleMessageTrial, FailedTrial, String)>,
    /// Sequence number and verdict of a message that was tested for making the broker close the connection. The message
    /// is skipped if the broker has rejected it. A QoS 0 message that passed the test counts as delivered, so that it
    /// isn't sent twice.
    decided: Option<(u64, Admission)>,
    /// Features that the broker was found to reject, until [`RejectedMessageFinder::take_features_rejected_by_broker`]
    /// returns them.
    rejected: Features,
    answer_timeout: Duration,
    trial_timeout: Duration,
    /// Whether the search for a message that the broker rejects is suspended on this connection, because the broker
    /// didn't answer in time. Until the next connection, messages are sent normally instead of one at a time, so that
    /// the missing answer can't block them.
    is_suspended: bool,
}

impl RejectedMessageFinder {
    /// Creates the state for a bridge that publishes its status on `status_topic`.
    pub fn new(keep_alive: Duration, status_topic: String) -> Self {
        let answer_timeout = ANSWER_TIMEOUT.min(keep_alive);
        RejectedMessageFinder {
            control: StatusProbe::new(status_topic),
            answer_timeout,
            trial_timeout: answer_timeout,
            ..RejectedMessageFinder::default()
        }
    }

    /// Whether the message with this sequence number was unanswered when a connection ended, and must be sent alone.
    pub fn must_be_sent_alone(&self, sequence: u64) -> bool {
        !self.is_suspended && sequence <= self.search.alone_through
    }

    /// Decides whether the next message is sent, held back or skipped. `fallbacks` are the features that all messages
    /// omit.
    pub fn decide_whether_to_send(
        &mut self,
        now: Monotonic,
        outbound: &OutboundMessage,
        fallbacks: Features,
        to: &mut Connection,
    ) -> Admission {
        let decided = self.decided.take_if(|(it, _)| *it == outbound.sequence);
        if let Some((_, admission)) = decided {
            return admission;
        }
        if matches!(self.step, Step::Sent(_)) {
            return Admission::Wait;
        }
        let (message, is_qos_0) = (&outbound.message, outbound.qos(to) == Qos::AtMostOnce);
        let was_rejected = self.history.was_rejected(message);
        if is_qos_0 && was_rejected && self.history.is_topic_repeatedly_rejected(now, message) {
            self.step = Step::Idle;
            let reason = "the broker closed the connection at the previous messages on this topic";
            return Admission::Skip(reason.into());
        }
        let is_untested = is_qos_0
            && !self.search.qos_0_time.is_zero()
            && (self.search.sends_every_qos_0_message_alone()
                || !self.history.was_accepted(message));
        if self.must_be_sent_alone(outbound.sequence)
            || !self.is_suspended && (was_rejected || is_untested)
        {
            if !self.is_ready_to_send_message_alone(now, outbound, fallbacks, to) {
                return Admission::Wait;
            }
            return self.start_single_message_trial(now, outbound, fallbacks, to);
        }
        (self.step, self.proven_at) = (Step::Idle, None);
        if is_qos_0 {
            self.qos_0_sent_at = Some(now);
        }
        self.on_sent(now, outbound, fallbacks, to);
        Admission::Send(fallbacks)
    }

    /// Notes that a message is sent without the features in `omitted`.
    pub fn on_sent(
        &mut self,
        now: Monotonic,
        outbound: &OutboundMessage,
        omitted: Features,
        to: &Connection,
    ) {
        if outbound.qos(to) == Qos::ExactlyOnce && !omitted.contains(Feature::Qos2) {
            self.qos_2.on_sent(now, self.answer_timeout);
        }
    }

    /// Stops waiting for the broker's answer to a message that [`RejectedMessageFinder::decide_whether_to_send`] has
    /// chosen to test for rejection, because the message could not be sent after all.
    pub fn on_not_sent(&mut self) {
        self.step = Step::Idle;
    }

    /// Handles the broker's acknowledgement of the message with this sequence number.
    pub fn on_answer(&mut self, now: Monotonic, sequence: u64, is_accepted: bool) {
        let Step::Sent(trial) = &self.step else {
            return;
        };
        if trial.sequence != sequence {
            return;
        }
        if is_accepted {
            self.history.add_accepted(&trial.message);
            self.rejected = self.rejected.union(trial.omitted);
            if trial.omitted != Features::NONE {
                self.search.on_rejected_message_or_feature_found();
            }
        }
        // A QoS 0 message doesn't show that the broker accepts messages with a higher QoS.
        let is_proof = trial.confirmation == AcceptanceSignal::Acknowledgement;
        self.proven_at = is_proof.then_some(now);
        self.suspect.take_if(|it| it.sequence == sequence);
        (self.step, self.step_since, self.control.has_failed) = (Step::Idle, now, false);
    }

    /// Performs the actions that are due. Returns `false` if the broker ignores QoS 2 and the connection must be closed.
    pub fn run_timers_and_check_connection_usable(
        &mut self,
        now: Monotonic,
        to: &mut Connection,
    ) -> bool {
        self.search
            .end_search_if_connection_is_stable(self.connected_at, now);
        if self.quiet_until.take_if(|until| *until <= now).is_some() {
            self.step_since = now;
        }
        let is_overdue = self.timeout_at(to).is_some_and(|at| at <= now);
        if let Step::Sent(trial) = &mut self.step {
            if matches!(trial.confirmation, AcceptanceSignal::PingAt(at) if at <= now) {
                trial.confirmation = AcceptanceSignal::Ping(to.ping());
            }
            if let AcceptanceSignal::Ping(number) = trial.confirmation
                && (is_overdue || to.has_answered_ping(number))
            {
                let sequence = trial.sequence;
                let spent = (now - self.step_since).max(Duration::from_millis(1));
                self.search.qos_0_time = self.search.qos_0_time.saturating_sub(spent);
                self.decided = Some((sequence, Admission::Delivered));
                if to.has_answered_ping(number) {
                    self.skip_limit.on_qos_0_accepted();
                }
                self.on_answer(now, sequence, to.has_answered_ping(number));
            }
        }
        if is_overdue {
            (self.step, self.suspect, self.is_suspended) = (Step::Idle, None, true);
            self.trial_timeout = (self.trial_timeout * 2).min(MAX_TRIAL_TIMEOUT);
        }
        !self.qos_2.detect_ignored_qos_2(now, to)
    }

    /// Returns when [`RejectedMessageFinder::run_timers_and_check_connection_usable`] must be called for this
    /// connection.
    pub fn deadline(&self, to: &Connection) -> Option<Monotonic> {
        let ping_at = match self.step {
            Step::Sent(SingleMessageTrial {
                confirmation: AcceptanceSignal::PingAt(at),
                ..
            }) => Some(at),
            _ => None,
        };
        let all = [
            ping_at,
            self.quiet_until,
            self.timeout_at(to),
            self.qos_2.deadline(),
        ];
        all.into_iter().flatten().min()
    }

    /// Returns the features that the broker was found to reject since the last call.
    pub fn take_features_rejected_by_broker(&mut self) -> Features {
        std::mem::take(&mut self.rejected)
    }

    /// Whether the broker rejects the PUBREL packets that release the packet IDs of a previous process.
    pub fn rejects_pubrel(&self) -> bool {
        self.qos_2.rejects_pubrel()
    }

    /// Returns the deadline for the broker's answer while the bridge sends messages one at a time to find a rejected
    /// one. After the deadline, the bridge sends messages normally for the rest of this connection.
    fn timeout_at(&self, to: &Connection) -> Option<Monotonic> {
        let is_blocking = to.client.is_paused() || !matches!(self.step, Step::Idle);
        let has_other_timer = self.quiet_until.is_some() || self.qos_2.is_waiting();
        (is_blocking && !has_other_timer && !self.is_suspended)
            .then(|| self.step_since + self.trial_timeout)
    }

    /// Prepares for sending a message alone, by checking the connection with a PINGREQ or the status message. Returns
    /// `true` once nothing else is in flight and the broker has just answered.
    fn is_ready_to_send_message_alone(
        &mut self,
        now: Monotonic,
        outbound: &OutboundMessage,
        fallbacks: Features,
        to: &mut Connection,
    ) -> bool {
        if matches!(self.step, Step::AwaitingStatusProbe) {
            let is_answered = to.is_status_probe_acknowledged();
            if is_answered {
                self.skip_limit.on_accepted();
            }
            return is_answered;
        }
        if let Step::Pinging(number) = self.step {
            let is_answered = to.has_answered_ping(number);
            if is_answered && self.qos_0_sent_at.is_some() {
                self.skip_limit.on_qos_0_accepted();
            }
            return is_answered;
        }
        if matches!(self.step, Step::Idle) {
            (self.step, self.step_since) = (Step::Waiting, now);
        }
        let is_drained = to.client.is_paused() || to.client.unacknowledged() == 0;
        if !is_drained || !to.has_released_ids() || self.quiet_until.is_some() {
            return false;
        }
        let is_proven = self
            .proven_at
            .is_some_and(|at| now - at < CONNECTION_CHECK_VALIDITY);
        if is_proven {
            return true;
        }
        let needs_status_probe = !outbound.is_status && outbound.qos(to) != Qos::AtMostOnce;
        self.step = if needs_status_probe && self.control.try_publish_status_probe(fallbacks, to) {
            Step::AwaitingStatusProbe
        } else {
            Step::Pinging(to.ping())
        };
        false
    }

    fn start_single_message_trial(
        &mut self,
        now: Monotonic,
        outbound: &OutboundMessage,
        fallbacks: Features,
        to: &Connection,
    ) -> Admission {
        let suspect = self.suspect.as_ref();
        let suspect = suspect.filter(|it| it.sequence == outbound.sequence);
        let omitted = suspect.map_or(Features::NONE, SuspectMessage::omitted);
        let all_omitted = fallbacks.union(omitted);
        let (confirmation, admission) = if outbound.qos(to) == Qos::AtMostOnce {
            let ping = AcceptanceSignal::PingAt(now + self.search.settle_time);
            (ping, Admission::SendAndKeep(all_omitted))
        } else {
            (
                AcceptanceSignal::Acknowledgement,
                Admission::Send(all_omitted),
            )
        };
        self.step = Step::Sent(SingleMessageTrial {
            sequence: outbound.sequence,
            message: outbound.message.clone(),
            is_status: outbound.is_status,
            features: outbound.optional_mqtt_features_on(to).without(fallbacks),
            omitted,
            confirmation,
        });
        (self.step_since, self.proven_at) = (now, None);
        self.on_sent(now, outbound, all_omitted, to);
        admission
    }
}
