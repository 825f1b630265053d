//! Checks each delivery of a message when it happens, or when it is overdue.

use std::time::Duration;

use dunlin_codec::Qos;

use super::Checker;
use super::records::{Published, Receipt, Retain, SHARED_TOPIC, SessionIndex};
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

/// Time within which an acknowledged QoS 1 message must arrive at a connected non-persistent session without pending
/// acknowledgements, even if the nodes have just reconnected. QoS 2 messages may take longer, because the publisher's
/// node may hold them back.
const MAX_DELIVERY_TIME: Duration = Duration::from_secs(5);

impl Checker {
    /// Checks that messages acknowledged a while ago have arrived at a non-persistent session. Messages from before `since`
    /// are ignored, because a node or the network had a fault until then. Later messages are queued behind those from before
    /// `since`, so their time limit only starts when the session has caught up.
    ///
    /// # Errors
    /// A message is missing. The error names the first one.
    pub fn check_delivery(
        &self,
        index: SessionIndex,
        since: SimTime,
        now: SimTime,
    ) -> Result<(), Violation> {
        let session = &self.sessions[index];
        let period = self.delivery_checked_at..now;
        let deadline = |at: SimTime| at.max(session.caught_up_at) + MAX_DELIVERY_TIME;
        let due = self
            .recently_acknowledged
            .iter()
            .filter(|(at, _)| *at >= since && period.contains(&deadline(*at)));
        for (_, number) in due {
            let message = &self.messages[*number as usize];
            if session.missing_qos(*number, message) > Some(Qos::AtMostOnce) {
                return Err(ViolationKind::MessageLate.because(format!(
                    "connected session {index} did not receive message {number}, which was acknowledged \
                     {MAX_DELIVERY_TIME:?} ago"
                )));
            }
        }
        Ok(())
    }

    /// Discards the messages that [`Checker::check_delivery`] has checked for all sessions. Call this with the same `since`
    /// and `now`.
    pub fn finish_delivery_check(&mut self, since: SimTime, now: SimTime) {
        if since >= self.delivery_checked_at {
            self.published_before_repair = self.messages.len() as u64;
        }
        self.delivery_checked_at = now;
        let times = self.sessions.iter().map(|session| session.caught_up_at);
        let caught_up_at = times.max().unwrap_or_default();
        self.recently_acknowledged
            .retain(|(at, _)| now - caught_up_at.max(*at) <= MAX_DELIVERY_TIME);
    }

    /// Records a message that a client received.
    ///
    /// # Errors
    /// The session should not have received the message at all, a second time, or after newer ones.
    pub fn received(
        &mut self,
        index: SessionIndex,
        number: u64,
        qos: Qos,
        retained: bool,
        now: SimTime,
    ) -> Result<(), Violation> {
        if let Some(message) = self.messages.get_mut(number as usize).filter(|_| !retained) {
            message.active_at = now;
        }
        let message = self.messages.get(number as usize);
        let message = message.ok_or_else(|| {
            ViolationKind::ProtocolError
                .because(format!("session {index} received an unknown message"))
        })?;
        let session = &mut self.sessions[index];
        if retained {
            self.counts.add("retained messages delivered");
            session.retained.insert(number);
            return match message.retain {
                Retain::Set => Ok(()),
                _ => Err(ViolationKind::RetainedWrong.because(format!(
                    "session {index} received message {number} with RETAIN set, but it was published without"
                ))),
            };
        }
        self.counts.add("messages delivered");
        if message.topic == SHARED_TOPIC && qos == Qos::AtLeastOnce {
            let receipt = Receipt {
                at: now,
                nodes: session.nodes,
            };
            session.shared_with_qos_1.insert(number, receipt);
        }
        if number < self.published_before_repair && !session.received.contains(&number) {
            session.caught_up_at = now;
        }
        if message.is_rolled_back || session.rolled_back.contains(&number) {
            session.received.insert(number);
            return Ok(());
        }
        let granted_qos = session.granted_qos(message);
        if !session.received.insert(number) {
            // The session received the message twice. This is allowed for QoS 1, because the publisher or the
            // subscriber's node may have sent the message again. For QoS 2, it is allowed only if the subscription has
            // QoS 1 or was acknowledged after the message was published.
            let is_allowed = match message.qos {
                Qos::AtMostOnce => false,
                Qos::AtLeastOnce => true,
                Qos::ExactlyOnce
                    if message.may_be_repeated || session.repeatable.contains(&number) =>
                {
                    true
                }
                Qos::ExactlyOnce => match granted_qos {
                    None => true,
                    Some(granted_qos) => qos != Qos::AtMostOnce && granted_qos != Qos::ExactlyOnce,
                },
            };
            return if is_allowed {
                self.counts.add("QoS 1 messages delivered twice");
                Ok(())
            } else {
                Err(ViolationKind::MessageTwice.because(format!(
                    "session {index} received message {number}, published with {:?}, twice with {qos:?}",
                    message.qos
                )))
            };
        }
        // If the publisher sends a message again, sessions that subscribed in the meantime, or with QoS 0, may receive
        // the message after newer ones.
        let may_be_late = match granted_qos {
            None => true,
            Some(granted_qos) => granted_qos == Qos::AtMostOnce && message.qos != Qos::AtMostOnce,
        };
        if may_be_late {
            return Ok(());
        }
        let Published {
            publisher,
            topic,
            qos,
            ..
        } = *message;
        let newest = session
            .newest
            .entry((publisher, topic, qos as u8))
            .or_default();
        if number < *newest {
            let overtaken_at = self.messages[*newest as usize].published_at;
            let newest = *newest;
            // A node with a full disk refuses a message. If the refusal is lost, a persistent session sends the message
            // again, after newer ones were accepted.
            let may_be_resent = message.may_be_refused
                && message.is_resent
                && message.acknowledged_at.is_none_or(|at| at > overtaken_at);
            return if may_be_resent {
                Ok(())
            } else {
                Err(ViolationKind::MessageReordered.because(format!(
                    "session {index} received message {number} after message {newest}"
                )))
            };
        }
        *newest = number;
        Ok(())
    }
}
