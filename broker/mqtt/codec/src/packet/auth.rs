//! AUTH (MQTT 5, 3.15) for enhanced authentication.

use crate::wire::{Reader, Sink};
use crate::{
    DecodeError, EncodeError, PacketType, Properties, PropertyContext, ReasonCode, Version,
};

/// AUTH packet. Exists only in MQTT 5.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Auth<'a> {
    /// Reason code: success, continue or re-authenticate.
    pub reason: ReasonCode,
    /// Properties of the packet. Include an Authentication Method, unless the packet is empty, which means success.
    pub properties: Properties<'a>,
}

impl<'a> Auth<'a> {
    pub(crate) fn decode(mut reader: Reader<'a>) -> Result<Self, DecodeError> {
        if reader.is_empty() {
            return Ok(Self::default()); // MQTT 5, 3.15.2.1
        }
        let reason = reader.reason_code(PacketType::Auth)?;
        let properties = Properties::read(&mut reader, PropertyContext::Packet(PacketType::Auth))?;
        reader.finish()?;
        if properties.authentication_method().is_none() {
            return Err(DecodeError::protocol(
                "AUTH without Authentication Method (MQTT 5, 3.15.2.2.2)",
            ));
        }
        Ok(Self { reason, properties })
    }

    pub(crate) fn write(&self, version: Version, sink: &mut impl Sink) {
        if !version.has_auth() {
            sink.refuse(EncodeError::NotInVersion);
        }
        if self.reason != ReasonCode::Success || !self.properties.is_empty() {
            sink.u8(self.reason as u8);
            self.properties.write(sink);
        }
    }
}
