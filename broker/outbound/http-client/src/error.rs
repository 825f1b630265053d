//! Errors of connections and requests.

use std::io::{self, ErrorKind};
use std::iter::successors;

use dunlin_net::client::{ConnectError, InvalidProxiedHost, TunnelError};

/// Reason why a connection or a request has failed. A response with an error status is not an error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The caller's deadline has passed. A timeout of the operating system is `Connect` or `Io`.
    #[error("timed out")]
    TimedOut,
    /// The deadline of a request has passed before there was a connection, so nothing was sent.
    #[error("timed out")]
    TimedOutBeforeSending,
    #[error("the request was cancelled")]
    Cancelled,
    #[error(transparent)]
    Connect(ConnectError),
    #[error(transparent)]
    ProxiedHost(#[from] InvalidProxiedHost),
    #[error(transparent)]
    Tunnel(Box<TunnelError>),
    /// The URL needs TLS, but the client has no TLS configuration.
    #[error("no trusted root certificates found; install the system's CA certificates")]
    NoTls,
    /// The TLS handshake has failed. If TLS itself is the cause, the I/O error contains a [`rustls::Error`].
    #[error("{0}")]
    Handshake(io::Error),
    /// The server has closed the connection before the end of the response.
    #[error("the server closed the connection before the end of its response")]
    Truncated,
    /// The response reports a success, but the server cannot have received the whole request.
    #[error("the server answered {0}, but closed the connection before the end of the request")]
    Unfinished(u16),
    #[error("response body exceeds {0} bytes")]
    BodyTooLarge(usize),
    /// The request or the response is not valid HTTP, or its header is too large.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// Reason why the user of a client forbids a connection.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("not granted: {0}")]
pub struct Denied(pub String);

impl Error {
    /// Converts an error of hyper or of its pool by its causes.
    pub(crate) fn from_hyper(error: &(dyn std::error::Error + 'static)) -> Self {
        let mut converted = Self::Invalid(error.to_string());
        for cause in successors(Some(error), |&cause| cause.source()) {
            if let Some(cause) = cause.downcast_ref::<io::Error>() {
                return match cause.kind() {
                    ErrorKind::UnexpectedEof => Self::Truncated,
                    kind => Self::Io(io::Error::new(kind, cause.to_string())),
                };
            }
            if let Some(cause) = cause.downcast_ref::<hyper::Error>() {
                let has_ended =
                    cause.is_incomplete_message() || cause.is_canceled() || cause.is_closed();
                converted = if has_ended {
                    Self::Truncated
                } else {
                    Self::Invalid(cause.to_string())
                };
            }
        }
        converted
    }
}

impl From<ConnectError> for Error {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::LookupTimedOut(_) | ConnectError::TimedOut(_) => {
                Self::TimedOutBeforeSending
            }
            error => Self::Connect(error),
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Io(error) => error,
            Error::TimedOut | Error::TimedOutBeforeSending => {
                io::Error::new(ErrorKind::TimedOut, error)
            }
            Error::Truncated => io::Error::new(ErrorKind::UnexpectedEof, error),
            error => io::Error::other(error),
        }
    }
}
