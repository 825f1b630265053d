//! Sending of a [`Burst`] of QoS 0 messages.

use dunlin_codec::Burst;

use crate::Delivery;
use crate::send_context::{PacketFit, SendContext, write_publish_head};

/// Upper bound of the bytes by which a PUBLISH grows if it gets a property length, a topic alias and a Subscription
/// Identifier.
const MAX_ADDED_BYTES: usize = 16;

/// Encodes all messages of a burst. Returns `false`, and writes nothing, if one of them may exceed the peer's Maximum
/// Packet Size.
#[inline]
pub(crate) fn write_burst(
    delivery: &Delivery,
    burst: Burst<'_>,
    mut context: SendContext<'_>,
    out: &mut Vec<u8>,
) -> bool {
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
