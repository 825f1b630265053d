//! DISCONNECT (MQTT 5, 3.14), the last packet of a connection.

use crate::wire::{Reader, Sink};
use crate::{DecodeError, PacketType, Properties, PropertyContext, ReasonCode, Version};

/// DISCONNECT packet. In MQTT 3.x only clients can send it, and only for a normal disconnection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disconnect<'a> {
    /// Reason code. `Success` is a normal disconnection, which discards the will message.
    pub reason: ReasonCode,
    /// Properties of the packet. Always empty in MQTT 3.x.
    pub properties: Properties<'a>,
}

impl<'a> Disconnect<'a> {
    pub(crate) fn decode(mut reader: Reader<'a>, version: Version) -> Result<Self, DecodeError> {
        let mut disconnect = Self::default();
        // Reason code and properties are optional (MQTT 5, 3.14.2.1 and 3.14.2.2.1).
        if version.has_reason_codes() && !reader.is_empty() {
            disconnect.reason = reader.reason_code(PacketType::Disconnect)?;
            if !reader.is_empty() {
                disconnect.properties =
                    Properties::read(&mut reader, PropertyContext::Packet(PacketType::Disconnect))?;
            }
        }
        reader.finish()?;
        Ok(disconnect)
    }

    pub(crate) fn write(&self, version: Version, sink: &mut impl Sink) {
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
