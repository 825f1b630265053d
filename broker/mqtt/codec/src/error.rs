//! Errors of the decoder and encoder.

use core::fmt;

use crate::{ReasonCode, Version};

/// Reason for refusing a packet from the peer. The connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodeError {
    /// Reason code for DISCONNECT or CONNACK, if the protocol version supports one.
    pub reason: ReasonCode,
    /// Description of the violation and the clause in the standard. Never contains data from the peer.
    pub message: &'static str,
    /// Protocol version for a CONNACK that refuses an invalid CONNECT, or `None` if no CONNACK can be sent. For unknown
    /// protocol levels this is 3.1.1, which every client understands [MQTT-3.1.2-2].
    pub connect_version: Option<Version>,
}

impl DecodeError {
    pub(crate) const RESERVED_FLAGS: Self =
        Self::malformed("reserved fixed header flags [MQTT-2.1.3-1]");
    pub(crate) const OVERLONG: Self =
        Self::malformed("a length is encoded in more bytes than it needs [MQTT-1.5.5-1]");

    pub(crate) const fn new(reason: ReasonCode, message: &'static str) -> Self {
        Self {
            reason,
            message,
            connect_version: None,
        }
    }

    /// Creates an error for a packet that can't be parsed (reason code 0x81).
    pub(crate) const fn malformed(message: &'static str) -> Self {
        Self::new(ReasonCode::MalformedPacket, message)
    }

    /// Creates an error for a packet with forbidden contents (reason code 0x82).
    pub(crate) const fn protocol(message: &'static str) -> Self {
        Self::new(ReasonCode::ProtocolError, message)
    }

    pub(crate) const fn with_connect_version(self, version: Version) -> Self {
        Self {
            connect_version: Some(version),
            ..self
        }
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (0x{:02X})", self.message, self.reason as u8)
    }
}

impl core::error::Error for DecodeError {}

/// Reason why a packet can't be encoded. The output buffer stays unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncodeError {
    /// The packet exceeds [`crate::MAX_PACKET_SIZE`].
    PacketTooLarge,
    /// A string or binary value is longer than 65,535 bytes, a subscription identifier is not in the range from 1 to
    /// 268,435,455, or the property Maximum QoS is 2.
    FieldOutOfRange,
    /// A PUBLISH with QoS 1 or 2 has no packet ID, or a PUBLISH with QoS 0 has a packet ID or DUP [MQTT-2.2.1-2]
    /// [MQTT-3.3.1-2].
    PacketIdMismatch,
    /// A SUBSCRIBE, UNSUBSCRIBE, SUBACK or MQTT 5 UNSUBACK has no entries [MQTT-3.8.3-2].
    Empty,
    /// The protocol version doesn't support the packet. Examples are AUTH, a password without user name, and a refusal
    /// without a matching CONNACK return code. In the last case, close the connection without CONNACK (MQTT 3.1.1
    /// [MQTT-3.2.2-6]).
    NotInVersion,
}

impl fmt::Display for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::PacketTooLarge => "the packet is longer than 268,435,460 bytes",
            Self::FieldOutOfRange => "a field is longer or larger than its encoding allows",
            Self::PacketIdMismatch => "the packet identifier or DUP flag does not match the QoS",
            Self::Empty => "the packet contains no subscription",
            Self::NotInVersion => "the packet does not exist in this protocol version",
        })
    }
}

impl core::error::Error for EncodeError {}
