//! Errors of connections and requests.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use dunlin_net::client::{InvalidProxiedHost, TunnelError};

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
    #[error("too many concurrent DNS lookups")]
    TooManyLookups,
    #[error("cannot resolve {0}: {1}")]
    Resolve(String, io::Error),
    #[error("the host has no address")]
    NoAddress,
    #[error("cannot connect to {0}: {1}")]
    Connect(SocketAddr, io::Error),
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
    #[error("Peer disconnected")]
    Truncated,
    #[error("response body exceeds {0} bytes")]
    BodyTooLarge(usize),
    /// The request or the response is not valid HTTP, or its header is too large.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Io(io::Error),
}

/// Reason why the user of a client forbids a connection.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("not granted: {0}")]
pub struct Denied(pub String);

impl Error {
    /// Wraps the error, so that `ureq` returns it unchanged.
    pub(crate) fn into_ureq(self) -> ureq::Error {
        ureq::Error::Other(Box::new(self))
    }

    pub(crate) fn from_ureq(error: ureq::Error) -> Self {
        match error {
            ureq::Error::Timeout(_) => Self::TimedOut,
            // The connection has ended in the line that begins a chunk.
            ureq::Error::BodyStalled => Self::Truncated,
            ureq::Error::Io(error) if error.kind() == ErrorKind::UnexpectedEof => Self::Truncated,
            ureq::Error::Io(error) => error.into(),
            ureq::Error::Other(error) => match error.downcast() {
                Ok(own) => *own,
                Err(other) => Self::Invalid(other.to_string()),
            },
            error => Self::Invalid(error.to_string()),
        }
    }
}

impl From<io::Error> for Error {
    /// Unwraps an `Error` that has passed through a reader or writer.
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(Self::Io)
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
