use dunlin_codec::{Disconnect, EncodeError, PacketId, ReasonCode, Suback};

use crate::IncomingPublish;

/// Event for the application, caused by a packet from the server.
#[derive(Debug)]
pub enum Event<'p> {
    /// The packet needs no action by the application.
    Nothing,
    /// A message has arrived. If it has an `acknowledgement`, call [`Client::acknowledge`](super::Client::acknowledge)
    /// or [`Client::defer`](super::Client::defer).
    Message(IncomingPublish<'p>),
    /// The server has accepted or refused a QoS 1 or 2 message that the client published.
    Published {
        /// Packet ID returned by [`Client::publish`](super::Client::publish).
        packet_id: PacketId,
        /// Reason code of the server; always success for MQTT 3.
        reason: ReasonCode,
    },
    /// Response to [`Client::subscribe`](super::Client::subscribe).
    Subscribed(Suback<'p>),
    /// Response to [`Client::unsubscribe`](super::Client::unsubscribe).
    Unsubscribed(Suback<'p>),
    /// Authentication challenge after [`Client::reauthenticate`](super::Client::reauthenticate). Respond with
    /// [`Client::respond`](super::Client::respond).
    Challenge(&'p [u8]),
    /// Re-authentication succeeded. Contains the server's authentication data.
    Reauthenticated(&'p [u8]),
    /// The server has sent DISCONNECT: close the connection. MQTT 5 only.
    Disconnected(Disconnect<'p>),
}

/// Reason why a packet wasn't sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// Too many messages or requests are unacknowledged. Try again after the server has acknowledged one.
    Full,
    /// The message has expired.
    Expired,
    /// The packet exceeds the server's Maximum Packet Size [MQTT-3.2.2-15].
    TooLarge,
    /// The QoS exceeds the server's Maximum QoS [MQTT-3.2.2-11].
    QosNotSupported,
    /// The server doesn't support retained messages [MQTT-3.2.2-14].
    RetainNotSupported,
    /// The packet can't be encoded.
    Unencodable(EncodeError),
}
