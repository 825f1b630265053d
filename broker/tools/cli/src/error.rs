//! The error type of all commands.
//!
//! The names are those of `anyhow`, but an [`Error`] is only its complete message. `anyhow` prints either the outermost
//! context alone, or all sources too, which most errors of the broker already include in their own text.

use std::fmt::{self, Display};

use dunlin_client::Failure;

/// Result of a command, or of one of its steps.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Error that ends a command with an exit code, usually 1. The operator `?` creates it from any standard error.
// This type doesn't implement `std::error::Error`, which would conflict with its blanket `From` implementation.
#[derive(Debug, PartialEq, Eq)]
pub struct Error {
    message: String,
    exit_code: u8,
}

impl Error {
    /// Creates an error with this message for the user.
    pub fn new(message: impl Display) -> Self {
        Error {
            message: message.to_string(),
            exit_code: 1,
        }
    }

    /// Creates an error without a message, for a result that the command has already printed.
    pub fn silent(exit_code: u8) -> Self {
        Error {
            message: String::new(),
            exit_code,
        }
    }
}

impl Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.message)
    }
}

impl<E: std::error::Error> From<E> for Error {
    fn from(error: E) -> Self {
        Error::new(error)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let mut failure = Failure::from(error.message);
        failure.exit_code = error.exit_code;
        failure
    }
}

/// Adds context to an error: the failed operation, or the affected file or option.
pub trait Context<T>: Sized {
    /// Turns an error into `CONTEXT: ERROR`, and `None` into `CONTEXT`.
    fn context(self, context: impl Display) -> Result<T> {
        self.with_context(|| context)
    }

    /// Like [`context`](Self::context), but creates the context only after a failure.
    fn with_context<C: Display>(self, context: impl FnOnce() -> C) -> Result<T>;
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn with_context<C: Display>(self, context: impl FnOnce() -> C) -> Result<T> {
        self.map_err(|error| Error::new(format_args!("{}: {error}", context())))
    }
}

impl<T> Context<T> for Option<T> {
    fn with_context<C: Display>(self, context: impl FnOnce() -> C) -> Result<T> {
        self.ok_or_else(|| Error::new(context()))
    }
}

/// Creates an [`Error`] from the arguments of `format!`.
macro_rules! format_err {
    ($($argument:tt)+) => {
        $crate::error::Error::new(format!($($argument)+))
    };
}
pub(crate) use format_err;

/// Returns from the function with an [`Error`] that is created from the arguments of `format!`.
macro_rules! bail {
    ($($argument:tt)+) => {
        return Err($crate::error::format_err!($($argument)+))
    };
}
pub(crate) use bail;

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot open the store: {0}")]
    struct OpenError(#[source] io::Error);

    #[test]
    fn the_message_has_each_context_and_cause_once() {
        let opened: Result<(), _> = Err(OpenError(io::Error::other("disk full")));
        let restored = opened.context("data").context("cannot restore");
        let failure = Failure::from(restored.expect_err("an error"));
        assert_eq!(
            failure.message,
            "cannot restore: data: cannot open the store: disk full"
        );
        assert_eq!(failure.exit_code, 1);
    }

    #[test]
    fn the_context_of_a_missing_value_is_the_message() {
        let error = None::<u8>.context("no stream").expect_err("an error");
        assert_eq!(error.to_string(), "no stream");
    }
}
