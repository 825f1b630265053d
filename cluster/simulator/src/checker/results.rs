//! Checks at the end of a run that no message is missing.

use dunlin_codec::Qos;

use super::Checker;
use super::records::{Published, Retain, SessionIndex, matches};
use crate::violation::{Violation, ViolationKind};

impl Checker {
    /// Checks that all existing sessions have received the acknowledged messages to which they subscribed. If the run
    /// had no faults, this includes QoS 0 messages between non-persistent sessions.
    ///
    /// # Errors
    /// A message is missing. The error names the first one.
    pub fn check(&mut self, without_faults: bool) -> Result<(), Violation> {
        for (index, session) in self.sessions.iter().enumerate() {
            if !session.is_open {
                continue;
            }
            for (number, message) in self.messages.iter().enumerate() {
                let Some(missed) = session.missing_qos(number as u64, message) else {
                    continue;
                };
                if missed == Qos::AtMostOnce {
                    self.counts.add("QoS 0 messages lost");
                    // A client that has disconnected may not have sent or received all QoS 0 messages.
                    let participants = [session, &self.sessions[message.publisher]];
                    if !without_faults
                        || participants
                            .iter()
                            .any(|session| !session.is_open || session.is_persistent)
                    {
                        continue;
                    }
                } else if message.acknowledged_at.is_none() {
                    // The message may be lost, because the publisher or its node failed before the message was
                    // acknowledged.
                    continue;
                }
                let Published {
                    topic,
                    qos,
                    publisher,
                    ..
                } = message;
                return Err(ViolationKind::MessageLost.because(format!(
                    "session {index} subscribed, but did not receive message {number} to {topic} with {qos:?} \
                     from session {publisher}"
                )));
            }
        }
        Ok(())
    }

    /// Returns the acknowledged messages that a session must still receive.
    pub fn undelivered(&self, index: SessionIndex) -> impl Iterator<Item = u64> {
        let session = &self.sessions[index];
        self.messages
            .iter()
            .zip(0..)
            .filter_map(move |(message, number)| {
                let is_missing = session.missing_qos(number, message) > Some(Qos::AtMostOnce);
                (is_missing && message.acknowledged_at.is_some()).then_some(number)
            })
    }

    /// Checks that nodes retain the right message for a topic. `value` is the number of the message that they retain,
    /// or `None`.
    ///
    /// # Errors
    /// A newer message for the topic was acknowledged, or a subscriber did not receive the retained message.
    pub fn check_retained(&self, topic: &str, value: Option<u64>) -> Result<(), Violation> {
        let all = self.messages.iter().zip(0..);
        let all = all.filter(|(message, _)| message.topic == topic && message.retain != Retain::No);
        let newest = all
            .clone()
            .filter(|(message, _)| {
                message.acknowledged_at.is_some() && !message.is_retained_copy_lost
            })
            .max_by_key(|(message, _)| message.published_at);
        let Some((newest, number)) = newest else {
            return Ok(());
        };
        // Retained messages that were published at the same time may replace each other in any order, and
        // unacknowledged ones may do so at any time.
        let mut candidates = all.filter(|(message, _)| {
            message
                .acknowledged_at
                .is_none_or(|acknowledged_at| acknowledged_at > newest.published_at)
        });
        let is_value = |(message, number): (&Published, u64)| match value {
            Some(value) => message.retain == Retain::Set && number == value,
            None => message.retain == Retain::Clear,
        };
        if !candidates.any(is_value) {
            return Err(ViolationKind::RetainedWrong.because(format!(
                "{topic} retains message {value:?}, but the newer message {number} was acknowledged"
            )));
        }
        value.map_or(Ok(()), |value| self.check_retained_was_delivered(value))
    }

    /// Checks that all sessions that subscribed after a retained message was acknowledged have received it. Skips
    /// subscriptions with QoS 0. Also skips the message if at least half of the nodes were down at once after its
    /// acknowledgement, because nodes may then serve clients without having all retained messages.
    fn check_retained_was_delivered(&self, number: u64) -> Result<(), Violation> {
        let message = &self.messages[number as usize];
        let sessions = self.sessions.iter().zip(0..);
        for (session, index) in sessions.filter(|(session, _)| session.is_open) {
            let mut subscriptions = session.subscriptions.iter();
            let is_due = subscriptions.any(|(filter, subscription)| {
                subscription.acknowledged_at.is_some()
                    && subscription.requested_at > session.dropped_at
                    && subscription.qos > Qos::AtMostOnce
                    && message.acknowledged_at.is_some_and(|acknowledged_at| {
                        acknowledged_at < subscription.requested_at
                            && acknowledged_at > self.many_nodes_down_at
                    })
                    && matches(filter, message.topic)
            });
            // If the subscriber's node didn't have the retained message yet, the message may arrive later, without the
            // RETAIN flag.
            let is_known = session.retained.contains(&number) || session.received.contains(&number);
            if is_due && !is_known {
                return Err(ViolationKind::RetainedWrong.because(format!(
                    "session {index} did not receive message {number}, which {} retains",
                    message.topic
                )));
            }
        }
        Ok(())
    }
}
