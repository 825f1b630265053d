//! CONNECT (MQTT 5, 3.1), the first packet from a client.

use crate::wire::{Reader, Sink};
use crate::{
    DecodeError, EncodeError, PacketType, Properties, PropertyContext, Qos, ReasonCode, Version,
};

/// Recommended limit for the length of a CONNECT in bytes. Allows five fields of 64 KiB (client ID, will topic, will
/// payload, user name, password) and 192 KiB of properties. A lower limit than for other packets, because the broker
/// must buffer the CONNECT of a client that is not authenticated.
pub const MAX_CONNECT_SIZE: u32 = 512 * 1024;

/// CONNECT packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Connect<'a> {
    /// Protocol version of the connection.
    pub version: Version,
    /// Whether to discard an existing session. Corresponds to Clean Session in MQTT 3.x, which also discards the new
    /// session at the end of the connection. See [`Connect::session_expiry_interval`].
    pub clean_start: bool,
    /// Keep-alive interval in seconds. 0 disables it.
    pub keep_alive: u16,
    /// Client ID. May be empty. The session layer decides whether to assign one.
    pub client_id: &'a str,
    /// Message to publish if the connection ends without a normal DISCONNECT.
    pub will: Option<Will<'a>>,
    /// User name.
    pub username: Option<&'a str>,
    /// Password. May contain any bytes. MQTT 3.x requires a user name with it.
    pub password: Option<&'a [u8]>,
    /// Properties of the packet. Always empty in MQTT 3.x.
    pub properties: Properties<'a>,
    /// Whether the client declares that it is a bridge: like Mosquitto's bridges, it sets the bit 0x80 of the protocol
    /// level. Always `false` in MQTT 5.
    pub bridge: bool,
}

/// Will message, which the server publishes if the connection ends without a normal DISCONNECT.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Will<'a> {
    /// QoS of the will message.
    pub qos: Qos,
    /// Whether the will message is retained.
    pub retain: bool,
    /// Topic of the will message. Valid UTF-8, but not yet validated as a topic name.
    pub topic: &'a str,
    /// Payload of the will message, at most 65,535 bytes.
    pub payload: &'a [u8],
    /// Properties of the will message. Always empty in MQTT 3.x.
    pub properties: Properties<'a>,
}

const CLEAN_START: u8 = 0x02;
const WILL: u8 = 0x04;
const WILL_RETAIN: u8 = 0x20;
const PASSWORD: u8 = 0x40;
const USERNAME: u8 = 0x80;

/// Maximum number of bytes that determine the version: a protocol name of up to six characters, and the protocol level.
const VERSION_BYTES: usize = 2 + 6 + 1;

/// Bit in the protocol level that marks Mosquitto's bridges. Valid for levels 3 and 4 only.
const BRIDGE: u8 = 0x80;

impl<'a> Connect<'a> {
    /// Returns how many seconds the session persists after the end of the connection. `u32::MAX` means that it never
    /// expires. In MQTT 3.x a session never expires, or ends with the connection if Clean Session is set (MQTT 5,
    /// 3.1.2.11.2).
    pub fn session_expiry_interval(&self) -> u32 {
        if self.version.has_properties() {
            self.properties.session_expiry_interval().unwrap_or(0)
        } else if self.clean_start {
            0
        } else {
            u32::MAX
        }
    }

    pub(crate) fn decode(
        first_byte: u8,
        mut reader: Reader<'a>,
        overlong: bool,
    ) -> Result<Self, DecodeError> {
        let (version, bridge) = decode_version(&mut reader)?;
        if first_byte & 0x0F != 0 && !version.has_lax_flags() {
            return Err(DecodeError::RESERVED_FLAGS.with_connect_version(version));
        }
        if overlong && version.requires_minimal_var_int_encoding() {
            return Err(DecodeError::OVERLONG.with_connect_version(version));
        }
        Self::decode_after_version(reader, version, bridge)
            .map_err(|error| error.with_connect_version(version))
    }

    /// Returns the error `why` for an invalid CONNECT that has `length` bytes after the fixed header. Returns `None`
    /// until the protocol version has arrived, because the server needs it to send a CONNACK.
    pub(crate) fn add_protocol_version_to_error(
        beginning: &[u8],
        length: usize,
        why: DecodeError,
    ) -> Option<DecodeError> {
        let beginning = beginning.get(..VERSION_BYTES.min(length))?;
        Some(match decode_version(&mut Reader::new(beginning)) {
            Ok((version, _)) => why.with_connect_version(version),
            Err(error) => error,
        })
    }

    fn decode_after_version(
        mut reader: Reader<'a>,
        version: Version,
        bridge: bool,
    ) -> Result<Self, DecodeError> {
        let flags = reader.u8()?;
        check_flags(flags, version)?;
        let keep_alive = reader.u16()?;
        let properties = if version.has_properties() {
            Properties::read(&mut reader, PropertyContext::Packet(PacketType::Connect))?
        } else {
            Properties::EMPTY
        };
        let client_id = reader.text()?;
        let will = if flags & WILL != 0 {
            Some(Will::decode(&mut reader, flags, version)?)
        } else {
            None
        };
        // In MQTT 3.1, user name and password may be missing even if their flags are set: "the Remaining Length takes
        // precedence".
        let is_present = |flag, reader: &Reader<'_>| {
            flags & flag != 0 && !(version.has_lax_flags() && reader.is_empty())
        };
        let username = if is_present(USERNAME, &reader) {
            Some(reader.text()?)
        } else {
            None
        };
        let password = if is_present(PASSWORD, &reader) {
            Some(reader.binary()?)
        } else {
            None
        };
        reader.finish()?;
        Ok(Self {
            version,
            clean_start: flags & CLEAN_START != 0,
            keep_alive,
            client_id,
            will,
            username,
            password,
            properties,
            bridge,
        })
    }

    pub(crate) fn write(&self, sink: &mut impl Sink) {
        if self.password.is_some()
            && self.username.is_none()
            && !self.version.allows_password_alone()
        {
            sink.refuse(EncodeError::NotInVersion);
        }
        let bridge = self.bridge && !self.version.has_properties();
        sink.text(self.version.protocol_name());
        sink.u8(self.version.protocol_level() | if bridge { BRIDGE } else { 0 });
        sink.u8(self.flags());
        sink.u16(self.keep_alive);
        if self.version.has_properties() {
            self.properties.write(sink);
        }
        sink.text(self.client_id);
        if let Some(will) = &self.will {
            will.write(self.version, sink);
        }
        if let Some(username) = self.username {
            sink.text(username);
        }
        if let Some(password) = self.password {
            sink.binary(password);
        }
    }

    fn flags(&self) -> u8 {
        let will = self.will.map_or(0, |will| {
            WILL | (will.qos as u8) << 3 | if will.retain { WILL_RETAIN } else { 0 }
        });
        will | if self.clean_start { CLEAN_START } else { 0 }
            | if self.username.is_some() { USERNAME } else { 0 }
            | if self.password.is_some() { PASSWORD } else { 0 }
    }
}

impl<'a> Will<'a> {
    fn decode(reader: &mut Reader<'a>, flags: u8, version: Version) -> Result<Self, DecodeError> {
        let qos = Qos::from_u8(flags >> 3 & 3)
            .ok_or(DecodeError::malformed("Will QoS 3 [MQTT-3.1.2-12]"))?;
        let properties = if version.has_properties() {
            Properties::read(reader, PropertyContext::Will)?
        } else {
            Properties::EMPTY
        };
        let (topic, payload) = (reader.text()?, reader.binary()?);
        Ok(Self {
            qos,
            retain: flags & WILL_RETAIN != 0,
            topic,
            payload,
            properties,
        })
    }

    fn write(&self, version: Version, sink: &mut impl Sink) {
        if version.has_properties() {
            self.properties.write(sink);
        }
        sink.text(self.topic);
        sink.binary(self.payload);
    }
}

/// Decodes protocol name and protocol level. Also returns whether Mosquitto's bridge bit is set.
fn decode_version(reader: &mut Reader<'_>) -> Result<(Version, bool), DecodeError> {
    const UNSUPPORTED: ReasonCode = ReasonCode::UnsupportedProtocolVersion;
    let name = reader.binary()?;
    if name != b"MQTT" && name != b"MQIsdp" {
        return Err(DecodeError::new(
            UNSUPPORTED,
            "not MQTT's protocol name [MQTT-3.1.2-1]",
        ));
    }
    let level = reader.u8()?;
    match (name, level & !BRIDGE, level & BRIDGE != 0) {
        (b"MQIsdp", 3, bridge) => Ok((Version::Mqtt31, bridge)),
        (b"MQTT", 4, bridge) => Ok((Version::Mqtt311, bridge)),
        (b"MQTT", 5, false) => Ok((Version::Mqtt5, false)),
        _ => Err(
            DecodeError::new(UNSUPPORTED, "an unknown protocol level [MQTT-3.1.2-2]")
                .with_connect_version(Version::Mqtt311),
        ),
    }
}

fn check_flags(flags: u8, version: Version) -> Result<(), DecodeError> {
    const RESERVED: u8 = 0x01;
    const WILL_QOS: u8 = 0x18;
    if flags & PASSWORD != 0 && flags & USERNAME == 0 && !version.allows_password_alone() {
        return Err(DecodeError::malformed(
            "a password without user name [MQTT-3.1.2-22]",
        ));
    }
    if version.has_lax_flags() {
        return Ok(());
    }
    if flags & RESERVED != 0 {
        return Err(DecodeError::malformed(
            "the reserved CONNECT flag is set [MQTT-3.1.2-3]",
        ));
    }
    if flags & WILL == 0 && flags & (WILL_QOS | WILL_RETAIN) != 0 {
        return Err(DecodeError::malformed(
            "Will QoS or Will Retain without a will [MQTT-3.1.2-11] [MQTT-3.1.2-13]",
        ));
    }
    Ok(())
}
