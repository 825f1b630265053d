//! SUBACK and UNSUBACK (MQTT 5, 3.9 and 3.11), with one reason code per topic filter.

use core::fmt;

use crate::wire::{Reader, Sink};
use crate::{
    DecodeError, EncodeError, PacketId, PacketType, Properties, PropertyContext, ReasonCode,
    Version,
};

/// SUBACK or UNSUBACK packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suback<'a> {
    /// Packet ID of the acknowledged SUBSCRIBE or UNSUBSCRIBE.
    pub packet_id: PacketId,
    /// Properties of the packet. Always empty in MQTT 3.x.
    pub properties: Properties<'a>,
    /// Reason codes in the order of the topic filters. Empty in an UNSUBACK of MQTT 3.x. In a SUBACK of MQTT 3.x, all
    /// errors have the code 0x80.
    pub reasons: ReasonCodes<'a>,
}

impl<'a> Suback<'a> {
    pub(crate) fn decode(
        packet_type: PacketType,
        mut reader: Reader<'a>,
        version: Version,
    ) -> Result<Self, DecodeError> {
        let packet_id = reader.packet_id()?;
        let properties = if version.has_properties() {
            Properties::read(&mut reader, PropertyContext::Packet(packet_type))?
        } else {
            Properties::EMPTY
        };
        if !has_reasons(packet_type, version) {
            reader.finish()?;
            return Ok(Self {
                packet_id,
                properties,
                reasons: ReasonCodes::default(),
            });
        }
        let reasons = ReasonCodes::parse(reader.rest(), packet_type, version)?;
        Ok(Self {
            packet_id,
            properties,
            reasons,
        })
    }

    pub(crate) fn write(&self, packet_type: PacketType, version: Version, sink: &mut impl Sink) {
        sink.u16(self.packet_id.get());
        if version.has_properties() {
            self.properties.write(sink);
        }
        if !has_reasons(packet_type, version) {
            return;
        }
        if self.reasons.0.is_empty() {
            sink.refuse(EncodeError::Empty);
        }
        if version.has_reason_codes() {
            return sink.bytes(self.reasons.0);
        }
        for reason in self.reasons.iter() {
            sink.u8(if reason.is_error() {
                FAILURE
            } else {
                reason as u8
            });
        }
    }
}

/// SUBACK return code for all errors in MQTT 3.1.1.
const FAILURE: u8 = ReasonCode::UnspecifiedError as u8;

fn has_reasons(packet_type: PacketType, version: Version) -> bool {
    packet_type == PacketType::Suback || version.has_reason_codes()
}

/// Encoded reason codes of a SUBACK or UNSUBACK.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct ReasonCodes<'a>(&'a [u8]);

impl<'a> ReasonCodes<'a> {
    fn parse(
        bytes: &'a [u8],
        packet_type: PacketType,
        version: Version,
    ) -> Result<Self, DecodeError> {
        if bytes.is_empty() {
            return Err(DecodeError::protocol(
                "an acknowledgment without reason codes [MQTT-3.8.4-6]",
            ));
        }
        if version.has_reason_codes() {
            let mut reader = Reader::new(bytes);
            while !reader.is_empty() {
                reader.reason_code(packet_type)?;
            }
        } else if bytes.iter().any(|&byte| byte > 2 && byte != FAILURE) {
            return Err(DecodeError::malformed(
                "a reserved SUBACK return code (MQTT 3.1.1 [MQTT-3.9.3-2])",
            ));
        }
        Ok(Self(bytes))
    }

    /// Returns the reason codes in the order of the topic filters.
    pub fn iter(&self) -> impl Iterator<Item = ReasonCode> + use<'a> {
        self.0.iter().copied().filter_map(ReasonCode::from_u8)
    }

    /// Returns the number of reason codes.
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether there are no reason codes, as in an UNSUBACK of MQTT 3.x.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for ReasonCodes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// Builder for [`ReasonCodes`]. Can also be created with `collect`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReasonCodesBuf(Vec<u8>);

impl ReasonCodesBuf {
    /// Creates an empty list of reason codes.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Appends the reason code for the next topic filter.
    pub fn push(&mut self, reason: ReasonCode) {
        self.0.push(reason as u8);
    }

    /// Returns the reason codes for use in a [`Suback`].
    pub fn as_reason_codes(&self) -> ReasonCodes<'_> {
        ReasonCodes(&self.0)
    }
}

impl FromIterator<ReasonCode> for ReasonCodesBuf {
    fn from_iter<I: IntoIterator<Item = ReasonCode>>(reasons: I) -> Self {
        Self(reasons.into_iter().map(|reason| reason as u8).collect())
    }
}
