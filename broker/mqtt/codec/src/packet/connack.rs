//! CONNACK (MQTT 5, 3.2), the server's response to CONNECT.

use crate::wire::{Reader, Sink};
use crate::{
    DecodeError, EncodeError, PacketType, Properties, PropertyContext, ReasonCode, Version,
};

/// CONNACK packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Connack<'a> {
    /// Whether the server resumes an existing session. Always `false` for a refusal [MQTT-3.2.2-6] and in MQTT 3.1.
    pub session_present: bool,
    /// Reason code. In MQTT 3.x it corresponds to a return code, see [`ReasonCode::connack_return_code`].
    pub reason: ReasonCode,
    /// Properties of the packet. Always empty in MQTT 3.x.
    pub properties: Properties<'a>,
}

impl<'a> Connack<'a> {
    pub(crate) fn decode(mut reader: Reader<'a>, version: Version) -> Result<Self, DecodeError> {
        let flags = reader.u8()?;
        if flags > 1 && version.has_session_present() {
            return Err(DecodeError::malformed(
                "reserved CONNACK flags are set [MQTT-3.2.2-1]",
            ));
        }
        let session_present = flags == 1 && version.has_session_present();
        let reason = if version.has_reason_codes() {
            reader.reason_code(PacketType::Connack)?
        } else {
            ReasonCode::from_connack_return_code(reader.u8()?).ok_or(DecodeError::malformed(
                "a reserved CONNACK return code (MQTT 3.1.1, 3.2.2.3)",
            ))?
        };
        if session_present && reason.is_error() {
            return Err(DecodeError::protocol(
                "a refusal with Session Present [MQTT-3.2.2-6]",
            ));
        }
        let properties = if version.has_properties() {
            Properties::read(&mut reader, PropertyContext::Packet(PacketType::Connack))?
        } else {
            Properties::EMPTY
        };
        reader.finish()?;
        Ok(Self {
            session_present,
            reason,
            properties,
        })
    }

    pub(crate) fn write(&self, version: Version, sink: &mut impl Sink) {
        let session_present =
            self.session_present && version.has_session_present() && !self.reason.is_error();
        sink.u8(u8::from(session_present));
        if version.has_reason_codes() {
            sink.u8(self.reason as u8);
        } else {
            match self.reason.connack_return_code() {
                Some(code) => sink.u8(code),
                None => sink.refuse(EncodeError::NotInVersion),
            }
        }
        if version.has_properties() {
            self.properties.write(sink);
        }
    }
}
