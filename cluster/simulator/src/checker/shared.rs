//! Checks that each message of the shared subscription reaches one member.

use dunlin_codec::Qos;

use super::Checker;
use super::records::{Published, Receipt, Retain, SHARED_FILTER, SHARED_TOPIC, Session};
use crate::incidents::{GRACE_TIME, Incidents};
use crate::violation::{Violation, ViolationKind};

impl Checker {
    /// Marks each ended member of the shared subscription as removed once its session is gone from all nodes, which
    /// `is_removed` reports for a client ID. The broker can't route later messages to a removed member, so the checks
    /// no longer excuse a missing message as sent to that member.
    pub fn note_removed_members(&mut self, is_removed: impl Fn(&str) -> bool) {
        for session in &mut self.sessions {
            if let Some(end) = &mut session.end
                && end.removed_at.is_none()
                && !session.memberships.is_empty()
                && is_removed(&session.client_id)
            {
                end.removed_at = Some(self.event_count);
            }
        }
    }

    /// Checks that a member of the shared subscription has received each acknowledged message, provided that some session
    /// was a member from before the message until the end of the run. If the run had no faults, only one member may receive
    /// a QoS 2 message.
    ///
    /// # Errors
    /// A message was lost or duplicated. The error names the first one.
    pub fn check_shared(
        &self,
        incidents: &Incidents,
        without_faults: bool,
    ) -> Result<(), Violation> {
        let messages = self.messages.iter().zip(0..);
        let shared = messages.filter(|(message, _)| {
            message.topic == SHARED_TOPIC
                && message.acknowledged_at.is_some()
                && message.retain != Retain::Clear
                && !message.is_rolled_back
        });
        let sessions = || self.sessions.iter();
        for (message, number) in shared {
            let receivers = sessions().filter(|session| session.received.contains(&number));
            let is_final = |session: &&Session| !may_be_repeated(session, number, incidents);
            let is_duplicated = receivers.clone().filter(is_final).count() > 1;
            let receivers = receivers.count();
            let is_lost = receivers == 0
                && message.published_at > self.shared_dropped_at
                && sessions().any(|session| was_member_until_end(session, message))
                && !sessions().any(|session| may_have_lost(session, number, message, incidents));
            if is_lost || without_faults && is_duplicated && message.qos == Qos::ExactlyOnce {
                return Err(ViolationKind::SharedDelivery.because(format!(
                    "message {number} with {:?} reached {receivers} members of the shared subscription",
                    message.qos
                )));
            }
        }
        Ok(())
    }
}

/// Returns whether a session got a message with QoS 1 around the start of an outage of the client's node or the session's
/// node, in which the PUBACK can be lost. The removal of a node counts as an outage, although it is no fault.
fn may_be_repeated(session: &Session, number: u64, incidents: &Incidents) -> bool {
    let Some(&Receipt { at, nodes }) = session.shared_with_qos_1.get(&number) else {
        return false;
    };
    let mut outages = incidents.outages(at, at + GRACE_TIME);
    // A message that is on its way to a relayed client still arrives after the outage has begun.
    outages.any(|outage| {
        nodes.contains(&outage.node) && outage.start + GRACE_TIME >= at && outage.end > at
    })
}

/// Returns whether a session has been a member from before a message until the end of the run.
fn was_member_until_end(session: &Session, message: &Published) -> bool {
    let subscription = session.subscriptions.get(SHARED_FILTER);
    let since = subscription.and_then(|subscription| subscription.acknowledged_at);
    session.is_open && since.is_some_and(|since| since < message.published_at)
}

/// Returns whether an undelivered message may have been assigned to this session, in a case where the broker need not pass
/// it to another member.
fn may_have_lost(
    session: &Session,
    number: u64,
    message: &Published,
    incidents: &Incidents,
) -> bool {
    if !session.memberships.is_empty() && message.published_at <= session.dropped_at {
        return true;
    }
    let Some(end) = session.end else {
        // A message that was routed to this session may be lost if the session's store fell back to an outdated
        // replica. That also applies after the session has left the shared subscription, because the replica may lack
        // the UNSUBSCRIBE.
        return !session.memberships.is_empty() && session.rolled_back.contains(&number);
    };
    if end
        .removed_at
        .is_some_and(|removed_at| removed_at < message.published_at)
    {
        return false;
    }
    // The broker only acknowledges a resent QoS 2 message, and doesn't route it again [MQTT-4.3.3-10]. So the member may
    // have been chosen when the message was first sent.
    let chosen_at = if message.is_resent && message.qos == Qos::ExactlyOnce {
        message.first_sent_at
    } else {
        message.active_at
    };
    let from = incidents.start_of_disruption_lasting_until(chosen_at);
    if end.noticed_at < from || end.at > incidents.settled_after(message.active_at) {
        return false;
    }
    let memberships = session.memberships.iter();
    let current =
        memberships.filter(|membership| membership.left_at.is_none_or(|left_at| left_at >= from));
    let Some(granted_qos) = current.map(|membership| membership.qos).max() else {
        return false;
    };
    // A message that was sent with QoS 2 must not go to another member [MQTT-4.8.2-5].
    if granted_qos.min(message.qos) == Qos::ExactlyOnce {
        return true;
    }
    // A clean session loses its queued messages only if its node has the outage that ends the session. So ignore
    // outages that were over more than `GRACE_TIME` before the session ended.
    let from = from.max(end.at.saturating_sub(GRACE_TIME));
    let until = incidents.settled_after(end.noticed_at.max(message.active_at));
    incidents
        .outages(from, until)
        .any(|outage| outage.node == end.node)
}
