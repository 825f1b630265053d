//! Reasons why a QUIC connection to a server fails.

use std::io::{self, ErrorKind};

use quinn::{ConnectionError, TransportErrorCode};
use rustls::AlertDescription;

use crate::client::failure::TlsFailure;
use crate::quic::tls_alert;

/// Reason why a QUIC connection to a server could not be established.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuicFailure {
    /// No address of the server has responded. Contains a message for the operator.
    #[error("{0}")]
    Unreachable(String),
    /// The TLS handshake has failed.
    #[error("{0}")]
    Tls(TlsFailure),
    /// The server has refused the connection or violated the protocol. Contains a message for the operator.
    #[error("{0}")]
    Other(String),
}

impl QuicFailure {
    pub(super) fn from_handshake_error(error: &ConnectionError) -> QuicFailure {
        if let ConnectionError::TransportError(local) = error
            && let Some(alert) = tls_alert(local.code)
        {
            return QuicFailure::Tls(local_tls_failure(alert, &local.reason));
        }
        let error = io_error(error);
        TlsFailure::from_io_error(&error)
            .map_or_else(|| QuicFailure::Other(error.to_string()), QuicFailure::Tls)
    }
}

/// Converts a QUIC connection error to an I/O error, in which [`TlsFailure::from_io_error`] recognizes the server's TLS
/// alerts. Alerts can arrive this late, because a server refuses a client certificate only after the client has
/// finished its part of the handshake.
pub(super) fn io_error(error: &ConnectionError) -> io::Error {
    let aborted = |message: &str| io::Error::new(ErrorKind::ConnectionAborted, message);
    match error {
        ConnectionError::ConnectionClosed(close) => match tls_alert(close.error_code) {
            Some(AlertDescription::NoApplicationProtocol) => {
                aborted("the server doesn't support the requested application protocol (ALPN)")
            }
            Some(alert) => io::Error::other(rustls::Error::AlertReceived(alert)),
            None if close.error_code == TransportErrorCode::CONNECTION_REFUSED => {
                aborted("the server refused the QUIC connection")
            }
            None => aborted(&format!("the server closed the QUIC connection: {close}")),
        },
        ConnectionError::ApplicationClosed(close) => {
            aborted(&format!("the server closed the QUIC connection: {close}"))
        }
        ConnectionError::TimedOut => {
            io::Error::new(ErrorKind::TimedOut, "the server stopped responding")
        }
        other => aborted(&format!("QUIC failed: {other}")),
    }
}

/// Classifies an error of the client's TLS handshake. quinn keeps only the alert and the text of the error.
fn local_tls_failure(alert: AlertDescription, text: &str) -> TlsFailure {
    if alert == AlertDescription::UnknownCA {
        TlsFailure::Untrusted
    } else if let Some((_, names)) = text.split_once("is only valid for ") {
        let names = names.split(", ").flat_map(|names| names.split(" or "));
        TlsFailure::name_mismatch(names)
    } else if text.contains("CaUsedAsEndEntity") {
        TlsFailure::CaCertificate
    } else {
        TlsFailure::Other(text.to_owned())
    }
}
