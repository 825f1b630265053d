//! PUBACK, PUBREC, PUBREL and PUBCOMP (MQTT 5, 3.4 to 3.7), which share one format.

use crate::wire::{Reader, Sink};
use crate::{DecodeError, PacketId, PacketType, Properties, PropertyContext, ReasonCode, Version};

/// Acknowledgement of a QoS 1 or QoS 2 message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack<'a> {
    /// Packet ID of the acknowledged message.
    pub packet_id: PacketId,
    /// Reason code. Omitted in MQTT 3.x, whose acknowledgements decode as success.
    pub reason: ReasonCode,
    /// Properties of the packet. Always empty in MQTT 3.x.
    pub properties: Properties<'a>,
}

impl<'a> Ack<'a> {
    /// Creates a successful acknowledgement without properties.
    pub const fn success(packet_id: PacketId) -> Self {
        Self {
            packet_id,
            reason: ReasonCode::Success,
            properties: Properties::EMPTY,
        }
    }

    pub(crate) fn decode(
        packet_type: PacketType,
        mut reader: Reader<'a>,
        version: Version,
    ) -> Result<Self, DecodeError> {
        let mut ack = Self::success(reader.packet_id()?);
        // Reason code and properties are optional (MQTT 5, 3.4.2.1 and 3.4.2.2.1).
        if version.has_reason_codes() && !reader.is_empty() {
            ack.reason = reader.reason_code(packet_type)?;
            if !reader.is_empty() {
                ack.properties =
                    Properties::read(&mut reader, PropertyContext::Packet(packet_type))?;
            }
        }
        reader.finish()?;
        Ok(ack)
    }

    pub(crate) fn write(&self, version: Version, sink: &mut impl Sink) {
        sink.u16(self.packet_id.get());
        if !version.has_reason_codes() {
            return;
        }
        if !self.properties.is_empty() {
            sink.u8(self.reason as u8);
            self.properties.write(sink);
        } else if self.reason != ReasonCode::Success {
            sink.u8(self.reason as u8);
        }
    }
}

/// Packet type of an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum AckKind {
    /// Acknowledges a QoS 1 message.
    Puback = PacketType::Puback as u8,
    /// QoS 2, first step: the receiver has accepted or refused the message.
    Pubrec = PacketType::Pubrec as u8,
    /// QoS 2, second step: the sender confirms the PUBREC and won't send the PUBLISH again.
    Pubrel = PacketType::Pubrel as u8,
    /// QoS 2, third step: the receiver has discarded the packet ID.
    Pubcomp = PacketType::Pubcomp as u8,
}

impl AckKind {
    /// Length in bytes of the acknowledgements that [`decode_short_ack`] accepts.
    pub const SHORT_BYTES: usize = 4;

    const fn packet_type(self) -> PacketType {
        match self {
            Self::Puback => PacketType::Puback,
            Self::Pubrec => PacketType::Pubrec,
            Self::Pubrel => PacketType::Pubrel,
            Self::Pubcomp => PacketType::Pubcomp,
        }
    }
}

/// Decodes a successful acknowledgement without properties from the start of `bytes`. This 4-byte form is by far the
/// most common one. Returns `None` for all other input, which [`decode`](crate::decode) handles.
#[inline]
pub fn decode_short_ack(bytes: &[u8]) -> Option<(AckKind, PacketId)> {
    let [first_byte, 2, high, low] = *bytes.first_chunk()? else {
        return None;
    };
    let kind = match first_byte {
        0x40 => AckKind::Puback,
        0x50 => AckKind::Pubrec,
        0x62 => AckKind::Pubrel,
        0x70 => AckKind::Pubcomp,
        _ => return None,
    };
    let packet_id = PacketId::new(u16::from_be_bytes([high, low]))?;
    Some((kind, packet_id))
}

/// Appends an acknowledgement without properties. It takes 4 bytes, or 5 if it contains a reason code other than
/// success. MQTT 3.x has no reason codes, so the code is omitted.
pub fn encode_ack(
    kind: AckKind,
    packet_id: PacketId,
    reason: ReasonCode,
    version: Version,
    out: &mut Vec<u8>,
) {
    let first_byte = kind.packet_type().first_byte();
    let [high, low] = packet_id.get().to_be_bytes();
    if reason == ReasonCode::Success || !version.has_reason_codes() {
        out.bytes(&[first_byte, 2, high, low]);
    } else {
        out.bytes(&[first_byte, 3, high, low, reason as u8]);
    }
}
