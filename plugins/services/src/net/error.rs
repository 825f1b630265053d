//! Errors of TCP connections.

use std::{fmt, io};

use dunlin_http_client::{Denied, Error};

/// Reason why an operation on a TCP connection failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TcpError {
    /// The host and port are not granted, or the host has a forbidden address. Contains the
    /// details.
    #[error("not granted: {0}")]
    NotGranted(String),
    /// The deadline has passed.
    #[error("timed out")]
    TimedOut,
    /// Name resolution, the connection or TLS failed, or the operation was cancelled.
    #[error("{0}")]
    Failed(String),
}

impl TcpError {
    pub(crate) fn failed(reason: impl fmt::Display) -> Self {
        Self::Failed(reason.to_string())
    }
}

impl From<Denied> for TcpError {
    fn from(denied: Denied) -> Self {
        Self::NotGranted(denied.0)
    }
}

impl From<Error> for TcpError {
    fn from(error: Error) -> Self {
        match error {
            Error::Denied(denied) => denied.into(),
            Error::TimedOut | Error::TimedOutBeforeSending => Self::TimedOut,
            Error::Cancelled => Self::failed("the connector is stopping"),
            error => Self::failed(error),
        }
    }
}

impl From<io::Error> for TcpError {
    /// Converts every I/O error to `Failed`, even a timeout. A timeout from the operating system
    /// means that the connection is lost, whereas `TimedOut` only means that the caller's deadline
    /// has passed.
    fn from(error: io::Error) -> Self {
        Self::failed(error)
    }
}
