//! Publishes the queued messages of a pipe, and retransmits those of earlier connections.

use dunlin_codec::Qos;
use dunlin_session::client::SendError;
use dunlin_time::Now;

use super::{Pipe, TOO_LARGE};
use crate::client::connection::Connection;
use crate::mqtt::features::Features;
use crate::mqtt::isolation::Admission;
use crate::mqtt::outbound::{OutboundMessage, packet_bytes};
use crate::mqtt::relay::IdWait;
use crate::mqtt::send_rules::SendRules;

/// DUP flag in the first byte of a PUBLISH packet.
const DUP_FLAG: u8 = 0x08;

impl Pipe {
    /// Publishes queued messages until the destination broker accepts no more.
    pub fn publish_pending(&mut self, now: Now, to: &mut Connection, mut rules: SendRules<'_>) {
        let earlier_wait = self.relay.id_wait.take();
        if self.retry_at <= now.monotonic {
            let deferred = std::mem::take(&mut self.deferred);
            self.prepend(deferred);
        }
        if to.client.is_paused() && !self.retransmit(now, to, &mut rules) {
            return;
        }
        self.relay.release_stale_ids(to);
        while let Some(outbound) = self.pending.front() {
            let above_0 = outbound.qos(to) != Qos::AtMostOnce;
            let topic = outbound.message.topic_bytes();
            if above_0
                && self
                    .deferred
                    .iter()
                    .any(|it| it.message.topic_bytes() == topic)
            {
                let outbound = self.take_next();
                self.deferred.extend(outbound);
                continue;
            }
            if (above_0 && to.send_quota() == 0) || !to.wire.has_room() {
                return;
            }
            let relayed_id = self.relay.packet_id(outbound.origin, outbound.qos(to));
            if let Some(id) = relayed_id
                && !self.relay.is_free(id, &to.client)
            {
                // A forwarded message without an answer is reported as blocking instead.
                let holder = self.in_flight.get(&id);
                if to.client.uses_packet_id(id)
                    && !holder.is_some_and(OutboundMessage::needs_outcome_recorded)
                {
                    let earlier_wait = earlier_wait.filter(|wait| wait.id == id);
                    let since = earlier_wait.map_or(now.monotonic, |wait| wait.since);
                    self.relay.id_wait = Some(IdWait { id, since });
                }
                return;
            }
            let admission = rules.decide_whether_to_send(now, outbound, to);
            if matches!(admission, Admission::Wait) {
                return;
            }
            let Some(outbound) = self.take_next() else {
                return;
            };
            match admission {
                Admission::Send(omitted) => {
                    self.send(now, outbound, omitted, false, to, &mut rules)
                }
                Admission::SendAndKeep(omitted) => {
                    self.send(now, outbound, omitted, true, to, &mut rules)
                }
                Admission::Skip(reason) => self.skip_message(now, &outbound, &reason),
                Admission::Delivered | Admission::Wait => self.deliver_message(&outbound),
            }
        }
    }

    /// Sends a message without the features in `omitted`. If `keep` is set, a QoS 0 message returns to the queue.
    fn send(
        &mut self,
        now: Now,
        mut outbound: OutboundMessage,
        omitted: Features,
        keep: bool,
        to: &mut Connection,
        rules: &mut SendRules<'_>,
    ) {
        let message = outbound.adapted(to, omitted, &mut self.scratch);
        let relayed_id = self.relay.packet_id(outbound.origin, message.qos());
        if relayed_id.is_none() {
            self.relay.skip_uncertain_ids(&mut to.client);
        }
        let start = to.wire.output.len();
        let fits = |most: u32| packet_bytes(&message, to) <= most as usize;
        let sent = if rules.largest.is_none_or(fits) {
            to.client
                .publish_with_packet_id(now, message, relayed_id, &mut to.wire.output)
        } else {
            Err(SendError::TooLarge)
        };
        if let (Err(_), Some(isolation)) = (sent, &mut rules.isolation) {
            isolation.on_not_sent();
        }
        match sent {
            Ok(Some(id)) => {
                if relayed_id.is_some() && self.relay.on_sent(id) {
                    // Some brokers only recognize a retransmission by this flag [MQTT-3.3.1-1].
                    to.wire.output[start] |= DUP_FLAG;
                    to.retransmitted_ids.insert(id);
                }
                outbound.sent_at = now.monotonic;
                self.in_flight.insert(id, outbound);
            }
            Ok(None) if keep => self.prepend(vec![outbound]),
            Ok(None) => self.deliver_message(&outbound),
            Err(SendError::Expired) => self.intake.drop_message(outbound.origin),
            Err(SendError::TooLarge) => self.skip_message(now, &outbound, TOO_LARGE),
            Err(error) => {
                debug_assert!(error != SendError::Full, "the send quota was checked");
                let reason = format!("the message cannot be sent: {error:?}");
                self.skip_message(now, &outbound, &reason);
            }
        }
    }

    /// Retransmits the unacknowledged messages of earlier connections with their packet IDs. If one of them is
    /// suspected of making the broker disconnect, sends them one at a time to find out which. Returns whether new
    /// messages may be sent, which the connection holds back until then.
    fn retransmit(&mut self, now: Now, to: &mut Connection, rules: &mut SendRules<'_>) -> bool {
        while let Some(isolation) = &rules.isolation
            && self
                .in_flight
                .values()
                .any(|it| isolation.must_be_sent_alone(it.sequence))
        {
            let next = to.client.next_retransmission();
            let Some((id, outbound)) = next.and_then(|id| self.in_flight.get_key_value(&id)) else {
                return false;
            };
            let id = *id;
            if outbound.qos(to) == Qos::AtMostOnce {
                break;
            }
            match rules.decide_whether_to_send(now, outbound, to) {
                Admission::Send(omitted) => {
                    let message = outbound.adapted(to, omitted, &mut self.scratch);
                    to.client.replace_message_before_retransmission(id, message);
                    to.client.retransmit_next(now, &mut to.wire.output);
                    return false;
                }
                Admission::Skip(reason) => {
                    to.client.remove_waiting(id);
                    if let Some(outbound) = self.in_flight.remove(&id) {
                        self.skip_message(now, &outbound, &reason);
                    }
                }
                _ => return false,
            }
        }
        for (id, outbound) in &self.in_flight {
            if outbound.qos(to) == Qos::AtMostOnce || !to.client.is_unanswered(*id) {
                continue;
            }
            let message = outbound.adapted(to, rules.fallbacks, &mut self.scratch);
            to.client
                .replace_message_before_retransmission(*id, message);
            if let Some(isolation) = &mut rules.isolation {
                isolation.on_sent(now.monotonic, outbound, rules.fallbacks, to);
            }
        }
        to.client.unpause(now, &mut to.wire.output);
        true
    }
}
