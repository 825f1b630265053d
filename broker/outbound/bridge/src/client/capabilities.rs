//! Protocol features that a bridge uses with the remote broker. The bridge requests all configured features, and
//! disables a feature after the broker has rejected it.

use dunlin_codec::{Qos, ReasonCode, Version};

/// Protocol features that a broker is assumed to support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capabilities {
    pub version: Version,
    /// Whether to identify the client as a bridge, by setting the highest bit of the protocol level in CONNECT. MQTT 5
    /// has no such bit.
    pub bridge_bit: bool,
    /// Maximum QoS for published messages and the will.
    pub maximum_qos: Qos,
    /// Whether the broker supports retained messages.
    pub retain: bool,
}

/// A protocol feature that a broker has rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// The broker doesn't support the protocol version.
    Version,
    /// The broker doesn't support the QoS of a published message or of the will.
    Qos,
    /// The broker doesn't support retained messages.
    Retain,
}

impl Rejection {
    /// Returns the feature rejected by a CONNACK or DISCONNECT with this reason code, if any.
    pub fn from_reason(reason: ReasonCode) -> Option<Self> {
        match reason {
            ReasonCode::UnsupportedProtocolVersion => Some(Rejection::Version),
            ReasonCode::QosNotSupported => Some(Rejection::Qos),
            ReasonCode::RetainNotSupported => Some(Rejection::Retain),
            _ => None,
        }
    }
}

impl Capabilities {
    /// All features of MQTT 5, which the local broker supports.
    pub const ALL: Capabilities = Capabilities {
        version: Version::Mqtt5,
        bridge_bit: false,
        maximum_qos: Qos::ExactlyOnce,
        retain: true,
    };

    /// Returns all protocol features of a version. `as_bridge` is set if the client should identify itself as a bridge.
    pub fn new(version: Version, as_bridge: bool) -> Self {
        Capabilities {
            version,
            bridge_bit: as_bridge && !version.has_subscription_options(),
            ..Capabilities::ALL
        }
    }

    /// Disables a feature that the broker has rejected. Returns a description of the change for the log, with the
    /// setting that makes it permanent, or `None` if nothing was disabled. `as_bridge` is set if the client should
    /// identify itself as a bridge.
    pub fn downgrade(&mut self, rejection: Rejection, as_bridge: bool) -> Option<&'static str> {
        let description = match rejection {
            Rejection::Version if self.bridge_bit => {
                self.bridge_bit = false;
                "connecting as a normal client instead of a bridge (try_private = false)"
            }
            Rejection::Version if self.version == Version::Mqtt5 => {
                self.version = Version::Mqtt311;
                self.bridge_bit = as_bridge;
                "using MQTT 3.1.1 instead of MQTT 5 (protocol_version = \"3.1.1\")"
            }
            Rejection::Qos if self.maximum_qos == Qos::ExactlyOnce => {
                self.maximum_qos = Qos::AtLeastOnce;
                "using at most QoS 1 (qos = 1 in topics)"
            }
            Rejection::Qos if self.maximum_qos == Qos::AtLeastOnce => {
                self.maximum_qos = Qos::AtMostOnce;
                "using QoS 0 only (qos = 0 in topics)"
            }
            Rejection::Retain if self.retain => {
                self.retain = false;
                "not retaining messages (outgoing_retain = false)"
            }
            _ => return None,
        };
        Some(description)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_end_after_all_features_are_disabled() {
        let mut capabilities = Capabilities::new(Version::Mqtt5, true);
        let mut lower = |rejection| {
            let said = std::iter::from_fn(|| capabilities.downgrade(rejection, true));
            said.take(10).count()
        };
        assert_eq!(lower(Rejection::Version), 2);
        assert_eq!(lower(Rejection::Qos), 2);
        assert_eq!(lower(Rejection::Retain), 1);
        assert_eq!(
            (capabilities.version, capabilities.bridge_bit),
            (Version::Mqtt311, false)
        );
        assert_eq!(
            (capabilities.maximum_qos, capabilities.retain),
            (Qos::AtMostOnce, false)
        );
    }
}
