//! Errors of the load generator, by cause.

use std::io;

/// Reason why a run of the load generator ended without a result.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The options are invalid or not supported.
    #[error("refused: {0}")]
    Refused(String),
    /// The broker closed a connection, refused a client, violated the protocol or stopped responding.
    #[error("the broker {0}")]
    Broker(String),
    /// A system call failed on this machine.
    #[error("could not {operation}: {source}")]
    System {
        /// Failed operation, worded to follow "could not".
        operation: String,
        /// Error returned by the system.
        source: io::Error,
    },
}

impl Error {
    /// Converts an I/O error of `operation`, for use with `map_err`.
    pub fn system(operation: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
        let operation = operation.into();
        move |source| Error::System { operation, source }
    }
}
