//! Quality of service levels, and the identifiers that acknowledgements refer to.

/// Quality of service, which defines how often a message may arrive (MQTT 5, 4.3).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Qos {
    /// QoS 0: sent once without acknowledgement. The message may be lost.
    #[default]
    AtMostOnce = 0,
    /// QoS 1: acknowledged by the receiver, and sent again on the next connection if the acknowledgement is missing.
    /// The message may arrive several times.
    AtLeastOnce = 1,
    /// QoS 2: acknowledged in several steps (see [`AckKind`](crate::AckKind)). The message arrives exactly once.
    ExactlyOnce = 2,
}

impl Qos {
    /// Returns the QoS for a number from 0 to 2.
    pub const fn from_u8(level: u8) -> Option<Self> {
        match level {
            0 => Some(Self::AtMostOnce),
            1 => Some(Self::AtLeastOnce),
            2 => Some(Self::ExactlyOnce),
            _ => None,
        }
    }
}

/// Identifier of an unacknowledged PUBLISH, SUBSCRIBE or UNSUBSCRIBE (MQTT 5, 2.2.1).
/// Never zero [MQTT-2.2.1-3].
pub type PacketId = core::num::NonZeroU16;
