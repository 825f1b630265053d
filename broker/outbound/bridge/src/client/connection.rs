//! An established MQTT connection to the local or to a remote broker.

use std::collections::BTreeSet;

use bytes::Buf;
use dunlin_codec::{
    AckKind, Decoded, Packet, PacketId, PropertiesBuf, Property, Publish, Qos, ReasonCode,
    RetainHandling, SubscribeFiltersBuf, SubscriptionOptions, UnsubscribeFiltersBuf, Version,
    decode, encode, encode_ack,
};
use dunlin_net::client::BufferedStream;
use dunlin_session::client::{Event, Options};
use dunlin_session::{Client, Failure};
use dunlin_time::Now;

use super::error::ConnectionError;
use super::oversized::{OversizedMessage, decode_without_payload, oversized_publish_bytes};
use super::subscriptions::PendingSubscriptions;
use crate::topics::{BrokerSide, Topics};

/// An MQTT connection that the broker has accepted with a CONNACK.
pub(crate) struct Connection {
    pub wire: BufferedStream,
    pub client: Client,
    /// Maximum QoS that the broker accepts.
    pub maximum_qos: Qos,
    /// Whether the broker supports retained messages.
    pub retain: bool,
    pub version: Version,
    /// Maximum size in bytes of packets from the broker.
    maximum_packet_size: u32,
    /// Messages above `maximum_packet_size` that were acknowledged, and that the caller has to report.
    pub oversized: Vec<OversizedMessage>,
    /// Remaining bytes of the last oversized message, which are discarded when they arrive.
    bytes_to_discard: usize,
    /// Subscriptions that were requested on this connection.
    pub subscriptions: PendingSubscriptions,
    /// Packet IDs of the received PUBREC packets for which the caller sends PUBREL. `None` if the MQTT client does that.
    pub relayed_pubrecs: Option<Vec<PacketId>>,
    /// Packet IDs of the relayed messages without PUBREC that the broker may have from an earlier connection.
    pub retransmitted_ids: BTreeSet<PacketId>,
    /// Packet IDs of the received PUBREL packets for which the caller sends PUBCOMP. `None` if the MQTT client does that.
    pub relayed_pubrels: Option<Vec<PacketId>>,
    /// Number of PUBCOMP packets that must arrive before a message with QoS 1 or 2 can be published. They answer the
    /// PUBREL packets with which [`Connection::send_pubrel_for_all_packet_ids`] frees the packet IDs of a previous
    /// process.
    pending_releases: u32,
    /// Number of PINGREQ packets that were sent.
    pings_sent: u64,
    /// Number of PINGRESP packets that were received.
    pings_answered: u64,
    /// Whether the broker has sent a PUBREC or PUBCOMP, which shows that it supports QoS 2.
    has_answered_qos_2: bool,
    /// Packet ID of the message from [`Connection::publish_status_probe`], until the broker has answered it.
    unanswered_status_probe: Option<PacketId>,
}

impl Connection {
    /// Creates the state of a connection after its CONNACK. `maximum_qos` and `retain` are what the broker supports.
    pub fn new(
        wire: BufferedStream,
        client: Client,
        options: &Options,
        maximum_qos: Qos,
        retain: bool,
    ) -> Self {
        Connection {
            wire,
            client,
            maximum_qos,
            retain,
            version: options.version,
            maximum_packet_size: options.maximum_packet_size.get(),
            oversized: Vec::new(),
            bytes_to_discard: 0,
            subscriptions: PendingSubscriptions::default(),
            relayed_pubrecs: None,
            retransmitted_ids: BTreeSet::new(),
            relayed_pubrels: None,
            pending_releases: 0,
            pings_sent: 0,
            pings_answered: 0,
            has_answered_qos_2: false,
            unanswered_status_probe: None,
        }
    }

    /// Processes all completely received packets. Passes messages and acknowledgements to `handle_event`.
    ///
    /// # Errors
    /// The broker violated the protocol or disconnected.
    pub fn receive(
        &mut self,
        now: Now,
        mut handle_event: impl FnMut(Event<'_>, &mut Client, &mut Vec<u8>),
    ) -> Result<(), ConnectionError> {
        let mut at = 0;
        loop {
            let discarded = self.bytes_to_discard.min(self.wire.input.len() - at);
            self.bytes_to_discard -= discarded;
            at += discarded;
            let rest = &self.wire.input[at..];
            if !self.version.has_properties()
                && let Some(packet_bytes) = oversized_publish_bytes(rest, self.maximum_packet_size)
            {
                let skipped = self.skip_oversized_message(now, at, packet_bytes);
                if skipped.map_err(ConnectionError::Violation)? {
                    continue;
                }
                break;
            }
            let decoded =
                decode(rest, self.version, self.maximum_packet_size).map_err(|error| {
                    ConnectionError::undecodable(error.into(), self.maximum_packet_size)
                })?;
            let Decoded::Packet { packet, length } = decoded else {
                break;
            };
            at += length;
            match packet {
                Packet::Puback(ack) if self.unanswered_status_probe == Some(ack.packet_id) => {
                    self.unanswered_status_probe = None;
                }
                Packet::Pingresp => self.pings_answered += 1,
                Packet::Pubrec(_) | Packet::Pubcomp(_) => self.has_answered_qos_2 = true,
                _ => {}
            }
            if self.pending_releases > 0 && matches!(packet, Packet::Pubcomp(_)) {
                self.pending_releases -= 1;
                continue;
            }
            // EMQX answers a retransmission of a message that it has with an error, and keeps the ID until PUBREL.
            let mut is_recognized = false;
            if let Packet::Pubrec(ack) = packet
                && self.retransmitted_ids.remove(&ack.packet_id)
            {
                is_recognized = ack.reason == ReasonCode::PacketIdentifierInUse;
            }
            if let Packet::Pubrec(ack) = packet
                && (!ack.reason.is_error() || is_recognized)
                && let Some(relayed) = &mut self.relayed_pubrecs
            {
                // Mosquitto repeats PUBREC when it resumes a session. A PUBREL in reply would be too early.
                if self.client.receive_pubrec_without_release(ack.packet_id) {
                    relayed.push(ack.packet_id);
                }
                continue;
            }
            let output = &mut self.wire.output;
            if let Packet::Pubrel(ack) = packet
                && let Some(relayed) = &mut self.relayed_pubrels
            {
                relayed.push(ack.packet_id);
                // The client frees the packet ID, and its PUBCOMP is discarded.
                let before = output.len();
                self.client
                    .receive(now, packet, output)
                    .map_err(ConnectionError::Violation)?;
                output.truncate(before);
                continue;
            }
            let event = self.client.receive(now, packet, output);
            match event.map_err(ConnectionError::Violation)? {
                Event::Disconnected(disconnect) => {
                    return Err(ConnectionError::Disconnected {
                        reason: disconnect.reason,
                        reason_string: disconnect.properties.reason_string().map(str::to_owned),
                    });
                }
                Event::Subscribed(answer) => self.subscriptions.on_suback(&answer),
                event => handle_event(event, &mut self.client, output),
            }
        }
        self.wire.input.advance(at);
        Ok(())
    }

    /// Acknowledges the oversized message at the offset `at` of the input, and starts to discard its packet. Returns
    /// `false` if too little of it has arrived.
    fn skip_oversized_message(
        &mut self,
        now: Now,
        at: usize,
        packet_bytes: usize,
    ) -> Result<bool, Failure> {
        let Some(publish) = decode_without_payload(&self.wire.input[at..])? else {
            return Ok(false);
        };
        let output = &mut self.wire.output;
        if let Event::Message(message) =
            self.client.receive(now, Packet::Publish(publish), output)?
        {
            let topic = message.topic.as_str().to_owned();
            self.oversized.push(OversizedMessage {
                topic,
                packet_bytes,
            });
            if let Some(acknowledgement) = message.acknowledgement {
                self.client
                    .acknowledge(acknowledgement, ReasonCode::Success, output);
            }
        }
        self.bytes_to_discard = packet_bytes;
        Ok(true)
    }

    /// Sends a PINGREQ. Returns its number for [`Connection::has_answered_ping`].
    pub fn ping(&mut self) -> u64 {
        // Can't fail: PINGREQ has no content.
        let _ = encode(&Packet::Pingreq, self.version, &mut self.wire.output);
        self.pings_sent += 1;
        self.pings_sent
    }

    /// Publishes a message with QoS 1, even while the connection is paused, to see whether the broker accepts any
    /// message. It is never sent again. No other message may be in flight on this connection.
    pub fn publish_status_probe(&mut self, topic: &str, payload: &[u8], retain: bool) {
        let packet_id = Some(self.client.reserve_packet_id());
        let publish = Packet::Publish(Publish {
            qos: Qos::AtLeastOnce,
            retain: retain && self.retain,
            topic,
            packet_id,
            payload,
            ..Publish::default()
        });
        let sent = encode(&publish, self.version, &mut self.wire.output);
        debug_assert!(sent.is_ok(), "the message was sent before");
        self.unanswered_status_probe = packet_id;
    }

    /// Counts a PINGREQ that [`client`](Self::client) has sent to keep the connection alive.
    pub fn count_sent_keep_alive_ping(&mut self) {
        self.pings_sent += 1;
    }

    /// Whether the broker has shown that it supports QoS 2.
    pub fn has_answered_qos_2(&self) -> bool {
        self.has_answered_qos_2
    }

    /// Whether the broker has answered the last message from [`Connection::publish_status_probe`].
    pub fn is_status_probe_acknowledged(&self) -> bool {
        self.unanswered_status_probe.is_none()
    }

    /// Whether the broker has answered the PINGREQ with this number.
    pub fn has_answered_ping(&self, number: u64) -> bool {
        self.pings_answered >= number
    }

    /// Returns the number of messages with QoS 1 or 2 that may be published now.
    pub fn send_quota(&self) -> usize {
        match self.pending_releases {
            0 => self.client.send_quota(),
            _ => 0,
        }
    }

    /// Whether the broker has answered every PUBREL that [`Connection::send_pubrel_for_all_packet_ids`] sent.
    pub fn has_released_ids(&self) -> bool {
        self.pending_releases == 0
    }

    /// Releases all packet IDs except the `inherited` ones, by sending a PUBREL for each. The broker must answer with
    /// PUBCOMP even if an ID is unused [MQTT-4.3.3-11]. No QoS 2 message may be in flight.
    ///
    /// If a previous process ended during a QoS 2 exchange, the broker still has the message's packet ID. The broker
    /// would take a new message with this ID for a duplicate and drop it. The PUBREL packets and their responses need
    /// half a megabyte. They are normally sent only once per bridge and broker while the process runs, and only if QoS
    /// 2 is used.
    pub fn send_pubrel_for_all_packet_ids(&mut self, inherited: &BTreeSet<PacketId>) {
        let all = (1..=u16::MAX).filter_map(PacketId::new);
        for id in all.filter(|id| !inherited.contains(id)) {
            self.send_ack(AckKind::Pubrel, id);
            self.pending_releases += 1;
        }
    }

    /// Sends a PUBREL or PUBCOMP without the MQTT client.
    pub fn send_ack(&mut self, kind: AckKind, id: PacketId) {
        let output = &mut self.wire.output;
        encode_ack(kind, id, ReasonCode::Success, self.version, output);
    }

    /// Subscribes to the topics that are forwarded from this broker. With MQTT 5, `retained` controls whether the
    /// broker sends retained messages.
    pub fn subscribe(
        &mut self,
        now: Now,
        topics: &Topics,
        side: BrokerSide,
        retained: RetainHandling,
    ) {
        self.subscribe_with(now, topics, side, retained, &PropertiesBuf::new());
    }

    /// Requests the retained messages of the forwarded topics from the local broker. They arrive with the Subscription
    /// Identifier `identifier`. Other messages only carry it if they are published while the broker handles the
    /// request.
    pub fn request_retained(&mut self, now: Now, topics: &Topics, identifier: u32) {
        let (side, mut properties) = (BrokerSide::Local, PropertiesBuf::new());
        // Can't fail: the property is valid and short.
        let _ = properties.push(Property::SubscriptionIdentifier(identifier));
        self.subscribe_with(
            now,
            topics,
            side,
            RetainHandling::SendAtSubscribe,
            &properties,
        );
        self.subscribe(now, topics, side, RetainHandling::DoNotSend);
    }

    fn subscribe_with(
        &mut self,
        now: Now,
        topics: &Topics,
        side: BrokerSide,
        retained: RetainHandling,
        properties: &PropertiesBuf,
    ) {
        for chunk in topics.subscriptions(side).chunks(MAX_FILTERS) {
            let mut filters = SubscribeFiltersBuf::new();
            for (filter, qos) in chunk {
                let v5 = self.version.has_subscription_options();
                let options = SubscriptionOptions {
                    qos: *qos,
                    // No Local is forbidden for shared subscriptions [MQTT-3.8.3-4].
                    no_local: v5 && !filter.starts_with("$share/"),
                    retain_as_published: v5,
                    retain_handling: if v5 {
                        retained
                    } else {
                        RetainHandling::default()
                    },
                };
                // Can't fail: the length of the filters was checked when the settings were validated.
                let _ = filters.push(filter, options);
            }
            let output = &mut self.wire.output;
            let sent = self.client.subscribe(now, &filters, properties, output);
            match sent {
                Ok(packet_id) => self.subscriptions.sent(packet_id, chunk),
                Err(error) => {
                    tracing::warn!(
                        ?error,
                        "cannot subscribe to some topics of a bridge or webhook, so their messages are not forwarded: either the SUBSCRIBE packet exceeds the broker's maximum packet size or too many requests are unanswered, so use fewer or shorter topic filters"
                    );
                }
            }
        }
    }

    /// Unsubscribes from topic filters that an earlier configuration may have subscribed to on this broker, and that
    /// are no longer needed.
    pub fn unsubscribe(&mut self, now: Now, topics: &Topics, side: BrokerSide) {
        for chunk in topics.filters_to_unsubscribe(side).chunks(MAX_FILTERS) {
            let mut filters = UnsubscribeFiltersBuf::new();
            for filter in chunk {
                // Can't fail: the filters come from validated settings or existing subscriptions.
                let _ = filters.push(filter);
            }
            let output = &mut self.wire.output;
            let sent = self
                .client
                .unsubscribe(now, &filters, &PropertiesBuf::new(), output);
            if let Err(error) = sent {
                tracing::warn!(
                    ?error,
                    "cannot send an UNSUBSCRIBE packet of a bridge or webhook, which still receives messages on removed topics and drops them"
                );
            }
        }
    }
}

/// Maximum number of filters in a SUBSCRIBE or UNSUBSCRIBE packet. AWS IoT accepts no more.
const MAX_FILTERS: usize = 8;
