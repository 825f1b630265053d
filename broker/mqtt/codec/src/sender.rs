//! Restrictions on what clients and servers may send.

use crate::{DecodeError, Packet, ReasonCode, Version};

/// Side of a connection that sent a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// The side that opened the connection.
    Client,
    /// The side that accepted the connection.
    Server,
}

impl Packet<'_> {
    /// Checks whether `sender` is allowed to send this packet type with these contents.
    ///
    /// # Errors
    /// If `sender` may not send the packet. This is always a protocol error (reason code 0x82).
    pub fn check_sender(&self, sender: Sender, version: Version) -> Result<(), DecodeError> {
        match sender {
            Sender::Client => self.check_from_client(),
            Sender::Server => self.check_from_server(version),
        }
    }

    fn check_from_client(&self) -> Result<(), DecodeError> {
        let wrong = match self {
            Packet::Connack(_) | Packet::Suback(_) | Packet::Unsuback(_) | Packet::Pingresp => {
                "a client sent a packet that only servers may send (MQTT 5, 2.1.2)"
            }
            Packet::Publish(publish) if publish.properties.subscription_identifier().is_some() => {
                "a client's PUBLISH has a Subscription Identifier [MQTT-3.3.4-6]"
            }
            Packet::Disconnect(disconnect) if !is_client_disconnect(disconnect.reason) => {
                "a client's DISCONNECT has a reason code that only servers may send (MQTT 5, 3.14.2.1)"
            }
            Packet::Disconnect(disconnect)
                if disconnect.properties.server_reference().is_some() =>
            {
                "a client's DISCONNECT has a Server Reference (MQTT 5, 3.14.2.2.5)"
            }
            Packet::Auth(auth) if auth.reason == ReasonCode::Success => {
                "a client's AUTH has the reason code Success (MQTT 5, 3.15.2.1)"
            }
            _ => return Ok(()),
        };
        Err(DecodeError::protocol(wrong))
    }

    fn check_from_server(&self, version: Version) -> Result<(), DecodeError> {
        let wrong = match self {
            Packet::Connect(_)
            | Packet::Subscribe(_)
            | Packet::Unsubscribe(_)
            | Packet::Pingreq => {
                "a server sent a packet that only clients may send (MQTT 5, 2.1.2)"
            }
            Packet::Disconnect(_) if !version.has_server_disconnect() => {
                "a server sent DISCONNECT before version 5 (MQTT 3.1.1, 3.14)"
            }
            Packet::Disconnect(disconnect) if !is_server_disconnect(disconnect.reason) => {
                "a server's DISCONNECT has a reason code that only clients may send (MQTT 5, 3.14.2.1)"
            }
            Packet::Disconnect(disconnect)
                if disconnect.properties.session_expiry_interval().is_some() =>
            {
                "a server's DISCONNECT has a Session Expiry Interval [MQTT-3.14.2-2]"
            }
            Packet::Auth(auth) if auth.reason == ReasonCode::ReAuthenticate => {
                "a server's AUTH has the reason code Re-authenticate (MQTT 5, 3.15.2.1)"
            }
            _ => return Ok(()),
        };
        Err(DecodeError::protocol(wrong))
    }
}

/// Returns whether a client may send a DISCONNECT with this reason code (MQTT 5, 3.14.2.1). The decoder has already
/// checked that the code is valid in DISCONNECT.
const fn is_client_disconnect(reason: ReasonCode) -> bool {
    !matches!(
        reason,
        ReasonCode::NotAuthorized
            | ReasonCode::ServerBusy
            | ReasonCode::ServerShuttingDown
            | ReasonCode::KeepAliveTimeout
            | ReasonCode::SessionTakenOver
            | ReasonCode::TopicFilterInvalid
            | ReasonCode::RetainNotSupported
            | ReasonCode::QosNotSupported
            | ReasonCode::UseAnotherServer
            | ReasonCode::ServerMoved
            | ReasonCode::SharedSubscriptionsNotSupported
            | ReasonCode::ConnectionRateExceeded
            | ReasonCode::MaximumConnectTime
            | ReasonCode::SubscriptionIdentifiersNotSupported
            | ReasonCode::WildcardSubscriptionsNotSupported
    )
}

/// Returns whether a server may send a DISCONNECT with this reason code. The two forbidden codes concern the client's
/// will message.
const fn is_server_disconnect(reason: ReasonCode) -> bool {
    !matches!(
        reason,
        ReasonCode::Success | ReasonCode::DisconnectWithWillMessage
    )
}
