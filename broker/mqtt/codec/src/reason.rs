//! Reason codes of MQTT 5 (table 2-6), and their mapping to the return codes of MQTT 3.x.

use crate::{PacketType, Qos};

/// Defines the reason codes with their values, names and packet types.
macro_rules! reason_codes {
    ($($(#[$attr:meta])* $name:ident = $value:literal $text:literal [$($packet:ident)*],)*) => {
        /// Reason code (MQTT 5, 2.4). Values from 0x80 indicate errors.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
        #[repr(u8)]
        pub enum ReasonCode {
            $(#[doc = $text] $(#[$attr])* $name = $value,)*
        }

        impl ReasonCode {
            /// Returns the reason code with this value.
            pub const fn from_u8(value: u8) -> Option<Self> {
                match value {
                    $($value => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// Returns the name of the reason code in the standard.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            /// Returns whether the standard allows the reason code in this packet type.
            pub const fn is_valid_in(self, packet_type: PacketType) -> bool {
                let packets = match self {
                    $(Self::$name => 0 $(| PacketType::$packet.bit())*,)*
                };
                packets & packet_type.bit() != 0
            }
        }
    };
}

reason_codes! {
    #[default]
    Success = 0x00 "Success" [Connack Puback Pubrec Pubrel Pubcomp Suback Unsuback Disconnect Auth],
    GrantedQos1 = 0x01 "Granted QoS 1" [Suback],
    GrantedQos2 = 0x02 "Granted QoS 2" [Suback],
    DisconnectWithWillMessage = 0x04 "Disconnect with Will Message" [Disconnect],
    NoMatchingSubscribers = 0x10 "No matching subscribers" [Puback Pubrec],
    NoSubscriptionExisted = 0x11 "No subscription existed" [Unsuback],
    ContinueAuthentication = 0x18 "Continue authentication" [Auth],
    ReAuthenticate = 0x19 "Re-authenticate" [Auth],
    UnspecifiedError = 0x80 "Unspecified error" [Connack Puback Pubrec Suback Unsuback Disconnect],
    MalformedPacket = 0x81 "Malformed Packet" [Connack Disconnect],
    ProtocolError = 0x82 "Protocol Error" [Connack Disconnect],
    ImplementationSpecificError = 0x83 "Implementation specific error"
        [Connack Puback Pubrec Suback Unsuback Disconnect],
    UnsupportedProtocolVersion = 0x84 "Unsupported Protocol Version" [Connack],
    ClientIdentifierNotValid = 0x85 "Client Identifier not valid" [Connack],
    BadUserNameOrPassword = 0x86 "Bad User Name or Password" [Connack],
    NotAuthorized = 0x87 "Not authorized" [Connack Puback Pubrec Suback Unsuback Disconnect],
    ServerUnavailable = 0x88 "Server unavailable" [Connack],
    ServerBusy = 0x89 "Server busy" [Connack Disconnect],
    Banned = 0x8A "Banned" [Connack],
    ServerShuttingDown = 0x8B "Server shutting down" [Disconnect],
    BadAuthenticationMethod = 0x8C "Bad authentication method" [Connack Disconnect],
    KeepAliveTimeout = 0x8D "Keep Alive timeout" [Disconnect],
    SessionTakenOver = 0x8E "Session taken over" [Disconnect],
    TopicFilterInvalid = 0x8F "Topic Filter invalid" [Suback Unsuback Disconnect],
    TopicNameInvalid = 0x90 "Topic Name invalid" [Connack Puback Pubrec Disconnect],
    PacketIdentifierInUse = 0x91 "Packet Identifier in use" [Puback Pubrec Suback Unsuback],
    PacketIdentifierNotFound = 0x92 "Packet Identifier not found" [Pubrel Pubcomp],
    ReceiveMaximumExceeded = 0x93 "Receive Maximum exceeded" [Disconnect],
    TopicAliasInvalid = 0x94 "Topic Alias invalid" [Disconnect],
    PacketTooLarge = 0x95 "Packet too large" [Connack Disconnect],
    MessageRateTooHigh = 0x96 "Message rate too high" [Disconnect],
    QuotaExceeded = 0x97 "Quota exceeded" [Connack Puback Pubrec Suback Disconnect],
    AdministrativeAction = 0x98 "Administrative action" [Disconnect],
    PayloadFormatInvalid = 0x99 "Payload format invalid" [Connack Puback Pubrec Disconnect],
    RetainNotSupported = 0x9A "Retain not supported" [Connack Disconnect],
    QosNotSupported = 0x9B "QoS not supported" [Connack Disconnect],
    UseAnotherServer = 0x9C "Use another server" [Connack Disconnect],
    ServerMoved = 0x9D "Server moved" [Connack Disconnect],
    SharedSubscriptionsNotSupported = 0x9E "Shared Subscriptions not supported"
        [Suback Disconnect],
    ConnectionRateExceeded = 0x9F "Connection rate exceeded" [Connack Disconnect],
    MaximumConnectTime = 0xA0 "Maximum connect time" [Disconnect],
    SubscriptionIdentifiersNotSupported = 0xA1 "Subscription Identifiers not supported"
        [Suback Disconnect],
    WildcardSubscriptionsNotSupported = 0xA2 "Wildcard Subscriptions not supported"
        [Suback Disconnect],
}

impl ReasonCode {
    /// Returns whether the reason code indicates an error.
    pub const fn is_error(self) -> bool {
        self as u8 >= 0x80
    }

    /// Returns the reason code with which a SUBACK grants this QoS.
    pub const fn granted(qos: Qos) -> Self {
        match qos {
            Qos::AtMostOnce => Self::Success,
            Qos::AtLeastOnce => Self::GrantedQos1,
            Qos::ExactlyOnce => Self::GrantedQos2,
        }
    }

    /// Converts a CONNACK return code of MQTT 3.x (MQTT 3.1.1, table 3.1).
    pub const fn from_connack_return_code(code: u8) -> Option<Self> {
        match code {
            0 => Some(Self::Success),
            1 => Some(Self::UnsupportedProtocolVersion),
            2 => Some(Self::ClientIdentifierNotValid),
            3 => Some(Self::ServerUnavailable),
            4 => Some(Self::BadUserNameOrPassword),
            5 => Some(Self::NotAuthorized),
            _ => None,
        }
    }

    /// Returns the closest CONNACK return code of MQTT 3.x. `None` means that there is no suitable one, and the server
    /// must close the connection without a CONNACK (MQTT 3.1.1 [MQTT-3.2.2-6]).
    pub const fn connack_return_code(self) -> Option<u8> {
        match self {
            Self::Success => Some(0),
            Self::UnsupportedProtocolVersion => Some(1),
            Self::ClientIdentifierNotValid => Some(2),
            Self::UnspecifiedError
            | Self::ImplementationSpecificError
            | Self::ServerUnavailable
            | Self::ServerBusy
            | Self::ServerShuttingDown
            | Self::QuotaExceeded
            | Self::UseAnotherServer
            | Self::ServerMoved
            | Self::ConnectionRateExceeded => Some(3),
            Self::BadUserNameOrPassword => Some(4),
            Self::NotAuthorized | Self::Banned | Self::BadAuthenticationMethod => Some(5),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn granted_qos_equals_its_reason_code() {
        for (qos, value) in [
            (Qos::AtMostOnce, 0),
            (Qos::AtLeastOnce, 1),
            (Qos::ExactlyOnce, 2),
        ] {
            assert_eq!(ReasonCode::granted(qos) as u8, value);
        }
    }

    #[test]
    fn reason_codes_have_standard_names() {
        for (value, name) in [
            (0x00, "Success"),
            (0x02, "Granted QoS 2"),
            (0x8E, "Session taken over"),
            (0xA2, "Wildcard Subscriptions not supported"),
        ] {
            let code = ReasonCode::from_u8(value);
            assert_eq!(code.map(ReasonCode::name), Some(name));
        }
    }
}
