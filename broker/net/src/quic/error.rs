//! Reasons for the failure of a QUIC connection.

use std::fmt;
use std::io;

use quinn::{ConnectionError, TransportErrorCode};
use rustls::AlertDescription;

/// Reason why a QUIC handshake failed or a connection was lost.
#[derive(Debug)]
pub enum QuicError {
    /// One side closed the connection, or the client stopped responding.
    Connection(ConnectionError),
    /// The client certificate is valid, but its subject cannot be parsed.
    InvalidSubject,
    /// The TLS configuration lacks the cipher suite that QUIC requires.
    MissingCipherSuite,
}

impl From<ConnectionError> for QuicError {
    fn from(error: ConnectionError) -> Self {
        Self::Connection(error)
    }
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

impl fmt::Display for QuicError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("QUIC: ")?;
        match self {
            Self::Connection(error) => describe(error, f),
            Self::InvalidSubject => f.write_str("the client certificate's subject is malformed"),
            Self::MissingCipherSuite => f.write_str("TLS_AES_128_GCM_SHA256 is not available"),
        }
    }
}

impl std::error::Error for QuicError {}

/// Describes an error for the operator. Omits the reason phrases of clients, which can be any text.
fn describe(error: &ConnectionError, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    const CLOSED: &str = "the client closed the connection";
    match error {
        ConnectionError::TransportError(error) => match alert(error.code) {
            Some(AlertDescription::NoApplicationProtocol) => {
                f.write_str("the client does not offer the application protocol (ALPN) \"mqtt\"")
            }
            Some(_) => f.write_str(&error.reason),
            None => write!(f, "{error}"),
        },
        ConnectionError::ConnectionClosed(close) => match alert(close.error_code) {
            Some(alert) => write!(f, "{CLOSED} with the TLS alert {alert:?}"),
            None => write!(f, "{CLOSED}: {}", close.error_code),
        },
        ConnectionError::ApplicationClosed(close) => {
            write!(f, "{CLOSED} with the code {}", close.error_code)
        }
        ConnectionError::TimedOut => {
            f.write_str("the client did not respond within the idle timeout")
        }
        ConnectionError::LocallyClosed => f.write_str("the broker closed the UDP socket"),
        error => write!(f, "{error}"),
    }
}

/// Returns the TLS alert that an error code stands for (RFC 9001, 4.8).
fn alert(code: TransportErrorCode) -> Option<AlertDescription> {
    let alert = u64::from(code).checked_sub(0x100)?;
    u8::try_from(alert).ok().map(AlertDescription::from)
}
