//! Bursts: consecutive PUBLISH packets with the same topic and QoS.
//!
//! Clients with high message rates send many such packets at once. They differ only in their payloads and packet IDs, so
//! a broker can check and route them together.

use crate::wire::VarInt;
use crate::{PacketId, PacketType, Qos, Version};

/// Consecutive PUBLISH packets with the same topic and QoS, without DUP, RETAIN and properties.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Burst<'a> {
    /// The encoded packets.
    pub packets: &'a [u8],
    /// QoS of all packets.
    pub qos: Qos,
    /// Number of packets.
    pub count: usize,
    /// Total length of the payloads.
    pub payload_bytes: usize,
    /// Whether each packet has a Property Length field, as in MQTT 5. The length is always 0, because packets with
    /// properties are never part of a burst.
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
    /// Returns the run of consecutive PUBLISH packets with this `topic` and the same QoS at the start of `bytes`.
    /// Returns `None` if the run has fewer than two packets.
    #[inline]
    pub fn find(
        bytes: &'a [u8],
        topic: &str,
        version: Version,
        limits: BurstLimits,
    ) -> Option<Self> {
        let has_properties = version.has_properties();
        let bytes = &bytes[..bytes.len().min(limits.bytes)];
        let qos = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce]
            .into_iter()
            .find(|qos| bytes.first() == Some(&first_byte(*qos)))?;
        let (mut rest, mut count, mut payload_bytes) = (bytes, 0, 0);
        while count < limits.count
            && let Some((packet, after)) = split_packet(rest, qos, has_properties)
            && rest.len() - after.len() <= limits.packet_bytes
            && packet.topic == topic.as_bytes()
        {
            (rest, count) = (after, count + 1);
            payload_bytes += packet.payload.len();
        }
        (count > 1).then(|| Burst {
            packets: &bytes[..bytes.len() - rest.len()],
            qos,
            count,
            payload_bytes,
            has_properties,
        })
    }

    /// Returns the payloads of the packets, in their order.
    pub fn payloads(self) -> impl Iterator<Item = &'a [u8]> {
        self.split().map(|packet| packet.payload)
    }

    /// Returns the packet IDs in the order of their packets. QoS 0 packets have no packet IDs.
    pub fn packet_ids(self) -> impl Iterator<Item = PacketId> {
        self.split().map_while(|packet| packet.packet_id)
    }

    /// Returns a burst with only the first `count` packets.
    pub fn truncated(self, count: usize) -> Self {
        if count >= self.count {
            return self;
        }
        let mut rest = self.packets;
        let mut payload_bytes = 0;
        for _ in 0..count {
            if let Some((packet, after)) = split_packet(rest, self.qos, self.has_properties) {
                payload_bytes += packet.payload.len();
                rest = after;
            }
        }
        Burst {
            packets: &self.packets[..self.packets.len() - rest.len()],
            count,
            payload_bytes,
            ..self
        }
    }

    fn split(self) -> impl Iterator<Item = BurstPacket<'a>> {
        let mut rest = self.packets;
        std::iter::from_fn(move || {
            let (packet, after) = split_packet(rest, self.qos, self.has_properties)?;
            rest = after;
            Some(packet)
        })
    }
}

struct BurstPacket<'a> {
    topic: &'a [u8],
    packet_id: Option<PacketId>,
    payload: &'a [u8],
}

fn first_byte(qos: Qos) -> u8 {
    PacketType::Publish.first_byte() | (qos as u8) << 1
}

/// Splits off a complete PUBLISH packet that can be a part of a burst. Returns the packet and the following bytes.
#[inline(always)]
fn split_packet(bytes: &[u8], qos: Qos, has_properties: bool) -> Option<(BurstPacket<'_>, &[u8])> {
    let rest = bytes.strip_prefix(&[first_byte(qos)])?;
    let remaining = VarInt::read(rest).ok()??;
    if remaining.is_overlong {
        return None;
    }
    let (body, after) = rest[remaining.len..].split_at_checked(remaining.value as usize)?;
    let (length, body) = body.split_first_chunk()?;
    let (topic, mut payload) = body.split_at_checked(u16::from_be_bytes(*length).into())?;
    let mut packet_id = None;
    if qos != Qos::AtMostOnce {
        let (id, rest) = payload.split_first_chunk()?;
        (packet_id, payload) = (Some(PacketId::new(u16::from_be_bytes(*id))?), rest);
    }
    if has_properties {
        payload = payload.strip_prefix(&[0])?;
    }
    let packet = BurstPacket {
        topic,
        packet_id,
        payload,
    };
    Some((packet, after))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::decode_publish;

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

    #[test]
    fn a_truncated_burst_equals_a_shorter_one() {
        let bytes = [0x30, 4, 0, 1, b't', b'a'].repeat(3);
        let find =
            |length: usize| Burst::find(&bytes[..length], "t", Version::Mqtt311, LIMITS).unwrap();
        assert_eq!(find(18).truncated(2), find(12));
        assert_eq!(find(18).truncated(3), find(18));
    }

    proptest! {
        #[test]
        fn the_packets_of_a_burst_decode_like_the_first(
            bodies in prop::collection::vec(prop::collection::vec(0..2u8, 0..5), 0..6),
            qos in prop::sample::select(vec![Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce]),
            version in prop::sample::select(vec![Version::Mqtt311, Version::Mqtt5]),
        ) {
            let packet = |rest: &Vec<u8>| [&[first_byte(qos), 3 + rest.len() as u8, 0, 1, b't'], &rest[..]].concat();
            let bytes: Vec<u8> = bodies.iter().flat_map(packet).collect();
            let Some(burst) = Burst::find(&bytes, "t", version, LIMITS) else {
                return Ok(());
            };
            let (mut rest, mut packet_ids) = (burst.packets, burst.packet_ids());
            for payload in burst.payloads() {
                let decoded = decode_publish(rest, version, u32::MAX, "");
                let (publish, length) = decoded.expect("valid").expect("complete");
                prop_assert_eq!((publish.topic, publish.qos, publish.payload), ("t", qos, payload));
                prop_assert_eq!(publish.packet_id, packet_ids.next());
                prop_assert!(publish.properties.is_empty());
                rest = &rest[length..];
            }
            prop_assert!(rest.is_empty());
            prop_assert_eq!(burst.payloads().count(), burst.count);
            prop_assert_eq!(burst.payloads().map(<[u8]>::len).sum::<usize>(), burst.payload_bytes);
        }
    }
}
