//! Errors of TCP connections.

use std::{fmt, io};

/// Reason why an operation on a TCP connection failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TcpError {
    /// The host and port are not granted, or the host has a forbidden address. Contains the
    /// details.
    NotGranted(String),
    /// The deadline has passed.
    TimedOut,
    /// Name resolution, the connection or TLS failed, or the operation was cancelled.
    Failed(String),
}

impl TcpError {
    pub(crate) fn failed(reason: impl fmt::Display) -> Self {
        Self::Failed(reason.to_string())
    }
}

impl From<io::Error> for TcpError {
    /// Converts all errors to `Failed`. If the system reports a timeout, the connection is lost.
    fn from(error: io::Error) -> Self {
        Self::failed(error)
    }
}

impl fmt::Display for TcpError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotGranted(what) => write!(out, "not granted: {what}"),
            Self::TimedOut => out.write_str("timed out"),
            Self::Failed(why) => out.write_str(why),
        }
    }
}

impl std::error::Error for TcpError {}
