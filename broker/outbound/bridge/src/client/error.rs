//! Errors of MQTT connections.

use std::io;

use dunlin_codec::{EncodeError, ReasonCode};
use dunlin_net::client::Authority;
use dunlin_session::{Failure, PURGE_REASON_STRING, SessionState};

use super::capabilities::Rejection;

/// Reason why a connection attempt failed or a connection was lost. Formatted for operators.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    /// The stream to the broker cannot be opened.
    #[error("{0}")]
    Unreachable(String),
    /// The stream to the broker was not opened in time.
    #[error("connection timed out")]
    ConnectTimeout,
    /// The local store did not commit the removal of the relay mark in time.
    #[error(
        "the local store does not commit, which a bridge with QoS 2 needs before it connects: check this broker's disk and replicas"
    )]
    CommitTimeout,
    /// The CONNECT packet cannot be encoded.
    #[error("cannot encode CONNECT: {0}")]
    InvalidConnect(EncodeError),
    /// No CONNACK arrived in time.
    #[error("no CONNACK within the timeout")]
    ConnackTimeout,
    /// The stream failed before a CONNACK arrived, maybe because the broker has closed it.
    #[error("{0}, before CONNACK")]
    NoConnack(io::Error),
    /// The broker supports only MQTT 3.
    #[error("the broker does not support MQTT 5")]
    NoMqtt5,
    /// The broker refused the connection in its CONNACK.
    #[error("the broker refused the connection: {0}")]
    Refused(Failure),
    /// The broker refused the connection with a code that its MQTT version doesn't define.
    #[error("the broker refused the connection with code {}", describe_code(*.0))]
    RefusedWithCode(u8),
    /// The broker requires enhanced authentication.
    #[error("the broker requires enhanced authentication (AUTH), which bridges do not support")]
    Challenged,
    /// The broker violated the protocol.
    #[error("the broker violated the protocol: {0}")]
    Violation(Failure),
    /// The broker sent a packet above this size limit in bytes.
    #[error(
        "the broker sent a packet of more than {0} bytes: raise limits.packet_size to receive it"
    )]
    PacketTooLarge(u32),
    /// The broker sent a DISCONNECT packet.
    #[error(
        "the broker closed the connection: {} (0x{:02x})",
        .reason_string.as_deref().unwrap_or(.reason.name()),
        *.reason as u8
    )]
    Disconnected {
        reason: ReasonCode,
        reason_string: Option<String>,
    },
    /// The stream of an accepted connection failed.
    #[error("{0}")]
    Lost(io::Error),
    /// The broker did not respond to a PINGREQ in time.
    #[error("{}", .0.message)]
    KeepAliveTimeout(Failure),
    /// The broker answers PINGREQ, but answers no packet of a QoS 2 exchange.
    #[error("the broker does not answer QoS 2 packets")]
    IgnoresQos2,
    /// A relayed message has waited too long for its packet ID.
    #[error(
        "the broker does not answer a request, such as SUBSCRIBE, whose packet ID the next QoS 2 message needs"
    )]
    RequestUnanswered,
}

impl ConnectionError {
    /// Returns the error for a packet that can't be decoded within a limit of `max_bytes`.
    pub fn undecodable(failure: Failure, max_bytes: u32) -> Self {
        if failure.reason == ReasonCode::PacketTooLarge {
            ConnectionError::PacketTooLarge(max_bytes)
        } else {
            ConnectionError::Violation(failure)
        }
    }

    /// Returns the text for operators. If the connection leads through a `proxy`, its end doesn't show who has failed.
    pub fn describe(&self, proxy: Option<&Authority>) -> String {
        use ConnectionError::{KeepAliveTimeout, Lost, NoConnack};
        match (self, proxy) {
            (Lost(_) | NoConnack(_) | KeepAliveTimeout(_), Some(proxy)) => {
                format!("the outbound proxy {proxy} or the broker behind it has failed: {self}")
            }
            _ => self.to_string(),
        }
    }

    /// Whether the local broker has closed the connection to delete all messages of the session.
    pub fn is_purge(&self) -> bool {
        matches!(self, ConnectionError::Disconnected { reason_string: Some(text), .. } if text == PURGE_REASON_STRING)
    }

    /// Returns the protocol feature that may have caused the error, because the broker doesn't support it. The next
    /// attempt should do without this feature.
    pub fn rejection(&self) -> Option<Rejection> {
        match self {
            ConnectionError::NoMqtt5 => Some(Rejection::Version),
            ConnectionError::Refused(Failure { reason, .. })
            | ConnectionError::Disconnected { reason, .. } => Rejection::from_reason(*reason),
            _ => None,
        }
    }

    /// Whether this error can mean that the broker rejects an optional part of CONNECT.
    pub fn suggests_broker_rejects_connect_option(&self) -> bool {
        match self {
            ConnectionError::NoConnack(error) => is_closed_by_peer(error),
            ConnectionError::Refused(failure) => can_blame_content_of_sent_packet(failure.reason),
            ConnectionError::RefusedWithCode(_) => true,
            _ => false,
        }
    }

    /// Whether this error can mean that the broker rejects a published message. An MQTT 3 broker can only reject a
    /// message by closing the connection [MQTT-3.3.5-2].
    pub fn suggests_broker_rejects_message(&self) -> bool {
        match self {
            ConnectionError::Lost(error) => is_closed_by_peer(error),
            ConnectionError::Disconnected { reason, .. } => {
                can_blame_content_of_sent_packet(*reason)
            }
            ConnectionError::IgnoresQos2 => true,
            _ => false,
        }
    }
}

fn is_closed_by_peer(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe
    )
}

/// Whether the content of a packet can be the cause of this reason code. Other codes describe the state of the broker
/// or of the session, such as a shutdown, an exceeded quota or a takeover.
fn can_blame_content_of_sent_packet(reason: ReasonCode) -> bool {
    matches!(
        reason,
        ReasonCode::UnspecifiedError
            | ReasonCode::MalformedPacket
            | ReasonCode::ProtocolError
            | ReasonCode::ImplementationSpecificError
            | ReasonCode::NotAuthorized
            | ReasonCode::TopicFilterInvalid
            | ReasonCode::TopicNameInvalid
            | ReasonCode::PacketTooLarge
            | ReasonCode::PayloadFormatInvalid
            | ReasonCode::RetainNotSupported
            | ReasonCode::QosNotSupported
    )
}

fn describe_code(code: u8) -> String {
    match code {
        7 => "7 (0x07), which AWS IoT uses for \"not authorized\"".into(),
        _ => format!("{code} (0x{code:02x})"),
    }
}

/// A failed connection attempt or a lost connection, with the MQTT session state to use in the next attempt.
pub(crate) struct ConnectionFailure {
    pub error: ConnectionError,
    pub state: SessionState,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_is_named_if_it_can_be_the_cause() {
        let proxy = Authority::of_proxy("proxy.test:3128");
        let reset = ConnectionError::Lost(io::ErrorKind::ConnectionReset.into());
        assert_eq!(reset.describe(None), "connection reset");
        assert!(reset.describe(proxy.as_ref()).contains("proxy.test:3128"));
        let refusal = ConnectionError::RefusedWithCode(7);
        assert_eq!(refusal.describe(proxy.as_ref()), refusal.to_string());
    }

    #[test]
    fn unsupported_features_are_recognized_by_the_reason_code() {
        let failure = |reason| Failure::new(reason, "no");
        for (error, text, expected) in [
            (
                ConnectionError::Refused(failure(ReasonCode::QosNotSupported)),
                "the broker refused the connection: no (0x9b)",
                Some(Rejection::Qos),
            ),
            (
                ConnectionError::Refused(failure(ReasonCode::NotAuthorized)),
                "the broker refused the connection: no (0x87)",
                None,
            ),
            (
                ConnectionError::Disconnected {
                    reason: ReasonCode::RetainNotSupported,
                    reason_string: None,
                },
                "the broker closed the connection: Retain not supported (0x9a)",
                Some(Rejection::Retain),
            ),
            (
                ConnectionError::Violation(failure(ReasonCode::QosNotSupported)),
                "the broker violated the protocol: no (0x9b)",
                None,
            ),
            (
                ConnectionError::undecodable(failure(ReasonCode::PacketTooLarge), 20),
                "the broker sent a packet of more than 20 bytes: raise limits.packet_size to receive it",
                None,
            ),
            (
                ConnectionError::NoConnack(io::ErrorKind::ConnectionReset.into()),
                "connection reset, before CONNACK",
                None,
            ),
        ] {
            assert_eq!(
                (error.to_string(), error.rejection()),
                (text.into(), expected)
            );
        }
    }
}
