//! Bursts: consecutive PUBLISH packets with QoS 0 and the same topic.
//!
//! Clients with high message rates send many such packets at once. They differ only in their payloads, so a broker can
//! check and route them together, and forward their bytes unchanged.

use crate::wire::VarInt;
use crate::{PacketType, Version};

/// Consecutive PUBLISH packets with QoS 0 and the same topic, without RETAIN flag and properties.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Burst<'a> {
    /// The encoded packets.
    pub packets: &'a [u8],
    /// Number of packets.
    pub count: usize,
    /// Total length of the payloads.
    pub payload_bytes: usize,
    /// Whether the packets have an empty list of properties, as in MQTT 5.
    pub has_properties: bool,
}

/// Limits for the size of a [`Burst`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BurstLimits {
    /// Maximum number of packets.
    pub count: usize,
    /// Maximum length of all packets together.
    pub bytes: usize,
    /// Maximum length of one packet.
    pub packet_bytes: usize,
}

impl<'a> Burst<'a> {
    /// Returns the burst for `topic` at the start of `bytes`, if it has at least two packets.
    #[inline]
    pub fn find(
        bytes: &'a [u8],
        topic: &str,
        version: Version,
        limits: BurstLimits,
    ) -> Option<Self> {
        let has_properties = version.has_properties();
        let bytes = &bytes[..bytes.len().min(limits.bytes)];
        let head = head(split_packet(bytes)?.0, has_properties)?;
        if head[2..head.len() - usize::from(has_properties)] != *topic.as_bytes() {
            return None;
        }
        let (mut rest, mut count, mut payload_bytes) = (bytes, 0, 0);
        while count < limits.count
            && let Some((body, after)) = split_packet(rest)
            && rest.len() - after.len() <= limits.packet_bytes
            && let Some(payload) = body.strip_prefix(head)
        {
            (rest, count) = (after, count + 1);
            payload_bytes += payload.len();
        }
        (count > 1).then(|| Burst {
            packets: &bytes[..bytes.len() - rest.len()],
            count,
            payload_bytes,
            has_properties,
        })
    }

    /// Returns the payloads of the packets, in their order.
    pub fn payloads(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.packets;
        std::iter::from_fn(move || {
            let (body, after) = split_packet(rest)?;
            rest = after;
            Some(&body[head(body, self.has_properties)?.len()..])
        })
    }
}

/// Splits off a complete PUBLISH packet without flags. Returns its bytes after the fixed header, and the following bytes.
#[inline]
fn split_packet(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&first_byte, rest) = bytes.split_first()?;
    if first_byte != PacketType::Publish.first_byte() {
        return None;
    }
    let remaining = VarInt::read(rest).ok()??;
    if remaining.is_overlong {
        return None;
    }
    rest[remaining.len..].split_at_checked(remaining.value as usize)
}

/// Returns the bytes of a packet's body before its payload, or `None` if the packet has properties.
#[inline]
fn head(body: &[u8], has_properties: bool) -> Option<&[u8]> {
    let topic_end = 2 + usize::from(u16::from_be_bytes(*body.first_chunk()?));
    let head = body.get(..topic_end + usize::from(has_properties))?;
    (!has_properties || head[topic_end] == 0).then_some(head)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Qos, decode_publish};

    const LIMITS: BurstLimits = BurstLimits {
        count: 4,
        bytes: 24,
        packet_bytes: 8,
    };

    fn payloads(bytes: &[u8], version: Version) -> Vec<&[u8]> {
        let burst = Burst::find(bytes, "t", version, LIMITS);
        burst.into_iter().flat_map(Burst::payloads).collect()
    }

    #[test]
    fn a_burst_ends_before_the_first_packet_that_differs() {
        let two = [0x30, 5, 0, 1, b't', 0, b'a', 0x30, 5, 0, 1, b't', 0, b'b'];
        for next in [
            &[0x30, 5, 0, 1, b'u', 0, b'c'][..],
            &[0x31, 5, 0, 1, b't', 0, b'c'],
            &[0x32, 6, 0, 1, b't', 0, 1, 0],
            &[0x30, 6, 0, 1, b't', 2, 1, 1],
            &[0x30, 0x85, 0, 0, 1, b't', 0, b'c'],
            &[0x30, 7, 0, 1, b't', 0, b'b', b'i', b'g'],
            &[0x30, 5, 0, 1, b't', 0],
            &[0xC0, 0],
        ] {
            let bytes = [&two, next].concat();
            assert_eq!(payloads(&bytes, Version::Mqtt5), [b"a", b"b"], "{next:?}");
            assert_eq!(Burst::find(&bytes[7..], "t", Version::Mqtt5, LIMITS), None);
        }
    }

    #[test]
    fn a_burst_respects_its_limits() {
        let (short, long) = ([0x30, 3, 0, 1, b't'], [0x30, 6, 0, 1, b't', 1, 2, 3]);
        assert_eq!(payloads(&short.repeat(9), Version::Mqtt311).len(), 4);
        assert_eq!(payloads(&long.repeat(9), Version::Mqtt311).len(), 3);
    }

    proptest! {
        #[test]
        fn the_packets_of_a_burst_decode_like_the_first(
            bodies in prop::collection::vec(prop::collection::vec(0..2u8, 0..4), 0..6),
            version in prop::sample::select(vec![Version::Mqtt311, Version::Mqtt5]),
        ) {
            let packet = |rest: &Vec<u8>| [&[0x30, 3 + rest.len() as u8, 0, 1, b't'], &rest[..]].concat();
            let bytes: Vec<u8> = bodies.iter().flat_map(packet).collect();
            let Some(burst) = Burst::find(&bytes, "t", version, LIMITS) else {
                return Ok(());
            };
            let mut rest = burst.packets;
            for payload in burst.payloads() {
                let decoded = decode_publish(rest, version, u32::MAX, "");
                let (publish, length) = decoded.expect("valid").expect("complete");
                prop_assert_eq!((publish.topic, publish.qos, publish.payload), ("t", Qos::AtMostOnce, payload));
                prop_assert!(publish.properties.is_empty());
                rest = &rest[length..];
            }
            prop_assert!(rest.is_empty());
            prop_assert_eq!(burst.payloads().count(), burst.count);
            prop_assert_eq!(burst.payloads().map(<[u8]>::len).sum::<usize>(), burst.payload_bytes);
        }
    }
}
