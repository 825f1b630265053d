//! Sending of messages and their retransmission after a reconnect, for both client and server.

pub(crate) mod idle;
mod inflight;
#[cfg(test)]
mod tests;
mod unknown_ids;

use std::collections::VecDeque;

use dunlin_codec::{AckKind, PacketId, Qos, ReasonCode, Version, encode_ack};

use crate::send_context::{PacketFit, SendContext, plain_publish, write_publish};
use crate::{Delivery, Failure, Message};
use inflight::{Inflight, InflightMessages};

/// Sending half of QoS 1 and 2: packet IDs, flow control and retransmission.
///
/// ```text
///  QoS 1   PUBLISH ─▶ AwaitPuback ──PUBACK──▶ done
///  QoS 2   PUBLISH ─▶ AwaitPubrec ──PUBREC──▶ PUBREL ─▶ AwaitPubcomp ──PUBCOMP──▶ done
///                          └─ PUBREC with an error ▶ done
/// ```
///
/// Inflight messages are kept in the order in which they were first sent. The first `sent` of them were sent on this
/// connection, the others wait for retransmission [MQTT-4.4.0-1]. At most `window` messages are sent and not fully
/// acknowledged [MQTT-3.3.4-9]. PUBREL isn't subject to flow control [MQTT-3.3.4-10].
#[derive(Clone, Debug, Default)]
pub struct Outbound {
    inflight: InflightMessages,
    /// Number of messages at the front of `inflight` that were sent on this connection. At most `window`.
    sent: u16,
    window: u16,
    /// Number of packet IDs, counted down from the highest, that the peer may still hold. See `unknown_ids.rs`.
    unknown_ids: u16,
    /// After a loss of session state, the sender tests with a PUBREL for packet ID 1 whether the peer answers such
    /// packets. This counts the connections on which that PUBREL was sent. 0 once the peer has answered.
    first_releases: u8,
    /// Memory use of the inflight messages in bytes.
    bytes: u32,
    /// Limit for `bytes`, above which no more messages are sent. If the content of an inflight message is freed early,
    /// its size must still count until it is acknowledged. The limit is lowered by that size in the meantime, and can
    /// become negative.
    maximum_bytes: i32,
}

/// Result of sending a message to the peer.
#[derive(Debug, PartialEq, Eq)]
pub enum SendOutcome {
    /// The PUBLISH was added to the output.
    Sent,
    /// The message has expired and is dropped [MQTT-3.3.2-5].
    Expired,
    /// The PUBLISH exceeds the peer's Maximum Packet Size and is dropped [MQTT-3.1.2-25].
    TooLarge,
}

impl Outbound {
    /// Restores the inflight messages of a session from the store. `unfinished` contains packet IDs in the order of
    /// assignment, with the messages that the peer has not confirmed. Duplicate IDs are ignored.
    pub fn restore(unfinished: impl IntoIterator<Item = (PacketId, Option<Delivery>)>) -> Self {
        let mut outbound = Outbound::default();
        for (id, delivery) in unfinished {
            if outbound.inflight.find(id).is_some() {
                continue;
            }
            outbound.bytes += delivery.as_ref().map_or(0, memory_bytes);
            outbound.inflight.reserve(id);
            outbound.inflight.push(delivery);
        }
        outbound
    }

    /// Continues the session on a new connection. All inflight messages must be retransmitted with [`Outbound::resume`]
    /// and [`Outbound::resend`]. At most `window` messages are in flight at once. No more are sent while the inflight
    /// messages exceed `maximum_bytes`, because unacknowledged messages stay in memory.
    pub fn start_connection(&mut self, window: u16, maximum_bytes: u32) {
        self.window = window;
        self.maximum_bytes = i32::try_from(maximum_bytes).unwrap_or(i32::MAX);
        self.sent = 0;
        self.first_releases = self
            .connections_with_unanswered_pubrel_probe()
            .map_or(0, |it| it.saturating_add(1));
    }

    /// Counts the inflight messages as already sent on this connection, without retransmitting them. Used when a new
    /// `Server` value continues an open connection on which its predecessor has sent these messages.
    pub(crate) fn mark_inflight_as_already_sent(&mut self) {
        let count = u16::try_from(self.inflight.messages.len()).unwrap_or(u16::MAX);
        self.sent = count.min(self.window);
    }

    /// Returns the packet IDs in use with their messages, as [`Outbound::restore`] takes them.
    pub fn unfinished(&self) -> impl Iterator<Item = (PacketId, Option<Delivery>)> {
        let entries = self.inflight.messages.iter();
        entries.map(|entry| (entry.packet_id(), entry.delivery.clone()))
    }

    /// Returns the number of QoS 1 and 2 messages that may be sent now. 0 while messages of an earlier connection wait
    /// for retransmission, or while too many bytes are in flight.
    pub fn send_quota(&self) -> usize {
        let all_sent = usize::from(self.sent) == self.inflight.messages.len();
        if all_sent && self.send_quota_bytes() > 0 {
            usize::from(self.window.saturating_sub(self.sent))
        } else {
            0
        }
    }

    /// Returns the total bytes of messages that may be sent now. The last message sent may exceed this amount.
    pub fn send_quota_bytes(&self) -> usize {
        usize::try_from(self.maximum_bytes.saturating_sub_unsigned(self.bytes)).unwrap_or(0)
    }

    /// Returns the maximum number of unacknowledged QoS 1 and 2 messages to the peer.
    pub fn window(&self) -> u16 {
        self.window
    }

    /// Returns the number of inflight QoS 1 messages.
    pub fn inflight_qos_1(&self) -> usize {
        self.deliveries()
            .filter(|it| it.qos == Qos::AtLeastOnce)
            .count()
    }

    /// Returns the number of inflight messages, including those of an earlier connection.
    pub fn inflight_len(&self) -> usize {
        self.inflight.messages.len()
    }

    /// Returns the inflight message with this packet ID, if the peer has not confirmed it.
    pub fn inflight_delivery(&self, packet_id: PacketId) -> Option<&Delivery> {
        self.inflight.messages[self.inflight.find(packet_id)?]
            .delivery
            .as_ref()
    }

    /// Returns whether an inflight message has this packet ID.
    pub(crate) fn uses(&self, packet_id: PacketId) -> bool {
        self.inflight.find(packet_id).is_some()
    }

    /// Returns whether the oldest inflight message has this packet ID.
    pub(crate) fn is_oldest(&self, packet_id: PacketId) -> bool {
        self.inflight.messages.front().map(Inflight::packet_id) == Some(packet_id)
    }

    /// Replaces the message that was sent last by `stub`, to free its memory. Returns the number of freed bytes, which
    /// still count against the send quota until [`Outbound::restore_send_quota_bytes`] is called.
    pub(crate) fn replace_last_message(&mut self, stub: Message) -> u32 {
        let last = self.inflight.messages.back_mut();
        let Some(delivery) = last.and_then(|last| last.delivery.as_mut()) else {
            return 0;
        };
        let before = memory_bytes(delivery);
        delivery.message = stub;
        let freed = before - memory_bytes(delivery);
        self.bytes -= freed;
        self.maximum_bytes = self.maximum_bytes.saturating_sub_unsigned(freed);
        freed
    }

    /// Gives the bytes that [`Outbound::replace_last_message`] has freed back to the send quota.
    pub(crate) fn restore_send_quota_bytes(&mut self, bytes: u32) {
        self.maximum_bytes = self.maximum_bytes.saturating_add_unsigned(bytes);
    }

    /// Returns the memory that the inflight messages need.
    pub fn inflight_bytes(&self) -> usize {
        self.bytes as usize
    }

    /// Returns the messages that the peer hasn't acknowledged, oldest first.
    pub fn deliveries(&self) -> impl Iterator<Item = &Delivery> {
        let entries = self.inflight.messages.iter();
        entries.filter_map(|entry| entry.delivery.as_ref())
    }

    /// Returns the messages that the peer hasn't acknowledged, oldest first, so that they can be changed.
    pub fn deliveries_mut(&mut self) -> impl Iterator<Item = &mut Delivery> {
        let entries = self.inflight.messages.iter_mut();
        entries.filter_map(|entry| entry.delivery.as_mut())
    }

    /// Removes inflight messages that exceed the peer's new Maximum Packet Size [MQTT-3.1.2-25].
    pub(crate) fn take_too_large(
        &mut self,
        context: &SendContext<'_>,
    ) -> Vec<(PacketId, Delivery)> {
        self.remove_deliveries(|delivery| PacketFit::of(delivery, context) == PacketFit::TooLarge)
    }

    /// Removes matching inflight messages, so that they aren't retransmitted. For QoS 2, the packet ID stays in use,
    /// and PUBREL is sent: the peer may have received the message.
    pub fn remove_deliveries(
        &mut self,
        mut is_removed: impl FnMut(&Delivery) -> bool,
    ) -> Vec<(PacketId, Delivery)> {
        let mut dropped = Vec::new();
        self.inflight.messages.retain_mut(|entry| {
            let packet_id = entry.packet_id();
            let Some(delivery) = entry.delivery.take_if(|delivery| is_removed(delivery)) else {
                return true;
            };
            let needs_completion = delivery.qos == Qos::ExactlyOnce;
            dropped.push((packet_id, delivery));
            needs_completion
        });
        self.bytes -= dropped
            .iter()
            .map(|(_, delivery)| memory_bytes(delivery))
            .sum::<u32>();
        dropped
    }

    /// Retransmits packets that an earlier connection has left unacknowledged: as many messages as the window permits,
    /// and all PUBREL packets. Call it once per connection.
    pub fn resume(&mut self, mut context: SendContext<'_>, out: &mut Vec<u8>) {
        self.mark_inflight_as_already_sent();
        for (at, entry) in self.inflight.messages.iter().enumerate() {
            if at < usize::from(self.sent) || entry.delivery.is_none() {
                retransmit(entry, &mut context, out);
            }
        }
    }

    /// Continues to retransmit messages of an earlier connection after the peer has acknowledged some of them.
    pub fn resend(&mut self, mut context: SendContext<'_>, out: &mut Vec<u8>) {
        while self.sent < self.window && usize::from(self.sent) < self.inflight.messages.len() {
            let entry = &self.inflight.messages[usize::from(self.sent)];
            if entry.delivery.is_some() {
                retransmit(entry, &mut context, out);
            }
            self.sent += 1;
        }
    }

    /// Sends a message. For QoS 1 and 2, [`Outbound::send_quota`] must be greater than 0.
    #[inline(always)]
    pub fn send(
        &mut self,
        delivery: Delivery,
        context: SendContext<'_>,
        out: &mut Vec<u8>,
    ) -> SendOutcome {
        let Some(mut publish) = plain_publish(&delivery, &context) else {
            return self.send_slow_path(delivery, context, out);
        };
        let is_acknowledged = delivery.qos != Qos::AtMostOnce;
        publish.packet_id = is_acknowledged.then(|| self.inflight.reserve_packet_id());
        let written = publish.encode(context.version, out);
        debug_assert!(written.is_ok(), "{written:?}");
        if is_acknowledged {
            self.add_sent(delivery);
        }
        SendOutcome::Sent
    }

    /// Sends a message that can't use the fast path of [`plain_publish`], for example because it has properties or an
    /// expiry.
    #[inline(never)]
    fn send_slow_path(
        &mut self,
        delivery: Delivery,
        mut context: SendContext<'_>,
        out: &mut Vec<u8>,
    ) -> SendOutcome {
        if delivery
            .message
            .expires()
            .is_some_and(|at| at <= context.wall)
        {
            return SendOutcome::Expired;
        }
        let size = PacketFit::of(&delivery, &context);
        if size == PacketFit::TooLarge {
            return SendOutcome::TooLarge;
        }
        if delivery.qos == Qos::AtMostOnce {
            write_publish(&delivery, None, false, size, &mut context, out);
            return SendOutcome::Sent;
        }
        let packet_id = self.inflight.reserve_packet_id();
        write_publish(&delivery, Some(packet_id), false, size, &mut context, out);
        self.add_sent(delivery);
        SendOutcome::Sent
    }

    /// Keeps a message that was sent with the last packet ID until it is acknowledged.
    #[inline(always)]
    fn add_sent(&mut self, delivery: Delivery) {
        self.sent += 1;
        self.bytes += memory_bytes(&delivery);
        self.inflight.push(Some(delivery));
    }

    /// Processes PUBACK. Returns the completed message, or `None` if the packet ID is unknown, which can happen after a
    /// reconnect.
    ///
    /// # Errors
    /// The packet ID belongs to a QoS 2 message.
    #[inline(always)]
    pub fn puback(&mut self, packet_id: PacketId) -> Result<Option<Delivery>, Failure> {
        let Some(at) = self.inflight.find(packet_id) else {
            return Ok(None);
        };
        match &self.inflight.messages[at].delivery {
            Some(delivery) if delivery.qos == Qos::AtLeastOnce => Ok(self.finish(at)),
            _ => Err(Failure::protocol(
                "PUBACK for a QoS 2 message [MQTT-4.3.2-3]",
            )),
        }
    }

    /// Processes a PUBACK if it is for the oldest message, the store doesn't have this message, and no message waits
    /// for retransmission. Returns `false`, and has no effect, if [`Outbound::puback`] is needed.
    #[inline(always)]
    pub(crate) fn try_puback_oldest(
        &mut self,
        packet_id: PacketId,
        on_accepted: impl FnOnce(&Delivery),
    ) -> bool {
        let is_simple = |oldest: &Inflight| {
            oldest.packet_id() == packet_id
                && matches!(&oldest.delivery, Some(it) if it.qos == Qos::AtLeastOnce && !it.stored)
        };
        let messages = &self.inflight.messages;
        let is_possible =
            usize::from(self.sent) == messages.len() && messages.front().is_some_and(is_simple);
        if is_possible && let Some(delivery) = self.finish(0) {
            on_accepted(&delivery);
        }
        is_possible
    }

    /// Processes a successful PUBREC if it is for a QoS 2 message that the store doesn't have, and no message waits for
    /// retransmission. Returns `false`, and has no effect, if [`Outbound::pubrec`] is needed.
    #[inline(always)]
    pub(crate) fn try_pubrec(
        &mut self,
        packet_id: PacketId,
        version: Version,
        out: &mut Vec<u8>,
        on_accepted: impl FnOnce(&Delivery),
    ) -> bool {
        if usize::from(self.sent) != self.inflight.messages.len() {
            return false;
        }
        let Some(at) = self.inflight.find(packet_id) else {
            return false;
        };
        let unconfirmed = &mut self.inflight.messages[at].delivery;
        let Some(delivery) =
            unconfirmed.take_if(|delivery| delivery.qos == Qos::ExactlyOnce && !delivery.stored)
        else {
            return false;
        };
        self.bytes -= memory_bytes(&delivery);
        on_accepted(&delivery);
        encode_ack(
            AckKind::Pubrel,
            packet_id,
            ReasonCode::Success,
            version,
            out,
        );
        true
    }

    /// Processes a PUBCOMP if it is for the oldest message, follows its PUBREC, and no message waits for retransmission.
    /// Returns `false`, and has no effect, if [`Outbound::pubcomp`] is needed.
    #[inline(always)]
    pub(crate) fn try_pubcomp_oldest(&mut self, packet_id: PacketId) -> bool {
        let is_simple =
            |oldest: &Inflight| oldest.packet_id() == packet_id && oldest.delivery.is_none();
        let messages = &self.inflight.messages;
        let is_possible =
            usize::from(self.sent) == messages.len() && messages.front().is_some_and(is_simple);
        if is_possible {
            self.finish(0);
        }
        is_possible
    }

    /// Processes PUBREC: sends PUBREL, or ends the flow if the peer refused the message. Returns the message that the
    /// peer has accepted or refused.
    ///
    /// # Errors
    /// The packet ID belongs to a QoS 1 message.
    pub fn pubrec(
        &mut self,
        packet_id: PacketId,
        reason: ReasonCode,
        version: Version,
        out: &mut Vec<u8>,
    ) -> Result<Option<Delivery>, Failure> {
        let Some(at) = self.inflight.find(packet_id) else {
            // PUBREC with an error ends the flow, even for unknown IDs. PUBREL is only sent for reason codes below 0x80
            // [MQTT-4.3.3-4].
            if !reason.is_error() {
                let unknown = ReasonCode::PacketIdentifierNotFound;
                encode_ack(AckKind::Pubrel, packet_id, unknown, version, out);
            }
            return Ok(None);
        };
        let entry = &mut self.inflight.messages[at];
        if matches!(&entry.delivery, Some(delivery) if delivery.qos != Qos::ExactlyOnce) {
            return Err(Failure::protocol(
                "PUBREC for a QoS 1 message [MQTT-4.3.3-4]",
            ));
        }
        if reason.is_error() {
            return Ok(self.finish(at));
        }
        encode_ack(
            AckKind::Pubrel,
            packet_id,
            ReasonCode::Success,
            version,
            out,
        );
        let taken = entry.delivery.take();
        self.bytes -= taken.as_ref().map_or(0, memory_bytes);
        Ok(taken)
    }

    /// Processes a successful PUBREC, but sends no PUBREL. Returns whether a QoS 2 message was waiting for it.
    pub(crate) fn pubrec_without_release(&mut self, packet_id: PacketId) -> bool {
        let Some(at) = self.inflight.find(packet_id) else {
            return false;
        };
        let unconfirmed = &mut self.inflight.messages[at].delivery;
        let taken = unconfirmed.take_if(|delivery| delivery.qos == Qos::ExactlyOnce);
        self.bytes -= taken.as_ref().map_or(0, memory_bytes);
        taken.is_some()
    }

    /// Processes PUBCOMP, which frees the packet ID. Returns whether the ID was in use.
    ///
    /// # Errors
    /// The peer hasn't sent PUBREC for this message.
    pub fn pubcomp(&mut self, packet_id: PacketId) -> Result<bool, Failure> {
        let Some(at) = self.inflight.find(packet_id) else {
            return Ok(false);
        };
        if self.inflight.messages[at].delivery.is_some() {
            return Err(Failure::protocol("PUBCOMP before PUBREC [MQTT-4.3.3-4]"));
        }
        self.finish(at);
        Ok(true)
    }

    /// Called when the session ends. Removes unacknowledged QoS 1 messages of shared subscriptions, so that other
    /// members get them. QoS 2 messages must not go to another member [MQTT-4.8.2-5].
    pub fn take_shared_subscription_deliveries(&mut self) -> Vec<Delivery> {
        let is_reassignable = |entry: &Inflight| {
            matches!(&entry.delivery, Some(delivery)
                if delivery.group.is_some() && delivery.qos == Qos::AtLeastOnce)
        };
        let (moved, kept) = std::mem::take(&mut self.inflight.messages)
            .into_iter()
            .partition::<VecDeque<_>, _>(is_reassignable);
        self.inflight.messages = kept;
        let kept = self.inflight.messages.iter();
        self.bytes = kept
            .filter_map(|entry| entry.delivery.as_ref().map(memory_bytes))
            .sum();
        self.sent = self
            .sent
            .min(u16::try_from(self.inflight.messages.len()).unwrap_or(u16::MAX));
        moved
            .into_iter()
            .filter_map(|entry| entry.delivery)
            .collect()
    }

    /// Frees the memory that was reserved for further inflight messages. Call it when the peer goes offline.
    pub fn shrink_to_fit(&mut self) {
        self.inflight.messages.shrink_to_fit();
    }

    /// Changes the maximum number of unacknowledged messages. Messages that were already sent stay in flight.
    pub(crate) fn set_window(&mut self, window: u16) {
        self.window = window;
    }

    /// Returns the packet ID of the oldest unacknowledged message of an earlier connection, for retransmitting messages
    /// one at a time. Returns `None` while a message that was sent on this connection is unacknowledged, or if the
    /// oldest message has got its PUBREC and needs no retransmission.
    pub(crate) fn next_retransmission(&self) -> Option<PacketId> {
        let oldest = self.inflight.messages.front()?;
        (self.sent == 0 && oldest.delivery.is_some()).then(|| oldest.packet_id())
    }

    /// Replaces a message that waits for its retransmission. It keeps its packet ID and its position.
    pub(crate) fn replace_message_before_retransmission(
        &mut self,
        packet_id: PacketId,
        message: Message,
    ) {
        debug_assert!(
            message.qos() != Qos::AtMostOnce,
            "a message with a packet ID must have QoS 1 or 2"
        );
        let waiting = self.find_waiting(packet_id);
        if let Some(delivery) = waiting.and_then(|at| self.inflight.messages[at].delivery.as_mut())
        {
            self.bytes -= memory_bytes(delivery);
            (delivery.qos, delivery.retain) = (message.qos(), message.retain());
            delivery.message = message;
            self.bytes += memory_bytes(delivery);
        }
    }

    /// Removes a message that waits for its retransmission, and frees its packet ID.
    pub(crate) fn remove_waiting(&mut self, packet_id: PacketId) {
        if let Some(at) = self.find_waiting(packet_id) {
            self.finish(at);
        }
    }

    fn find_waiting(&self, packet_id: PacketId) -> Option<usize> {
        let at = self.inflight.find(packet_id)?;
        (at >= usize::from(self.sent)).then_some(at)
    }

    /// Returns the messages that the peer has not confirmed, in the order in which they were sent.
    pub(crate) fn into_deliveries(self) -> impl Iterator<Item = Delivery> {
        self.inflight
            .messages
            .into_iter()
            .filter_map(|entry| entry.delivery)
    }

    /// Returns the packet ID of the next message.
    pub(crate) fn next_packet_id(&self) -> PacketId {
        self.inflight.next_packet_id()
    }

    /// Returns the packet ID that was assigned last.
    pub(crate) fn last_packet_id(&self) -> PacketId {
        self.inflight.last_packet_id()
    }

    /// Makes a packet ID the next one, unless it is in use.
    pub(crate) fn prefer_packet_id(&mut self, packet_id: PacketId) {
        if self.inflight.find(packet_id).is_none() {
            self.inflight.skip_to(packet_id);
        }
    }

    /// Assigns the next packet ID.
    pub(crate) fn reserve_packet_id(&mut self) -> PacketId {
        self.inflight.reserve_packet_id()
    }

    #[inline(always)]
    fn finish(&mut self, at: usize) -> Option<Delivery> {
        let delivery = self.inflight.remove(at);
        self.bytes -= delivery.as_ref().map_or(0, memory_bytes);
        if at < usize::from(self.sent) {
            self.sent -= 1;
        }
        debug_assert!(
            usize::from(self.sent) <= self.inflight.messages.len(),
            "messages that were sent must be in flight"
        );
        delivery
    }
}

/// Sends the PUBLISH or PUBREL of an inflight message again, even if the message has expired, because the peer may
/// already have received it.
fn retransmit(message: &Inflight, context: &mut SendContext<'_>, out: &mut Vec<u8>) {
    let packet_id = message.packet_id();
    if let Some(delivery) = &message.delivery {
        let size = PacketFit::of(delivery, context);
        write_publish(delivery, Some(packet_id), true, size, context, out);
    } else {
        let (kind, reason) = (AckKind::Pubrel, ReasonCode::Success);
        encode_ack(kind, packet_id, reason, context.version, out);
    }
}

#[inline(always)]
fn memory_bytes(delivery: &Delivery) -> u32 {
    // The size always fits into 32 bits, because an MQTT packet has at most 2^28 bytes.
    u32::try_from(delivery.memory_bytes()).unwrap_or(u32::MAX)
}
