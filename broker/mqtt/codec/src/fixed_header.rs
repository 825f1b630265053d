//! Fixed header (MQTT 5, 2.1): packet types with their flags, and the maximum packet length.

/// Maximum value of the Remaining Length and of other variable byte integers (MQTT 5, 1.5.5).
pub const MAX_REMAINING_LENGTH: usize = 268_435_455;

/// Maximum length of a packet in bytes, including the fixed header.
pub const MAX_PACKET_SIZE: usize = MAX_REMAINING_LENGTH + 5;

/// Control packet type with its numeric value (MQTT 5, 2.1.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
#[expect(missing_docs, reason = "the standard's names and values")]
pub enum PacketType {
    Connect = 1,
    Connack = 2,
    Publish = 3,
    Puback = 4,
    Pubrec = 5,
    Pubrel = 6,
    Pubcomp = 7,
    Subscribe = 8,
    Suback = 9,
    Unsubscribe = 10,
    Unsuback = 11,
    Pingreq = 12,
    Pingresp = 13,
    Disconnect = 14,
    Auth = 15,
}

impl PacketType {
    /// Returns the packet type from the first byte of a packet, or `None` for the forbidden type 0.
    pub const fn from_first_byte(byte: u8) -> Option<Self> {
        Some(match byte >> 4 {
            1 => Self::Connect,
            2 => Self::Connack,
            3 => Self::Publish,
            4 => Self::Puback,
            5 => Self::Pubrec,
            6 => Self::Pubrel,
            7 => Self::Pubcomp,
            8 => Self::Subscribe,
            9 => Self::Suback,
            10 => Self::Unsubscribe,
            11 => Self::Unsuback,
            12 => Self::Pingreq,
            13 => Self::Pingresp,
            14 => Self::Disconnect,
            15 => Self::Auth,
            _ => return None,
        })
    }

    /// Returns the flags that packets of this type must have. Not valid for PUBLISH, which has variable flags
    /// [MQTT-2.1.3-1].
    pub(crate) const fn fixed_flags(self) -> u8 {
        match self {
            Self::Pubrel | Self::Subscribe | Self::Unsubscribe => 0b0010,
            _ => 0,
        }
    }

    /// Returns the first byte of a packet with this type. Not valid for PUBLISH, which has variable flags.
    pub(crate) const fn first_byte(self) -> u8 {
        (self as u8) << 4 | self.fixed_flags()
    }

    /// Returns a bit mask with a single bit for this packet type.
    pub(crate) const fn bit(self) -> u16 {
        1 << self as u8
    }
}
