use std::borrow::Cow;

use dunlin_codec::{DecodeError, ReasonCode};
use dunlin_topic::TopicError;

/// Error that ends a connection. Its reason code tells which side is at fault; see [`Failure::is_peer_fault`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} (0x{:02x})", self.message, self.reason as u8)]
pub struct Failure {
    /// Reason code for DISCONNECT or CONNACK.
    pub reason: ReasonCode,
    /// Description for the log and the Reason String.
    pub message: Cow<'static, str>,
    /// Whether the message is known to say nothing about the rest of the broker, so that the client's tenant may read it.
    pub is_public: bool,
}

impl Failure {
    /// Creates a failure with a reason code.
    pub fn new(reason: ReasonCode, message: impl Into<Cow<'static, str>>) -> Self {
        Failure {
            reason,
            message: message.into(),
            is_public: false,
        }
    }

    /// Creates a Protocol Error (0x82): the peer has sent something that isn't allowed in this state.
    pub fn protocol(message: &'static str) -> Self {
        Failure::new(ReasonCode::ProtocolError, message)
    }

    /// Creates a failure for an invalid topic name or filter: malformed (0x81), or above the server's limits (0x90).
    pub fn topic_name(error: TopicError) -> Self {
        let reason = match error {
            TopicError::TooDeep | TopicError::TooLong => ReasonCode::TopicNameInvalid,
            _ => ReasonCode::MalformedPacket,
        };
        Failure::new(reason, error.to_string())
    }

    /// Returns whether the peer has violated the protocol or a limit of this side.
    pub fn is_peer_fault(&self) -> bool {
        matches!(
            self.reason,
            ReasonCode::MalformedPacket
                | ReasonCode::ProtocolError
                | ReasonCode::TopicNameInvalid
                | ReasonCode::TopicFilterInvalid
                | ReasonCode::TopicAliasInvalid
                | ReasonCode::ReceiveMaximumExceeded
                | ReasonCode::PacketTooLarge
                | ReasonCode::QosNotSupported
                | ReasonCode::RetainNotSupported
                | ReasonCode::UnsupportedProtocolVersion
        )
    }
}

impl From<DecodeError> for Failure {
    fn from(error: DecodeError) -> Self {
        Failure::new(error.reason, error.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_code_determines_who_is_at_fault() {
        assert!(Failure::protocol("a second CONNECT").is_peer_fault());
        assert!(Failure::topic_name(TopicError::TooDeep).is_peer_fault());
        for reason in [
            ReasonCode::ServerShuttingDown,
            ReasonCode::QuotaExceeded,
            ReasonCode::KeepAliveTimeout,
        ] {
            assert!(!Failure::new(reason, "").is_peer_fault(), "{reason:?}");
        }
    }

    #[test]
    fn a_failure_displays_its_message_and_reason_code() {
        let failure = Failure::protocol("a second CONNECT");
        assert_eq!(failure.to_string(), "a second CONNECT (0x82)");
    }
}
