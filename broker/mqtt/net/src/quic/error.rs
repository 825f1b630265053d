//! Reasons for the failure of a QUIC connection.

use std::io;

use quinn::{ConnectionError, TransportErrorCode};
use rustls::AlertDescription;

use crate::tls::explain;

/// Reason why a QUIC handshake failed or a connection was lost.
#[derive(Debug, thiserror::Error)]
pub enum QuicError {
    /// One side closed the connection, or the client stopped responding.
    #[error("QUIC: {}", describe(.0))]
    Connection(#[from] ConnectionError),
    /// The client certificate is valid, but its subject cannot be parsed.
    #[error("QUIC: the client certificate's subject is malformed")]
    InvalidSubject,
    /// The TLS configuration lacks the cipher suite that QUIC requires.
    #[error(
        "QUIC: cannot accept the connection, because the listener's TLS configuration lacks the cipher suite \
         TLS_AES_128_GCM_SHA256, which every QUIC handshake needs"
    )]
    MissingCipherSuite,
}

impl From<QuicError> for io::Error {
    fn from(error: QuicError) -> Self {
        let kind = match error {
            QuicError::Connection(ConnectionError::TimedOut) => io::ErrorKind::TimedOut,
            _ => io::ErrorKind::ConnectionAborted,
        };
        io::Error::new(kind, error)
    }
}

/// Describes an error for the operator. Omits the reason phrases of clients, which can be any text.
fn describe(error: &ConnectionError) -> String {
    const CLOSED: &str = "the client closed the connection";
    match error {
        ConnectionError::TransportError(error) => match tls_alert(error.code) {
            Some(AlertDescription::NoApplicationProtocol) => {
                "the client does not offer the application protocol (ALPN) \"mqtt\"".into()
            }
            Some(_) => explain(&error.reason),
            None => error.to_string(),
        },
        ConnectionError::ConnectionClosed(close) => match tls_alert(close.error_code) {
            Some(alert) => format!("{CLOSED} with the TLS alert {alert:?}"),
            None => format!("{CLOSED}: {}", close.error_code),
        },
        ConnectionError::ApplicationClosed(close) => {
            format!("{CLOSED} with the code {}", close.error_code)
        }
        ConnectionError::TimedOut => "the client did not respond within the idle timeout".into(),
        ConnectionError::LocallyClosed => "the broker closed the UDP socket".into(),
        error => error.to_string(),
    }
}

/// Returns the TLS alert that an error code stands for (RFC 9001, 4.8).
pub(crate) fn tls_alert(code: TransportErrorCode) -> Option<AlertDescription> {
    let alert = u64::from(code).checked_sub(0x100)?;
    u8::try_from(alert).ok().map(AlertDescription::from)
}
