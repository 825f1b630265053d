//! Receiving, sending and splitting of a [`Burst`].

use dunlin_codec::{AckKind, Burst, PacketId, Qos};
use dunlin_time::WallTime;

use super::Server;
use crate::send_context::{PacketFit, write_publish_head};
use crate::{Acknowledgement, Delivery, Message, MessageParts};

/// Upper bound of the bytes by which a PUBLISH grows if it gets a property length, a topic alias and a Subscription
/// Identifier.
const MAX_ADDED_BYTES: usize = 16;

/// Encodes all messages of a burst. Returns `false`, and writes nothing, if one of them may exceed the peer's Maximum
/// Packet Size.
#[inline]
pub fn write_burst(
    server: &mut Server,
    wall: WallTime,
    delivery: &Delivery,
    burst: Burst<'_>,

    out: &mut Vec<u8>,
) -> bool {
    let (_, mut context) = server.outbound_and_send_context(wall);
    let identifiers = delivery.identifiers.as_slice().len();
    let longest = burst.packets.len() + MAX_ADDED_BYTES * identifiers.max(1);
    if longest > context.maximum_packet_size as usize {
        return false;
    }
    let is_unchanged = burst.has_properties == context.version.has_properties()
        && identifiers == 0
        && context.mount_point_bytes == 0
        && context.aliases.is_none();
    if is_unchanged {
        out.extend_from_slice(burst.packets);
    } else {
        for payload in burst.payloads() {
            let size = PacketFit::WithAlias;
            write_publish_head(delivery, payload, None, false, size, &mut context, out);
            out.extend_from_slice(payload);
        }
    }
    true
}

/// Returns whether the messages of a burst are valid and can be acknowledged at once. Otherwise they must be passed to
/// [`Server::receive_publish`] one by one.
#[inline]
pub fn may_receive_burst(server: &Server, burst: Burst<'_>) -> bool {
    if burst.qos == Qos::AtMostOnce {
        return true;
    }
    let inbound = &server.inbound;
    if server.options.check_flags(burst.qos, false).is_err() || inbound.deferred_len() > 0 {
        return false;
    }
    let quota = usize::from(server.receive_maximum()).saturating_sub(inbound.inflight_len());
    if burst.qos == Qos::AtLeastOnce {
        // Each PUBACK returns the quota for the next message.
        return quota > 0;
    }
    // No message may be a retransmission [MQTT-4.3.3-10]. Ascending packet IDs can't repeat each other.
    let mut previous = None;
    quota >= burst.count
        && burst.packet_ids().all(|packet_id| {
            let is_ascending = previous < Some(packet_id);
            previous = Some(packet_id);
            is_ascending && !inbound.is_in_use(packet_id)
        })
}

/// Receives a message above QoS 0 of a burst that [`may_receive_burst`] has permitted. Returns the acknowledgement that
/// it needs.
#[inline]
pub fn receive_in_burst(server: &mut Server, qos: Qos, packet_id: PacketId) -> Acknowledgement {
    let kind = if qos == Qos::ExactlyOnce {
        server.inbound.mark_in_use(packet_id);
        AckKind::Pubrec
    } else {
        AckKind::Puback
    };
    Acknowledgement { kind, packet_id }
}

impl Delivery {
    /// Returns one delivery for each message of a burst, or this delivery if it is a single message.
    #[cold]
    pub fn split(self) -> Vec<Delivery> {
        let Some(burst) = self.message.burst() else {
            return vec![self];
        };
        let scratch = &mut Vec::new();
        let single = |payload| {
            let parts = MessageParts {
                publisher: self.message.publisher(),
                qos: Qos::AtMostOnce,
                retain: false,
                expires: None,
                topic: self.message.topic(),
                forwarded: &[],
                provenance: &[],
                payload,
            };
            let message = Message::new(parts, scratch);
            if let Some(arrival) = self.message.arrival() {
                message.set_arrival(arrival);
            }
            Delivery {
                message,
                ..self.clone()
            }
        };
        burst.payloads().map(single).collect()
    }
}
