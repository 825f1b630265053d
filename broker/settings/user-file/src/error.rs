//! The error for a file or a cell that cannot be read.

use std::fmt::Display;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Message for the author of a file, with the problem and its remedy. Callers only show it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    pub(crate) fn new(message: impl Display) -> Self {
        Error(message.to_string())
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
