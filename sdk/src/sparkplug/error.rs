//! Limits and errors of the decoder.

use std::fmt;

/// Maximum nesting of Protocol Buffers messages. Each template or property set takes two levels.
pub const MAX_DEPTH: usize = 32;

/// Maximum size of the JSON for a payload, and of a payload after decompression.
pub const MAX_JSON_BYTES: usize = 4 << 20;

/// Maximum number of metrics in a birth certificate, including the members of templates.
pub const MAX_BIRTH_METRICS: usize = 65_536;

pub type Result<T = ()> = std::result::Result<T, Error>;

/// Reason why a payload can't be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The payload is damaged, or has another format. Contains a description.
    Malformed(&'static str),
    /// Templates or property sets are nested too deeply.
    TooDeep,
    /// The JSON or the decompressed payload would exceed 4 MiB.
    TooLong,
    /// A birth certificate has more than 65,536 metrics.
    TooManyMetrics,
    /// The payload doesn't match its birth certificate, but can be decoded without it.
    BirthMismatch,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Malformed(cause) => write!(f, "the payload is not valid Sparkplug B: {cause}"),
            Error::TooDeep => write!(
                f,
                "the Sparkplug payload is nested more than {MAX_DEPTH} levels deep"
            ),
            Error::TooLong => write!(
                f,
                "the decoded Sparkplug payload is longer than {MAX_JSON_BYTES} bytes"
            ),
            Error::BirthMismatch => f.write_str(
                "the Sparkplug payload doesn't fit the types in its birth certificate, or is too long with its names",
            ),
            Error::TooManyMetrics => write!(
                f,
                "the birth certificate has more than {MAX_BIRTH_METRICS} metrics"
            ),
        }
    }
}

impl std::error::Error for Error {}
