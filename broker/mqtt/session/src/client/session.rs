//! Client with an established session.

use std::time::Duration;

use dunlin_codec::{
    Auth, Disconnect, Packet, PacketId, PropertiesBuf, Property, Qos, ReasonCode, Sender, Version,
};
use dunlin_time::{Monotonic, Now, WallTime};

use crate::alias::{IncomingAliases, OutgoingAliases};
use crate::client::event::{Event, SendError};
use crate::client::requests::Requests;
use crate::encode::{push_property, write_auth, write_packet};
use crate::incoming::{NewOrDuplicatePublish, PublishRules};
use crate::send_context::SendContext;
use crate::{
    Acknowledgement, DeferredAck, Delivery, Failure, Identifiers, Inbound, IncomingPublish,
    Message, Outbound, SendOutcome, SessionState,
};

/// Client side of a connection, from CONNACK until it closes.
///
/// After an error from [`Client::receive`] or [`Client::handle_keep_alive_timer`], call [`Client::disconnect`] and close the
/// connection.
#[derive(Debug)]
pub struct Client {
    pub(super) version: Version,
    pub(super) outbound: Outbound,
    /// `Some` while sending is paused. Holds the maximum number of unacknowledged messages, which is restored when
    /// sending resumes.
    pub(super) paused_window: Option<u16>,
    pub(super) inbound: Inbound,
    pub(super) incoming_aliases: Option<Box<IncomingAliases>>,
    pub(super) outgoing_aliases: Option<Box<OutgoingAliases>>,
    /// Limits for PUBLISH packets from the server, as the client has announced them in CONNECT.
    pub(super) rules: PublishRules,
    /// Maximum Packet Size announced by the server.
    pub(super) maximum_packet_size: u32,
    pub(super) maximum_qos: Qos,
    pub(super) retain_available: bool,
    pub(super) session_expiry: u32,
    pub(super) requested_persistence: bool,
    pub(super) keep_alive: Duration,
    pub(super) last_sent: Monotonic,
    /// Time of the last PINGREQ, if the server has sent nothing since.
    pub(super) pinged: Option<Monotonic>,
    pub(super) requests: Requests,
    pub(super) authentication: Option<Authentication>,
}

#[derive(Debug)]
pub(super) struct Authentication {
    pub(super) method: Box<str>,
    /// Whether the client's last AUTH has no response yet.
    pub(super) open: bool,
}

impl Client {
    /// Processes a packet from the server. Appends acknowledgements to `out`.
    ///
    /// # Errors
    /// The server has violated the protocol or the client's limits.
    pub fn receive<'p>(
        &mut self,
        now: Now,
        packet: Packet<'p>,
        out: &mut Vec<u8>,
    ) -> Result<Event<'p>, Failure> {
        packet.check_sender(Sender::Server, self.version)?;
        self.pinged = None;
        let before = out.len();
        let event = self.handle_packet(now.wall, packet, out)?;
        self.update_last_sent_if_output_grew(now, before, out);
        Ok(event)
    }

    /// Publishes a message with its QoS and RETAIN flag. Returns the packet ID, which [`Event::Published`] contains
    /// when the server has accepted or refused the message. Above QoS 0, [`Client::send_quota`] must be greater than 0.
    ///
    /// # Errors
    /// Returns the reason why the message wasn't sent.
    pub fn publish(
        &mut self,
        now: Now,
        message: Message,
        out: &mut Vec<u8>,
    ) -> Result<Option<PacketId>, SendError> {
        self.publish_with_packet_id(now, message, None, out)
    }

    /// Like [`Client::publish`], but uses the `chosen` packet ID if there is one. That ID must not be
    /// [in use](Client::uses_packet_id).
    ///
    /// # Errors
    /// Returns the reason why the message wasn't sent.
    pub fn publish_with_packet_id(
        &mut self,
        now: Now,
        message: Message,
        chosen: Option<PacketId>,
        out: &mut Vec<u8>,
    ) -> Result<Option<PacketId>, SendError> {
        let (qos, retain) = (message.qos(), message.retain());
        if qos > self.maximum_qos {
            return Err(SendError::QosNotSupported);
        }
        if retain && !self.retain_available {
            return Err(SendError::RetainNotSupported);
        }
        if qos != Qos::AtMostOnce && self.send_quota() == 0 {
            return Err(SendError::Full);
        }
        let delivery = Delivery {
            message,
            identifiers: Identifiers::None,
            group: None,
            qos,
            retain,
            unchecked: false,
            stored: false,
        };
        if let Some(id) = chosen {
            debug_assert!(!self.uses_packet_id(id), "the packet ID must be free");
            self.prefer_packet_id(id);
        }
        let packet_id = (qos != Qos::AtMostOnce)
            .then(|| chosen.unwrap_or_else(|| self.next_unused_packet_id()));
        let before = out.len();
        let (outbound, context) = self.outbound_and_send_context(now.wall);
        let sent = outbound.send(delivery, context, out);
        self.update_last_sent_if_output_grew(now, before, out);
        match sent {
            SendOutcome::Sent => Ok(packet_id),
            SendOutcome::Expired => Err(SendError::Expired),
            SendOutcome::TooLarge => Err(SendError::TooLarge),
        }
    }

    /// Returns the number of QoS 1 and 2 messages that may be published now. 0 while messages of an earlier connection
    /// wait for retransmission, or while too many bytes are unacknowledged.
    pub fn send_quota(&self) -> usize {
        self.outbound.send_quota()
    }

    /// Returns the number of published QoS 1 and 2 messages that the server hasn't fully acknowledged yet.
    pub fn unacknowledged(&self) -> usize {
        self.outbound.inflight_len()
    }

    /// Returns a packet ID for a QoS 1 message that the caller encodes itself and never retransmits. The client ignores
    /// its PUBACK.
    pub fn reserve_packet_id(&mut self) -> PacketId {
        self.next_unused_packet_id();
        self.outbound.reserve_packet_id()
    }

    /// Whether the server has sent neither PUBACK nor PUBREC for the message with this packet ID.
    pub fn is_unanswered(&self, packet_id: PacketId) -> bool {
        self.outbound.inflight_delivery(packet_id).is_some()
    }

    /// Whether QoS 1 and 2 messages are held back, as requested with [`Connecting::pause`](super::Connecting::pause).
    pub fn is_paused(&self) -> bool {
        self.paused_window.is_some()
    }

    /// Ends the pause, and retransmits the unacknowledged messages of earlier connections.
    pub fn unpause(&mut self, now: Now, out: &mut Vec<u8>) {
        if let Some(window) = self.paused_window.take() {
            self.resend_within(window, now, out);
        }
    }

    /// Returns the packet ID of the message that [`Client::retransmit_next`] sends. Returns `None` if no message waits,
    /// or while an earlier one is not fully acknowledged.
    pub fn next_retransmission(&self) -> Option<PacketId> {
        self.outbound.next_retransmission()
    }

    /// Retransmits the oldest unacknowledged message of an earlier connection, and no other. Only has an effect while
    /// normal sending is [paused](Client::is_paused).
    pub fn retransmit_next(&mut self, now: Now, out: &mut Vec<u8>) {
        if self.is_paused() {
            self.resend_within(1, now, out);
            self.outbound.set_window(0);
        }
    }

    /// Replaces the content of the unacknowledged message with this packet ID before it is retransmitted. The
    /// retransmission uses the same packet ID, so `message` must have QoS 1 or 2.
    pub fn replace_message_before_retransmission(&mut self, packet_id: PacketId, message: Message) {
        self.outbound
            .replace_message_before_retransmission(packet_id, message);
    }

    /// Removes a message that waits for its retransmission. The server must not have accepted it.
    pub fn remove_waiting(&mut self, packet_id: PacketId) {
        self.outbound.remove_waiting(packet_id);
    }

    /// Acknowledges a received message as soon as all messages with the same QoS that arrived earlier are acknowledged.
    pub fn acknowledge(&mut self, ack: Acknowledgement, reason: ReasonCode, out: &mut Vec<u8>) {
        self.inbound.acknowledge(ack, reason, self.version, out);
    }

    /// Postpones the acknowledgement of a received message until [`Client::acknowledge_deferred`].
    pub fn defer(&mut self, acknowledgement: Acknowledgement) -> DeferredAck {
        self.inbound.defer(acknowledgement)
    }

    /// Sends an acknowledgement that [`Client::defer`] has postponed, as soon as all earlier messages with the same QoS
    /// are acknowledged.
    pub fn acknowledge_deferred(
        &mut self,
        handle: DeferredAck,
        reason: ReasonCode,
        out: &mut Vec<u8>,
    ) {
        self.inbound
            .acknowledge_deferred(handle, reason, self.version, out);
    }

    /// Sends the acknowledgements that are ready, without waiting for earlier ones. MQTT forbids this order
    /// [MQTT-4.6.0-2], but Dunlin's server accepts it.
    pub fn acknowledge_out_of_order(&mut self, out: &mut Vec<u8>) {
        self.inbound.acknowledge_out_of_order(self.version, out);
    }

    /// Starts a re-authentication with the authentication method of CONNECT (section 4.12.1). Returns `false` and sends
    /// nothing if CONNECT had no such method, or while an earlier AUTH has no response.
    pub fn reauthenticate(&mut self, data: &[u8], out: &mut Vec<u8>) -> bool {
        self.send_auth(ReasonCode::ReAuthenticate, data, out)
    }

    /// Responds to the authentication challenge in [`Event::Challenge`]. Returns `false` and sends nothing if CONNECT
    /// had no authentication method, or while an earlier AUTH has no response.
    pub fn respond(&mut self, data: &[u8], out: &mut Vec<u8>) -> bool {
        self.send_auth(ReasonCode::ContinueAuthentication, data, out)
    }

    /// Returns when [`Client::handle_keep_alive_timer`] must be called next, or `None` without Keep Alive.
    pub fn deadline(&self) -> Option<Monotonic> {
        let since = self.pinged.unwrap_or(self.last_sent);
        (!self.keep_alive.is_zero()).then(|| since + self.keep_alive)
    }

    /// Sends PINGREQ if the client has sent nothing for the Keep Alive interval [MQTT-3.1.2-20].
    ///
    /// # Errors
    /// The server has sent nothing for a Keep Alive interval after PINGREQ.
    pub fn handle_keep_alive_timer(&mut self, now: Now, out: &mut Vec<u8>) -> Result<(), Failure> {
        if self.deadline().is_none_or(|at| now.monotonic < at) {
            return Ok(());
        }
        if self.pinged.is_some() {
            return Err(Failure::new(
                ReasonCode::UnspecifiedError,
                "the server did not respond to PINGREQ within the keep alive interval",
            ));
        }
        write_packet(&Packet::Pingreq, self.version, out);
        self.last_sent = now.monotonic;
        self.pinged = Some(now.monotonic);
        Ok(())
    }

    /// Disconnects and returns the state that outlives the connection. Close the connection once `out` is sent.
    /// `expiry` changes the session expiry in seconds; it is ignored if CONNECT requested a session that ends with its
    /// connection.
    ///
    /// MQTT 3 has no reason codes: unless `reason` is success, nothing is sent, and the server publishes the will when
    /// the connection closes.
    pub fn disconnect(
        mut self,
        reason: ReasonCode,
        expiry: Option<u32>,
        out: &mut Vec<u8>,
    ) -> SessionState {
        let mut properties = PropertiesBuf::new();
        if let Some(expiry) = expiry.filter(|_| self.requested_persistence) {
            self.session_expiry = expiry;
            push_property(&mut properties, Property::SessionExpiryInterval(expiry));
        }
        if self.version.has_reason_codes() || reason == ReasonCode::Success {
            let properties = properties.as_properties();
            write_packet(
                &Packet::Disconnect(Disconnect { reason, properties }),
                self.version,
                out,
            );
        }
        self.into_state()
    }

    /// Returns the seconds that the session outlives the connection, as granted by the server; `u32::MAX` means no
    /// expiry.
    pub fn session_expiry(&self) -> u32 {
        self.session_expiry
    }

    /// Returns the state that outlives the connection, for [`Options::connect`]. Unanswered SUBSCRIBE and UNSUBSCRIBE
    /// packets are discarded.
    pub fn into_state(self) -> SessionState {
        SessionState {
            outbound: self.outbound,
            is_recovered: self.inbound.has_unreleased_restored_ids(),
            received: self.inbound.into_received(),
        }
    }

    fn handle_packet<'p>(
        &mut self,
        wall: WallTime,
        packet: Packet<'p>,
        out: &mut Vec<u8>,
    ) -> Result<Event<'p>, Failure> {
        let open = self.outbound.inflight_len();
        let (packet_id, reason) = match packet {
            Packet::Publish(publish) => {
                let topic = self
                    .rules
                    .resolve(&publish, None, &mut self.incoming_aliases)?;
                return Ok(
                    match self.rules.register_incoming_packet_id(
                        &publish,
                        &mut self.inbound,
                        out,
                    )? {
                        NewOrDuplicatePublish::Duplicate => Event::Nothing,
                        NewOrDuplicatePublish::New(acknowledgement) => {
                            Event::Message(IncomingPublish {
                                topic,
                                publish,
                                acknowledgement,
                                is_repeated: false,
                            })
                        }
                    },
                );
            }
            Packet::Puback(ack) => {
                self.outbound.puback(ack.packet_id)?;
                (ack.packet_id, ack.reason)
            }
            Packet::Pubrec(ack) => {
                let version = self.version;
                self.outbound
                    .pubrec(ack.packet_id, ack.reason, version, out)?;
                (ack.packet_id, ack.reason)
            }
            Packet::Pubcomp(ack) => {
                self.outbound.pubcomp(ack.packet_id)?;
                // The message was accepted, whatever PUBCOMP contains: PUBREC had no error, and PUBCOMP can only report
                // that the packet ID is unknown.
                (ack.packet_id, ReasonCode::Success)
            }
            Packet::Pubrel(ack) => {
                self.inbound.release(ack.packet_id, self.version, out);
                return Ok(Event::Nothing);
            }
            Packet::Suback(ack) => {
                self.requests.complete(&ack, true)?;
                return Ok(Event::Subscribed(ack));
            }
            Packet::Unsuback(ack) => {
                self.requests.complete(&ack, false)?;
                return Ok(Event::Unsubscribed(ack));
            }
            Packet::Disconnect(disconnect) => return Ok(Event::Disconnected(disconnect)),
            Packet::Auth(auth) => return self.receive_auth(auth),
            Packet::Connack(_) => {
                return Err(Failure::protocol(
                    "received a second CONNACK [MQTT-3.2.0-2]",
                ));
            }
            // Only PINGRESP is left: `check_sender` has already refused packets that only clients may send.
            _ => return Ok(Event::Nothing),
        };
        let finished = self.outbound.inflight_len() < open;
        self.resend(wall, out);
        Ok(if finished {
            Event::Published { packet_id, reason }
        } else {
            Event::Nothing
        })
    }

    /// Retransmits unacknowledged messages of an earlier connection. Removes and returns messages that exceed the
    /// server's Maximum Packet Size.
    pub(super) fn resume(
        &mut self,
        wall: WallTime,
        out: &mut Vec<u8>,
    ) -> impl Iterator<Item = Delivery> + use<> {
        let (outbound, context) = self.outbound_and_send_context(wall);
        let dropped = outbound.take_too_large(&context);
        outbound.resume(context, out);
        dropped.into_iter().map(|(_, delivery)| delivery)
    }

    /// Returns the next packet ID that no message or request uses [MQTT-2.2.1-3].
    pub fn next_unused_packet_id(&mut self) -> PacketId {
        loop {
            let next = self.outbound.next_packet_id();
            if !self.requests.uses(next) {
                return next;
            }
            self.outbound.reserve_packet_id();
        }
    }

    fn resend_within(&mut self, window: u16, now: Now, out: &mut Vec<u8>) {
        let before = out.len();
        self.outbound.set_window(window);
        self.resend(now.wall, out);
        self.update_last_sent_if_output_grew(now, before, out);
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
            mount_point_bytes: 0,
            is_bridge: true,
            sends_message_origin_to_client: false,
            omits_payload: false,
        };
        (&mut self.outbound, context)
    }

    fn send_auth(&mut self, reason: ReasonCode, data: &[u8], out: &mut Vec<u8>) -> bool {
        let Some(authentication) = self.authentication.as_mut().filter(|auth| !auth.open) else {
            return false;
        };
        authentication.open = true;
        write_auth(Some(&authentication.method), reason, data, out);
        true
    }

    fn receive_auth<'p>(&mut self, auth: Auth<'p>) -> Result<Event<'p>, Failure> {
        let method = auth.properties.authentication_method();
        let expected = self.authentication.as_mut().filter(|exchange| {
            exchange.open && (method == Some(&*exchange.method) || is_bare_success(&auth))
        });
        let Some(authentication) = expected else {
            return Err(Failure::protocol(
                "unexpected AUTH, or AUTH with a different method [MQTT-4.12.0-5]",
            ));
        };
        authentication.open = false;
        let data = auth.properties.authentication_data().unwrap_or_default();
        Ok(match auth.reason {
            ReasonCode::Success => Event::Reauthenticated(data),
            _ => Event::Challenge(data),
        })
    }

    pub(super) fn update_last_sent_if_output_grew(
        &mut self,
        now: Now,
        previous_len: usize,
        out: &[u8],
    ) {
        if out.len() > previous_len {
            self.last_sent = now.monotonic;
        }
    }
}

/// Returns whether this is an AUTH with success and no properties, which is a valid short form (3.15.2.1).
fn is_bare_success(auth: &Auth<'_>) -> bool {
    auth.reason == ReasonCode::Success && auth.properties.is_empty()
}
