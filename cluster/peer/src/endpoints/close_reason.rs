//! Reasons for closing connections between nodes: codes on the wire and messages for operators.

use quinn::{Connection, ConnectionError, TransportErrorCode, VarInt};

use crate::identity::verify::OTHER_AUTHORITY;

/// Message for a node that was removed from the cluster.
pub const REMOVED_MESSAGE: &str = "this node was removed from the cluster";
const EXPIRED_MESSAGE: &str = "the certificate of this node has expired; any voter renews it";

/// Refusal by a peer on which this node has to act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerRefusal {
    /// This node is no longer a member of the cluster.
    #[error("{}", REMOVED_MESSAGE)]
    Removed,
    /// The certificate of this node has expired. The node requests a new one as soon as it reaches a voter.
    #[error("{}", EXPIRED_MESSAGE)]
    CertificateExpired,
}

impl PeerRefusal {
    /// Returns the refusal with which the peer has closed a connection, if any.
    pub(crate) fn of(connection: &Connection) -> Option<Self> {
        match connection.close_reason()? {
            ConnectionError::ApplicationClosed(close)
                if close.error_code == CloseReason::Removed.code() =>
            {
                Some(Self::Removed)
            }
            ConnectionError::ApplicationClosed(close)
                if close.error_code == CloseReason::CertificateExpired.code() =>
            {
                Some(Self::CertificateExpired)
            }
            ConnectionError::ConnectionClosed(close)
                if alert_in(close.error_code) == Some(ALERT_CERTIFICATE_REVOKED) =>
            {
                Some(Self::Removed)
            }
            _ => None,
        }
    }
}

/// Reason sent to the peer when a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    /// The two nodes already have a link, or are establishing one in the other direction. Only that link is kept.
    Duplicate,
    /// The link between the two nodes ended, so all its connections are closed.
    LinkEnded,
    /// The local node is shutting down.
    ShuttingDown,
    /// The peer is no longer a member of the cluster.
    Removed,
    /// The peer's certificate has expired.
    CertificateExpired,
    /// The two nodes have no protocol version in common.
    IncompatibleVersion,
    /// The peer violated the protocol between nodes.
    ProtocolViolation,
    /// Another process with the peer's node ID has replaced the peer's process.
    Replaced,
    /// The local node already handles the maximum number of certificate requests.
    TooManyRequests,
}

impl CloseReason {
    fn message(self) -> &'static str {
        match self {
            Self::Duplicate => "the two nodes use another connection",
            Self::LinkEnded => "the link ended",
            Self::ShuttingDown => "the node shut down",
            Self::Removed => REMOVED_MESSAGE,
            Self::CertificateExpired => EXPIRED_MESSAGE,
            Self::IncompatibleVersion => {
                "the versions of the two nodes are incompatible: update the older one"
            }
            Self::ProtocolViolation => "the other node reported a protocol violation",
            Self::Replaced => {
                "another process has the identity of this node: was its data directory copied? Stop one, and restart \
                 the other"
            }
            Self::TooManyRequests => {
                "the other node handles too many certificate requests at the moment: try again"
            }
        }
    }

    /// Closes a connection with this reason. Unsent data is lost.
    pub fn close(self, connection: &Connection) {
        connection.close(self.code(), self.message().as_bytes());
    }

    pub fn code(self) -> VarInt {
        VarInt::from_u32(self as u32 + 1)
    }
}

/// Error code of a connection that was dropped without a reason.
const NO_REASON: VarInt = VarInt::from_u32(0);

/// Reason why an attempt to establish a link to a peer failed, or why a message path has ended a link.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LinkError {
    /// The peer has another link to this node or is establishing one, and keeps that link. Also used if the peer
    /// dropped the connection without a reason.
    #[error("{}", CloseReason::Duplicate.message())]
    Duplicate,
    /// The peer refuses this node.
    #[error("{0}")]
    Refused(PeerRefusal),
    /// The attempt failed for another reason, which is for display.
    #[error("{0}")]
    Other(String),
}

impl LinkError {
    /// Returns why a connection ended, or why a stream on the connection failed.
    pub fn from_connection(connection: &Connection) -> Self {
        match connection.close_reason() {
            Some(ConnectionError::ApplicationClosed(close))
                if [CloseReason::Duplicate.code(), NO_REASON].contains(&close.error_code) =>
            {
                Self::Duplicate
            }
            _ => match PeerRefusal::of(connection) {
                Some(refusal) => Self::Refused(refusal),
                None => Self::Other(explain_end(connection)),
            },
        }
    }
}

impl<T: Into<String>> From<T> for LinkError {
    fn from(reason: T) -> Self {
        Self::Other(reason.into())
    }
}

/// TLS alerts about certificates and protocols (RFC 8446, 6).
const ALERT_CERTIFICATE_REVOKED: u64 = 44;
const ALERT_CERTIFICATE_EXPIRED: u64 = 45;
const ALERT_UNKNOWN_CA: u64 = 48;
const ALERT_ACCESS_DENIED: u64 = 49;
const ALERT_DECRYPT_ERROR: u64 = 51;
const ALERT_NO_APPLICATION_PROTOCOL: u64 = 120;

/// Returns the TLS alert that a QUIC error code stands for (RFC 9001, 4.8).
fn alert_in(code: TransportErrorCode) -> Option<u64> {
    u64::from(code).checked_sub(0x100)
}

/// Explains why a connection ended, or why a stream on the connection failed.
pub(crate) fn explain_end(connection: &Connection) -> String {
    match connection.close_reason() {
        Some(error) => explain_connection_error(&error),
        None => "peer closed the stream".into(),
    }
}

/// Explains why a connection ended or could not be established, and in some cases what to do about it.
pub(crate) fn explain_connection_error(error: &ConnectionError) -> String {
    let explain_alert = |code: TransportErrorCode| {
        Some(match alert_in(code)? {
            ALERT_CERTIFICATE_REVOKED => REMOVED_MESSAGE,
            ALERT_CERTIFICATE_EXPIRED => {
                "peer considers the certificate of this node expired: compare the clocks"
            }
            ALERT_UNKNOWN_CA => "peer belongs to another cluster",
            ALERT_ACCESS_DENIED => {
                "peer doesn't know this node: is this node a member, and is the peer up to date?"
            }
            // The peer sends the alert `decrypt_error` if this node's certificate comes from a CA of the same cluster
            // that the peer doesn't trust.
            ALERT_DECRYPT_ERROR => OTHER_AUTHORITY,
            ALERT_NO_APPLICATION_PROTOCOL => "peer uses another protocol: compare the versions",
            _ => return None,
        })
    };
    match error {
        ConnectionError::TimedOut => "peer stopped responding".into(),
        ConnectionError::Reset => "peer lost the connection: was it restarted?".into(),
        ConnectionError::VersionMismatch => "the two nodes support no common QUIC version".into(),
        ConnectionError::ConnectionClosed(close)
            if close.error_code == TransportErrorCode::CONNECTION_REFUSED =>
        {
            "peer refused the connection: it is shutting down or overloaded".into()
        }
        ConnectionError::ApplicationClosed(close) if close.error_code == NO_REASON => {
            "peer dropped the connection".into()
        }
        ConnectionError::ConnectionClosed(close) => match explain_alert(close.error_code) {
            Some(message) => message.into(),
            None => format!("peer closed the connection: {close}"),
        },
        // The close reason was sent by the peer, so it is truncated and escaped.
        ConnectionError::ApplicationClosed(close) => {
            let reason = &close.reason[..close.reason.len().min(200)];
            String::from_utf8_lossy(reason).escape_debug().collect()
        }
        error => error.to_string(),
    }
}
