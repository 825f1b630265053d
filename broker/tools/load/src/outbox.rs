//! Output queue for packets to the broker.

use crate::error::Error;
use crate::sockets::Socket;
use crate::stream::Stream;
use dunlin_codec::{
    AckKind, Packet, PacketId, PublishParts, Qos, ReasonCode, Subscribe, SubscribeFiltersBuf,
    SubscriptionOptions, Version, encode, encode_ack,
};
use std::fmt::Display;

/// Queues packets for the broker. [`Fleet::poll_sockets_once`](crate::fleet::Fleet::poll_sockets_once) sends them.
pub struct Outbox<'a> {
    pub(crate) version: Version,
    pub(crate) clients: &'a mut [Stream<Socket>],
    pub(crate) unflushed: &'a mut Vec<usize>,
}

impl Outbox<'_> {
    /// Queues an MQTT packet of any type.
    pub fn send(&mut self, client: usize, packet: &Packet<'_>) -> Result<(), Error> {
        let version = self.version;
        encode(packet, version, self.queue(client)).map_err(unencodable)
    }

    /// Queues a PUBLISH.
    pub fn publish(&mut self, client: usize, parts: &PublishParts<'_>) -> Result<(), Error> {
        let version = self.version;
        parts
            .encode(version, self.queue(client))
            .map_err(unencodable)
    }

    /// Queues an acknowledgement (PUBACK, PUBREC, PUBREL or PUBCOMP) with the reason code Success.
    pub fn acknowledge(&mut self, client: usize, kind: AckKind, packet_id: PacketId) {
        let version = self.version;
        encode_ack(
            kind,
            packet_id,
            ReasonCode::Success,
            version,
            self.queue(client),
        );
    }

    /// Queues a SUBSCRIBE.
    pub fn subscribe(
        &mut self,
        client: usize,
        packet_id: PacketId,
        filter: &str,
        qos: Qos,
    ) -> Result<(), Error> {
        let mut filters = SubscribeFiltersBuf::new();
        let options = SubscriptionOptions {
            qos,
            ..SubscriptionOptions::default()
        };
        filters.push(filter, options).map_err(unencodable)?;
        let subscribe = Subscribe {
            packet_id,
            properties: Default::default(),
            filters: filters.as_filters(),
        };
        self.send(client, &Packet::Subscribe(subscribe))
    }

    fn queue(&mut self, client: usize) -> &mut Vec<u8> {
        let stream = &mut self.clients[client];
        if stream.mark_for_flush() {
            self.unflushed.push(client);
        }
        stream.outgoing()
    }
}

/// Creates an error for a packet that the broker should not have sent.
pub fn unexpected_packet(packet: &Packet<'_>) -> Error {
    Error::Broker(format!(
        "sent an unexpected packet: {:?}",
        packet.packet_type()
    ))
}

fn unencodable(error: impl Display) -> Error {
    Error::Refused(format!("cannot encode the packet: {error}"))
}
