use std::borrow::Cow;
use std::time::Duration;

use dunlin_codec::{MAX_PACKET_SIZE, PacketId, PublishParts, Qos, Version};
use dunlin_time::WallTime;

use crate::alias::OutgoingAliases;
use crate::broker_properties::visible_properties;
use crate::provenance::MAX_PROPERTIES_BYTES;
use crate::{Delivery, Identifiers, Provenance, ProvenanceProperties};

/// Upper bound of the bytes of a PUBLISH for its fixed header, packet ID, property length, expiry and topic alias.
const MAX_OVERHEAD_BYTES: usize = 32;

/// Properties of the peer that determine how messages are encoded for it.
#[derive(Debug)]
pub struct SendContext<'a> {
    pub version: Version,
    pub maximum_packet_size: u32,
    pub aliases: Option<&'a mut OutgoingAliases>,
    pub wall: WallTime,
    /// Length of the listener's mount point, a prefix that is removed from topics.
    pub mount_point_bytes: usize,
    /// Whether the peer is a bridge, which may see the bridges that a message has passed.
    pub is_bridge: bool,
    /// Whether the peer gets the provenance of messages.
    pub sends_message_origin_to_client: bool,
    /// Whether the caller sends the payload itself, after the encoded bytes.
    pub omits_payload: bool,
}

/// Whether a PUBLISH fits into the peer's Maximum Packet Size.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PacketFit {
    /// The packet fits even with a topic alias.
    WithAlias,
    /// The packet fits without a topic alias, but may be too large with one.
    WithoutAlias,
    TooLarge,
}

impl PacketFit {
    #[inline(always)]
    pub fn of(delivery: &Delivery, context: &SendContext<'_>) -> Self {
        let maximum = max_packet_bytes(context.maximum_packet_size);
        let identifiers = delivery.identifiers.as_slice();
        let maximum_length = delivery.message.content_bytes()
            + MAX_OVERHEAD_BYTES
            + 5 * identifiers.len()
            + usize::from(context.sends_message_origin_to_client) * MAX_PROPERTIES_BYTES;
        if maximum_length <= maximum {
            return PacketFit::WithAlias;
        }
        let packet_id = (delivery.qos != Qos::AtMostOnce).then_some(PacketId::MIN);
        let forwarded = encoded_properties_for_peer(delivery, context);
        let length = publish_parts(
            delivery,
            &forwarded,
            delivery.message.payload(),
            packet_id,
            false,
            context,
        )
        .encoded_len(context.version);
        if length <= maximum {
            PacketFit::WithoutAlias
        } else {
            PacketFit::TooLarge
        }
    }
}

/// Returns the maximum number of bytes of a packet to the peer. The peer's Maximum Packet Size may exceed what MQTT can
/// encode.
#[inline]
fn max_packet_bytes(maximum_packet_size: u32) -> usize {
    MAX_PACKET_SIZE.min(maximum_packet_size as usize)
}

#[inline(always)]
fn publish_parts<'d>(
    delivery: &'d Delivery,
    forwarded: &'d [u8],
    payload: &'d [u8],
    packet_id: Option<PacketId>,
    dup: bool,
    context: &SendContext<'_>,
) -> PublishParts<'d> {
    let expires = delivery.message.expires();
    PublishParts {
        dup,
        qos: delivery.qos,
        retain: delivery.retain,
        topic: topic(delivery, context),
        packet_id,
        forwarded,
        message_expiry_interval: expires.map(|at| seconds_left(at - context.wall)),
        topic_alias: None,
        subscription_identifiers: delivery.identifiers.as_slice(),
        payload,
    }
}

/// Returns the encoded properties of the message that the peer gets.
#[inline(always)]
fn encoded_properties_for_peer<'d>(
    delivery: &'d Delivery,
    context: &SendContext<'_>,
) -> Cow<'d, [u8]> {
    let message = &delivery.message;
    let visible = visible_properties(message.encoded_forwarded_properties(), context.is_bridge);
    if !context.sends_message_origin_to_client {
        return visible.into();
    }
    let own = ProvenanceProperties {
        qos: message.qos(),
        provenance: Provenance::decode(message.provenance()),
        number: Provenance::number(message.provenance()),
    };
    own.prepend_to(visible).into()
}

/// Returns the topic without the mount point of the client's listener.
fn topic<'d>(delivery: &'d Delivery, context: &SendContext<'_>) -> &'d [u8] {
    let topic = delivery.message.topic_bytes();
    topic.get(context.mount_point_bytes..).unwrap_or(topic)
}

/// Returns the PUBLISH for a delivery, without its packet ID, if it has no properties and certainly fits into the
/// peer's Maximum Packet Size. This is the most common kind, for which encoding needs few decisions.
#[inline(always)]
pub(crate) fn plain_publish<'d>(
    delivery: &'d Delivery,
    context: &SendContext<'_>,
) -> Option<PublishParts<'d>> {
    let (topic, payload) = delivery.message.topic_and_payload_if_no_properties()?;
    let is_plain = matches!(delivery.identifiers, Identifiers::None)
        && context.aliases.is_none()
        && context.mount_point_bytes == 0
        && !context.omits_payload
        && !context.sends_message_origin_to_client
        && topic.len() + payload.len() + MAX_OVERHEAD_BYTES
            <= max_packet_bytes(context.maximum_packet_size);
    is_plain.then_some(PublishParts {
        qos: delivery.qos,
        retain: delivery.retain,
        topic,
        payload,
        ..PublishParts::default()
    })
}

/// Encodes a delivery as PUBLISH.
#[inline(always)]
pub(crate) fn write_publish(
    delivery: &Delivery,
    packet_id: Option<PacketId>,
    dup: bool,
    size: PacketFit,
    context: &mut SendContext<'_>,
    out: &mut Vec<u8>,
) {
    let payload = delivery.message.payload();
    write_publish_head(delivery, payload, packet_id, dup, size, context, out);
    if !context.omits_payload {
        out.extend_from_slice(payload);
    }
}

/// Encodes the bytes of a PUBLISH that precede `payload`.
#[inline(always)]
pub(crate) fn write_publish_head(
    delivery: &Delivery,
    payload: &[u8],
    packet_id: Option<PacketId>,
    dup: bool,
    size: PacketFit,
    context: &mut SendContext<'_>,
    out: &mut Vec<u8>,
) {
    let version = context.version;
    let aliases = context
        .aliases
        .as_mut()
        .filter(|_| size == PacketFit::WithAlias);
    let alias = aliases.and_then(|aliases| aliases.for_topic(delivery.message.topic_bytes()));
    let forwarded = encoded_properties_for_peer(delivery, context);
    let mut parts = publish_parts(delivery, &forwarded, payload, packet_id, dup, context);
    if let Some(alias) = alias {
        parts.topic_alias = Some(alias.alias);
        if alias.known {
            parts.topic = b"";
        }
    }
    let written = parts.encode_head(version, out);
    debug_assert!(written.is_ok(), "{written:?}");
}

/// Converts the time until a message expires to seconds, rounded up so that it doesn't become zero early.
fn seconds_left(left: Duration) -> u32 {
    u32::try_from(left.as_millis().div_ceil(1000)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_packet_is_larger_than_mqtt_can_encode() {
        assert_eq!(max_packet_bytes(100), 100);
        assert_eq!(max_packet_bytes(u32::MAX), 268_435_460);
    }
}
