//! Processing of packets from a client.

use std::iter::repeat_n;

use dunlin_codec::{
    Ack, AckKind, Auth, Disconnect, Packet, PacketId, Properties, Publish, Qos, ReasonCode,
    ReasonCodesBuf, Sender, Suback, Subscribe, Unsubscribe, decode_short_ack, encoded_len,
};
use dunlin_time::Now;
use dunlin_topic::TopicName;

use super::{AuthStep, Server};
use crate::encode::write_packet;
use crate::incoming::{NewOrDuplicatePublish, PublishRules};
use crate::{Delivery, Failure, IncomingPublish};

/// Request of a client that the session can't handle itself.
#[derive(Debug)]
pub enum ClientRequest<'p> {
    /// The packet needs no action by the caller.
    Nothing,
    /// Deliver the message, then call [`Server::acknowledge`] or [`Server::defer`].
    Publish(IncomingPublish<'p>),
    /// The client has sent PUBACK, PUBREC, PUBREL or PUBCOMP.
    Acknowledged(AckOutcome),
    /// Add the requested subscriptions, then call [`Server::send_suback`].
    Subscribe(Subscribe<'p>),
    /// Remove the named subscriptions, then call [`Server::send_unsuback`].
    Unsubscribe(Unsubscribe<'p>),
    /// Check the authentication data, then call [`Server::accept_reauthentication`] or [`Server::challenge`].
    Reauthenticate(&'p [u8]),
    /// The client has sent DISCONNECT: close the connection.
    Disconnect(ClientDisconnect),
}

/// Effect of an acknowledgement from the client.
#[derive(Debug)]
pub enum AckOutcome {
    /// The acknowledgement has no effect that the store must record.
    Nothing,
    /// The client has accepted or refused a message, which the store can then remove from the session.
    Finished(FinishedDelivery),
    /// The client has sent PUBCOMP: the packet ID of a QoS 2 message is free.
    Completed(PacketId),
    /// The client has sent PUBREL: the packet ID of its QoS 2 message is free.
    Released(PacketId),
}

/// Message that the client has accepted or refused, so that the store can remove it from the session.
#[derive(Debug)]
pub struct FinishedDelivery {
    /// The accepted or refused message.
    pub delivery: Delivery,
    /// Packet ID of the message.
    pub packet_id: PacketId,
    /// Whether PUBREL was sent, so that the packet ID stays in use until PUBCOMP.
    pub awaits_pubcomp: bool,
    /// Whether the message is known to have been the oldest one in flight.
    pub was_oldest: bool,
    /// Reason code of the acknowledgement.
    pub reason: ReasonCode,
}

/// DISCONNECT from a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientDisconnect {
    /// Reason code; always normal disconnection for MQTT 3.
    pub reason: ReasonCode,
    /// Whether to publish the will (reason 0x04 or an error).
    pub publish_will: bool,
}

impl Server {
    /// Processes a packet from the client. Appends acknowledgements and responses to `out`.
    ///
    /// # Errors
    /// The client has violated the protocol or the server's options.
    pub fn receive<'p>(
        &mut self,
        now: Now,
        packet: Packet<'p>,
        out: &mut Vec<u8>,
    ) -> Result<ClientRequest<'p>, Failure> {
        self.last_packet_at = now.monotonic;
        match packet {
            Packet::Publish(publish) => {
                let incoming = self.receive_publish(now, publish, None, out)?;
                Ok(incoming.map_or(ClientRequest::Nothing, ClientRequest::Publish))
            }
            Packet::Puback(ack) => self.receive_ack_packet(now, AckKind::Puback, ack, out),
            Packet::Pubrec(ack) => self.receive_ack_packet(now, AckKind::Pubrec, ack, out),
            Packet::Pubrel(ack) => self.receive_ack_packet(now, AckKind::Pubrel, ack, out),
            Packet::Pubcomp(ack) => self.receive_ack_packet(now, AckKind::Pubcomp, ack, out),
            Packet::Subscribe(subscribe) => {
                self.check_response_size(subscribe.filters.iter().count())?;
                Ok(ClientRequest::Subscribe(subscribe))
            }
            Packet::Unsubscribe(unsubscribe) => {
                self.check_response_size(unsubscribe.filters.iter().count())?;
                Ok(ClientRequest::Unsubscribe(unsubscribe))
            }
            Packet::Pingreq => {
                write_packet(&Packet::Pingresp, self.version, out);
                Ok(ClientRequest::Nothing)
            }
            Packet::Disconnect(disconnect) => self.receive_disconnect(disconnect),
            Packet::Auth(auth) => self.receive_auth(auth),
            Packet::Connect(_) => Err(Failure::protocol(
                "received a second CONNECT [MQTT-3.1.0-2]",
            )),
            Packet::Connack(_) | Packet::Suback(_) | Packet::Unsuback(_) | Packet::Pingresp => Err(
                Failure::protocol("received a packet that only a server may send"),
            ),
        }
    }

    /// Processes a PUBLISH like [`Server::receive`], but faster. Returns `None` if there is nothing to deliver. `known`
    /// is a topic that this session has already validated: the same string isn't validated again. Inlined to avoid
    /// copying the packet.
    ///
    /// # Errors
    /// The client has violated the protocol or the server's options.
    #[inline(always)]
    pub fn receive_publish<'p>(
        &mut self,
        now: Now,
        publish: Publish<'p>,
        known: Option<TopicName<'p>>,
        out: &mut Vec<u8>,
    ) -> Result<Option<IncomingPublish<'p>>, Failure> {
        self.last_packet_at = now.monotonic;
        self.check_options(&publish)?;
        let rules = PublishRules {
            version: self.version,
            receive_maximum: self.receive_maximum(),
            topic_alias_maximum: self.options.topic_alias_maximum,
            topics: self.options.topic_limits(),
        };
        let topic = rules.resolve(&publish, known, &mut self.incoming_aliases)?;
        if publish.qos == Qos::ExactlyOnce
            && let Some(pubrec) = publish
                .packet_id
                .and_then(|id| self.inbound.pubrec_for_id_restored_from_store(id))
        {
            return Ok(Some(IncomingPublish {
                topic,
                publish,
                acknowledgement: Some(pubrec),
                is_repeated: true,
            }));
        }
        Ok(
            match rules.register_incoming_packet_id(&publish, &mut self.inbound, out)? {
                NewOrDuplicatePublish::Duplicate => None,
                NewOrDuplicatePublish::New(acknowledgement) => Some(IncomingPublish {
                    topic,
                    publish,
                    acknowledgement,
                    is_repeated: false,
                }),
            },
        )
    }

    /// Processes the PUBACK packets at the start of `bytes` for which the caller has nothing to do: those that arrive
    /// in order, for messages that aren't stored. Returns their number. Each packet is [`AckKind::SHORT_BYTES`] long.
    /// Calls `on_accepted` with each acknowledged message.
    #[inline]
    pub fn receive_plain_pubacks(
        &mut self,
        now: Now,
        bytes: &[u8],
        on_accepted: impl Fn(&Delivery),
    ) -> usize {
        let packets = short_acks(bytes);
        let count = packets
            .take_while(|(kind, packet_id)| {
                *kind == AckKind::Puback
                    && self.outbound.try_puback_oldest(*packet_id, &on_accepted)
            })
            .count();
        if count > 0 {
            self.last_packet_at = now.monotonic;
        }
        count
    }

    /// Processes the PUBREC, PUBREL and PUBCOMP packets at the start of `bytes` that need no special handling. Returns
    /// their number. Each packet is [`AckKind::SHORT_BYTES`] long. Only for a session that isn't stored, because the
    /// caller doesn't learn which packet IDs have changed. Calls `on_accepted` with the message of each PUBREC.
    pub fn receive_plain_qos_2_acks(
        &mut self,
        now: Now,
        bytes: &[u8],
        out: &mut Vec<u8>,
        on_accepted: impl Fn(&Delivery),
    ) -> usize {
        let version = self.version;
        let packets = short_acks(bytes);
        let count = packets
            .take_while(|&(kind, packet_id)| match kind {
                AckKind::Puback => false,
                AckKind::Pubrec => self
                    .outbound
                    .try_pubrec(packet_id, version, out, &on_accepted),
                AckKind::Pubrel => {
                    self.inbound.release(packet_id, version, out);
                    true
                }
                AckKind::Pubcomp => self.outbound.try_pubcomp_oldest(packet_id),
            })
            .count();
        if count > 0 {
            self.last_packet_at = now.monotonic;
        }
        count
    }

    /// Processes an acknowledgement like [`Server::receive`], but faster.
    ///
    /// # Errors
    /// The client has violated the protocol.
    pub fn receive_ack(
        &mut self,
        now: Now,
        kind: AckKind,
        packet_id: PacketId,
        reason: ReasonCode,
        out: &mut Vec<u8>,
    ) -> Result<AckOutcome, Failure> {
        self.last_packet_at = now.monotonic;
        let version = self.version;
        let was_oldest = self.outbound.is_oldest(packet_id);
        let finished = match kind {
            AckKind::Puback => self.outbound.puback(packet_id)?,
            AckKind::Pubrec => self.outbound.pubrec(packet_id, reason, version, out)?,
            AckKind::Pubcomp => {
                let was_in_use = self.outbound.pubcomp(packet_id)?;
                self.resend(now.wall, out);
                return Ok(if was_in_use {
                    AckOutcome::Completed(packet_id)
                } else {
                    AckOutcome::Nothing
                });
            }
            AckKind::Pubrel => {
                return Ok(if self.inbound.release(packet_id, version, out) {
                    AckOutcome::Released(packet_id)
                } else {
                    AckOutcome::Nothing
                });
            }
        };
        // After this acknowledgement, further messages of an earlier connection may be retransmitted.
        self.resend(now.wall, out);
        Ok(finished.map_or(AckOutcome::Nothing, |delivery| {
            AckOutcome::Finished(FinishedDelivery {
                awaits_pubcomp: delivery.qos == Qos::ExactlyOnce && !reason.is_error(),
                was_oldest,
                delivery,
                packet_id,
                reason,
            })
        }))
    }

    fn receive_ack_packet<'p>(
        &mut self,
        now: Now,
        kind: AckKind,
        ack: Ack<'_>,
        out: &mut Vec<u8>,
    ) -> Result<ClientRequest<'p>, Failure> {
        let progress = self.receive_ack(now, kind, ack.packet_id, ack.reason, out)?;
        Ok(ClientRequest::Acknowledged(progress))
    }

    #[inline(always)]
    fn check_options(&self, publish: &Publish<'_>) -> Result<(), Failure> {
        self.options.check_flags(publish.qos, publish.retain)?;
        if publish.properties.is_empty() {
            return Ok(());
        }
        let has_identifier = publish.properties.subscription_identifier().is_some();
        if has_identifier && !self.options.allow_subscription_identifiers {
            return Err(Failure::protocol(
                "PUBLISH from a client with a subscription identifier [MQTT-3.3.4-6]",
            ));
        }
        if let Some(topic) = publish.properties.response_topic() {
            TopicName::new_bounded(topic, self.options.maximum_topic_levels).map_err(|_| {
                Failure::protocol("received a response topic with wildcards [MQTT-3.3.2-14]")
            })?;
        }
        Ok(())
    }

    /// Returns the Receive Maximum. MQTT 3 has none, so only the number of packet IDs limits its clients.
    pub(super) fn receive_maximum(&self) -> u16 {
        if self.version.has_properties() {
            self.options.receive_maximum
        } else {
            u16::MAX
        }
    }

    /// Refuses a SUBSCRIBE or UNSUBSCRIBE whose response would exceed the client's Maximum Packet Size [MQTT-3.1.2-24],
    /// before it has any effect. The response contains a reason code per filter.
    fn check_response_size(&self, filters: usize) -> Result<(), Failure> {
        /// Upper bound of a response's size without its reason codes.
        const MAX_OVERHEAD_BYTES: usize = 16;
        if filters + MAX_OVERHEAD_BYTES <= self.maximum_packet_size as usize {
            return Ok(());
        }
        let reasons: ReasonCodesBuf = repeat_n(ReasonCode::Success, filters).collect();
        let response = Packet::Suback(Suback {
            packet_id: PacketId::MIN,
            properties: Properties::EMPTY,
            reasons: reasons.as_reason_codes(),
        });
        if encoded_len(&response, self.version) <= self.maximum_packet_size as usize {
            return Ok(());
        }
        Err(Failure::new(
            ReasonCode::PacketTooLarge,
            "the response to this number of filters exceeds the client's Maximum Packet Size [MQTT-3.1.2-24]",
        ))
    }

    fn receive_disconnect<'p>(
        &mut self,
        disconnect: Disconnect<'_>,
    ) -> Result<ClientRequest<'p>, Failure> {
        Packet::Disconnect(disconnect).check_sender(Sender::Client, self.version)?;
        if let Some(expiry) = disconnect.properties.session_expiry_interval() {
            if !self.requested_persistence && expiry != 0 {
                return Err(Failure::protocol(
                    "DISCONNECT with a session expiry, but CONNECT had none (3.14.2.2.2)",
                ));
            }
            self.session_expiry = expiry.min(self.options.maximum_session_expiry);
        }
        Ok(ClientRequest::Disconnect(ClientDisconnect {
            reason: disconnect.reason,
            publish_will: disconnect.reason != ReasonCode::Success,
        }))
    }

    fn receive_auth<'p>(&mut self, auth: Auth<'p>) -> Result<ClientRequest<'p>, Failure> {
        let method = auth.properties.authentication_method();
        if self.authentication_method.is_none() || method != self.method() {
            return Err(Failure::protocol(
                "AUTH with a different method than CONNECT [MQTT-4.12.1-1]",
            ));
        }
        match (auth.reason, self.auth_step) {
            (ReasonCode::ReAuthenticate, AuthStep::Idle)
            | (ReasonCode::ContinueAuthentication, AuthStep::Client) => {
                self.auth_step = AuthStep::Server;
                let data = auth.properties.authentication_data();
                Ok(ClientRequest::Reauthenticate(data.unwrap_or_default()))
            }
            _ => Err(Failure::protocol(
                "received AUTH at the wrong step of a re-authentication [MQTT-4.12.0-3]",
            )),
        }
    }
}

/// Returns the acknowledgements of [`AckKind::SHORT_BYTES`] each at the start of `bytes`.
#[inline]
fn short_acks(bytes: &[u8]) -> impl Iterator<Item = (AckKind, PacketId)> {
    let (packets, _) = bytes.as_chunks::<{ AckKind::SHORT_BYTES }>();
    packets.iter().map_while(|packet| decode_short_ack(packet))
}
