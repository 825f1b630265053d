//! Server side of an established connection.

pub(crate) mod burst;
mod continuation;
pub(crate) mod receive;
mod refuse;
mod unknown_ids;

use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{
    Disconnect, Packet, PacketId, PacketType, Properties, PropertiesBuf, Property, ReasonCode,
    ReasonCodesBuf, Suback, Version, encoded_len,
};
use dunlin_time::{Monotonic, Now, WallTime};

use crate::alias::{IncomingAliases, OutgoingAliases};
use crate::encode::{write_auth_within, write_packet, write_with_reason_string};
use crate::send_context::SendContext;
use crate::{
    Acknowledgement, DeferredAck, Delivery, Failure, Inbound, Message, Outbound, SendOutcome,
    ServerOptions,
};

/// Side that must send the next AUTH of a re-authentication (section 4.12.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuthStep {
    /// No re-authentication is in progress.
    Idle,
    Server,
    Client,
}

/// Server side of a connection, from CONNACK until it closes.
///
/// Pass every packet to [`Server::receive`]. After an error, send the reason with [`Server::disconnect`] and close the
/// connection.
#[derive(Debug)]
pub struct Server {
    pub(crate) version: Version,
    pub(crate) options: Arc<ServerOptions>,
    pub(crate) outbound: Outbound,
    pub(crate) inbound: Inbound,
    pub(crate) incoming_aliases: Option<Box<IncomingAliases>>,
    pub(crate) outgoing_aliases: Option<Box<OutgoingAliases>>,
    pub(crate) maximum_packet_size: u32,
    pub(crate) keep_alive: u16,
    pub(crate) last_packet_at: Monotonic,
    pub(crate) session_expiry: u32,
    /// Whether the client declares that it is a bridge.
    pub(crate) is_bridge: bool,
    /// Whether each PUBLISH to this client starts with [`PROVENANCE_PROPERTY`](crate::PROVENANCE_PROPERTY) User
    /// Properties, which contain the message's original QoS, time, ID and publisher.
    pub(crate) sends_message_origin_to_client: bool,
    /// Whether acknowledgements may have a Reason String [MQTT-3.1.2-29].
    pub(crate) wants_problem_information: bool,
    /// Whether CONNECT requested a session that outlives its connection.
    pub(crate) requested_persistence: bool,
    /// Boxed twice to keep the session small, because few clients use enhanced authentication.
    pub(crate) authentication_method: Option<Box<Box<str>>>,
    pub(crate) auth_step: AuthStep,
}

/// Part of a session that outlives its connection.
#[derive(Clone, Debug, Default)]
pub struct SessionState {
    /// Messages that were sent to the peer and aren't fully acknowledged yet.
    pub outbound: Outbound,
    /// Packet IDs of received QoS 2 messages for which PUBREL is still missing.
    pub received: BTreeSet<PacketId>,
    /// Whether `received` comes from a store, so that a crash may have interrupted the handling of these messages.
    pub is_recovered: bool,
}

impl Server {
    /// Returns whether the client declares that it is a bridge. Its subscriptions behave as with Retain As Published
    /// and, unless they are shared, No Local, because MQTT 3 doesn't have these options.
    pub fn is_bridge(&self) -> bool {
        self.is_bridge
    }

    /// Returns whether the client has asked for, and is allowed to get, the provenance of each message: User Properties
    /// with its original QoS, time, ID and publisher.
    pub fn sends_message_origin_to_client(&self) -> bool {
        self.sends_message_origin_to_client
    }

    /// Returns the client's MQTT version.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Returns the topic that a topic alias stands for. Client and server set their own aliases: `of_client` selects
    /// which.
    pub fn topic_of_alias(&self, alias: NonZeroU16, of_client: bool) -> Option<&str> {
        if of_client {
            self.incoming_aliases.as_ref()?.topic(alias)
        } else {
            self.outgoing_aliases.as_ref()?.topic(alias)
        }
    }

    /// Returns the options of the connection's listener.
    pub fn options(&self) -> &ServerOptions {
        &self.options
    }

    /// Acknowledges a received PUBLISH as soon as all earlier PUBLISH packets with the same QoS are acknowledged.
    #[inline]
    pub fn acknowledge(&mut self, ack: Acknowledgement, reason: ReasonCode, out: &mut Vec<u8>) {
        self.inbound.acknowledge(ack, reason, self.version, out);
    }

    /// Postpones the acknowledgement of a PUBLISH until [`Server::acknowledge_deferred`].
    pub fn defer(&mut self, acknowledgement: Acknowledgement) -> DeferredAck {
        self.inbound.defer(acknowledgement)
    }

    /// Sends an acknowledgement that [`Server::defer`] has postponed, as soon as all earlier PUBLISH packets with the
    /// same QoS are acknowledged.
    pub fn acknowledge_deferred(
        &mut self,
        handle: DeferredAck,
        reason: ReasonCode,
        out: &mut Vec<u8>,
    ) {
        self.inbound
            .acknowledge_deferred(handle, reason, self.version, out);
    }

    /// Sends SUBACK with one reason code per topic filter, in the same order [MQTT-3.8.4-6].
    pub fn send_suback(&self, packet_id: PacketId, reasons: &ReasonCodesBuf, out: &mut Vec<u8>) {
        self.send_suback_or_unsuback(Packet::Suback, packet_id, reasons, out);
    }

    /// Sends UNSUBACK.
    pub fn send_unsuback(&self, packet_id: PacketId, reasons: &ReasonCodesBuf, out: &mut Vec<u8>) {
        self.send_suback_or_unsuback(Packet::Unsuback, packet_id, reasons, out);
    }

    /// Returns the number of QoS 1 and 2 messages that may be delivered now. 0 while messages of an earlier connection
    /// wait for retransmission, or while too many bytes are unacknowledged.
    pub fn send_quota(&self) -> usize {
        self.outbound.send_quota()
    }

    /// Returns the total bytes of messages that may be delivered now. The last message delivered may exceed this
    /// amount.
    pub fn send_quota_bytes(&self) -> usize {
        self.outbound.send_quota_bytes()
    }

    /// Sends a message. For QoS 1 and 2, [`Server::send_quota`] must be greater than 0.
    #[inline(always)]
    pub fn deliver(
        &mut self,
        wall: WallTime,
        delivery: Delivery,
        out: &mut Vec<u8>,
    ) -> SendOutcome {
        let (outbound, context) = self.outbound_and_send_context(wall);
        outbound.send(delivery, context, out)
    }

    /// Like [`Server::deliver`], but leaves out the payload. If the message is sent, the caller must write its payload
    /// after the encoded bytes.
    pub fn deliver_head(
        &mut self,
        wall: WallTime,
        delivery: Delivery,
        out: &mut Vec<u8>,
    ) -> SendOutcome {
        let (outbound, mut context) = self.outbound_and_send_context(wall);
        context.omits_payload = true;
        outbound.send(delivery, context, out)
    }

    /// Sends a message without a topic alias. Needed if the message may reach the client before packets that were
    /// written earlier, because one of them may define the alias.
    pub fn deliver_without_alias(
        &mut self,
        wall: WallTime,
        delivery: Delivery,
        out: &mut Vec<u8>,
    ) -> SendOutcome {
        let (outbound, mut context) = self.outbound_and_send_context(wall);
        context.aliases = None;
        outbound.send(delivery, context, out)
    }

    /// Chooses the packet ID of the next message, which has QoS 1. Has no effect if the ID is in use.
    pub fn prefer_packet_id(&mut self, packet_id: PacketId) {
        self.outbound.prefer_packet_id(packet_id);
    }

    /// Returns the packet ID of the last QoS 1 or 2 message that was sent.
    pub fn last_packet_id(&self) -> PacketId {
        self.outbound.last_packet_id()
    }

    /// Returns the inflight message with this packet ID, if the client has not confirmed it.
    pub fn inflight_delivery(&self, packet_id: PacketId) -> Option<&Delivery> {
        self.outbound.inflight_delivery(packet_id)
    }

    /// Returns the inflight messages that the client has not confirmed, oldest first.
    pub fn inflight_deliveries(&self) -> impl Iterator<Item = &Delivery> {
        self.outbound.deliveries()
    }

    /// Removes matching unacknowledged messages, so that they aren't sent to the client again. On a new connection,
    /// call it before [`Server::resume`].
    pub fn remove_deliveries(
        &mut self,
        is_removed: impl FnMut(&Delivery) -> bool,
    ) -> Vec<(PacketId, Delivery)> {
        self.outbound.remove_deliveries(is_removed)
    }

    /// Removes an unacknowledged QoS 1 message when the connection ends, so that the session doesn't retransmit it.
    /// Used for messages of a declared queue, which delivers them again itself.
    pub fn abandon(&mut self, packet_id: PacketId) {
        let removed = self.outbound.puback(packet_id);
        debug_assert!(removed.is_ok(), "only messages with QoS 1 are abandoned");
    }

    /// Frees the message that was just sent with QoS 1, and keeps `stub` in its place. The message must be
    /// [abandoned](Self::abandon) unless the client acknowledges it. Returns the number of freed bytes, which still
    /// count against the send quota until they are [released](Self::restore_send_quota_bytes).
    pub fn free_last_sent_message_and_count_bytes(&mut self, stub: Message) -> u32 {
        self.outbound.replace_last_message(stub)
    }

    /// Gives the bytes that [`Server::free_last_sent_message_and_count_bytes`] has returned back to the send quota.
    pub fn restore_send_quota_bytes(&mut self, bytes: u32) {
        self.outbound.restore_send_quota_bytes(bytes);
    }

    /// Returns the memory that the unacknowledged messages need.
    pub fn inflight_bytes(&self) -> usize {
        self.outbound.inflight_bytes()
    }

    /// Retransmits unacknowledged messages of an earlier connection. Call it once after CONNACK. Returns dropped
    /// messages, which exceed the client's Maximum Packet Size [MQTT-3.1.2-25].
    pub fn resume(&mut self, wall: WallTime, out: &mut Vec<u8>) -> Vec<(PacketId, Delivery)> {
        let (outbound, context) = self.outbound_and_send_context(wall);
        let dropped = outbound.take_too_large(&context);
        outbound.resume(context, out);
        dropped
    }

    /// Sends an AUTH packet that asks the client for the next step of a re-authentication.
    ///
    /// # Errors
    /// The AUTH packet exceeds the client's Maximum Packet Size [MQTT-3.1.2-24].
    pub fn challenge(&mut self, data: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
        self.auth_step = AuthStep::Client;
        self.send_auth(ReasonCode::ContinueAuthentication, data, out)
    }

    /// Confirms a successful re-authentication.
    ///
    /// # Errors
    /// The AUTH packet exceeds the client's Maximum Packet Size [MQTT-3.1.2-24].
    pub fn accept_reauthentication(
        &mut self,
        data: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        self.auth_step = AuthStep::Idle;
        self.send_auth(ReasonCode::Success, data, out)
    }

    fn send_auth(&self, reason: ReasonCode, data: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
        write_auth_within(self.maximum_packet_size, self.method(), reason, data, out)
    }

    /// Returns the method of enhanced authentication, if the client uses it.
    pub fn authentication_method(&self) -> Option<&str> {
        self.method()
    }

    /// Returns when [`Server::check_keep_alive`] must be called next, or `None` without Keep Alive.
    pub fn deadline(&self) -> Option<Monotonic> {
        (self.keep_alive > 0).then(|| self.last_packet_at + self.keep_alive_timeout())
    }

    /// Restarts the Keep Alive interval. Call it if the server has not read the client's data for some time.
    pub fn reset_keep_alive(&mut self, now: Now) {
        self.last_packet_at = now.monotonic;
    }

    /// Checks that the client has sent a packet recently.
    ///
    /// # Errors
    /// The client was silent for one and a half Keep Alive intervals [MQTT-3.1.2-22].
    pub fn check_keep_alive(&self, now: Now) -> Result<(), Failure> {
        match self.deadline() {
            Some(deadline) if deadline <= now.monotonic => Err(Failure::new(
                ReasonCode::KeepAliveTimeout,
                "no packet was received for one and a half keep alive intervals",
            )),
            _ => Ok(()),
        }
    }

    /// Sends DISCONNECT with the reason code, if servers can send it in the client's MQTT version [MQTT-4.13.1-1].
    /// Reason codes that aren't allowed in a server's DISCONNECT become 0x80. Omits the reason string if the packet
    /// would exceed the client's Maximum Packet Size [MQTT-3.14.2-3].
    pub fn disconnect(&self, reason: ReasonCode, message: &str, out: &mut Vec<u8>) {
        if !self.version.has_server_disconnect() {
            return;
        }
        let reason = if reason.is_error() && reason.is_valid_in(PacketType::Disconnect) {
            reason
        } else {
            ReasonCode::UnspecifiedError
        };
        write_with_reason_string(
            message,
            self.maximum_packet_size,
            self.version,
            out,
            |properties| Packet::Disconnect(Disconnect { reason, properties }),
        );
    }

    /// Redirects the client to another server with Server Reference (MQTT 5, section 4.11).
    pub fn redirect(&self, server_reference: &str, out: &mut Vec<u8>) {
        let mut properties = PropertiesBuf::new();
        // A server reference that is too long for an MQTT string is omitted.
        let named = properties.push(Property::ServerReference(server_reference));
        let disconnect = Packet::Disconnect(Disconnect {
            reason: ReasonCode::UseAnotherServer,
            properties: properties.as_properties(),
        });
        let length = encoded_len(&disconnect, self.version);
        if self.version.has_server_disconnect()
            && named.is_ok()
            && length <= self.maximum_packet_size as usize
        {
            write_packet(&disconnect, self.version, out)
        } else {
            self.disconnect(ReasonCode::UseAnotherServer, "", out)
        }
    }

    /// Returns the seconds that the session outlives the connection; `u32::MAX` means no expiry.
    pub fn session_expiry(&self) -> u32 {
        self.session_expiry
    }

    /// Returns the effective Keep Alive in seconds; 0 means none.
    pub fn keep_alive(&self) -> u16 {
        self.keep_alive
    }

    /// Returns the maximum number of unacknowledged QoS 1 and 2 messages to the client.
    pub fn window(&self) -> u16 {
        self.outbound.window()
    }

    /// Returns the number of messages to the client that it hasn't fully acknowledged yet.
    pub fn unacknowledged(&self) -> usize {
        self.outbound.inflight_len()
    }

    /// Returns the number of QoS 1 messages to the client that it hasn't acknowledged yet.
    pub fn unacknowledged_qos_1(&self) -> usize {
        self.outbound.inflight_qos_1()
    }

    /// Returns the number of PUBLISH packets from the client whose acknowledgement is postponed.
    pub fn deferred_len(&self) -> usize {
        self.inbound.deferred_len()
    }

    /// Returns the session state that outlives the connection. A PUBLISH whose acknowledgement is still postponed
    /// counts as not received, and the client will send it again. So first acknowledge messages that are already
    /// stored.
    pub fn into_state(self) -> SessionState {
        SessionState {
            outbound: self.outbound,
            is_recovered: self.inbound.has_unreleased_restored_ids(),
            received: self.inbound.into_received(),
        }
    }

    fn method(&self) -> Option<&str> {
        self.authentication_method.as_ref().map(|method| &***method)
    }

    fn resend(&mut self, wall: WallTime, out: &mut Vec<u8>) {
        let (outbound, context) = self.outbound_and_send_context(wall);
        outbound.resend(context, out);
    }

    fn outbound_and_send_context(&mut self, wall: WallTime) -> (&mut Outbound, SendContext<'_>) {
        let context = SendContext {
            version: self.version,
            maximum_packet_size: self.maximum_packet_size,
            aliases: self.outgoing_aliases.as_deref_mut(),
            wall,
            mount_point_bytes: self.options.mount_point.len(),
            is_bridge: self.is_bridge,
            sends_message_origin_to_client: self.sends_message_origin_to_client,
            omits_payload: false,
        };
        (&mut self.outbound, context)
    }

    fn send_suback_or_unsuback<'p>(
        &self,
        packet: impl FnOnce(Suback<'p>) -> Packet<'p>,
        packet_id: PacketId,
        reasons: &'p ReasonCodesBuf,
        out: &mut Vec<u8>,
    ) {
        let suback = Suback {
            packet_id,
            properties: Properties::EMPTY,
            reasons: reasons.as_reason_codes(),
        };
        write_packet(&packet(suback), self.version, out);
    }

    fn keep_alive_timeout(&self) -> Duration {
        Duration::from_millis(u64::from(self.keep_alive) * 1500)
    }
}
