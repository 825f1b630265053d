//! HTTP requests, responses and errors.

/// Start of the text of [`HttpError::Failed`] if the connection or TLS has failed.
pub(super) const IO_PREFIX: &str = "io: ";

/// HTTP request of a plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// HTTP method: `GET`, `POST`, `PUT`, `PATCH`, `DELETE`, `HEAD` or `OPTIONS`.
    pub method: String,
    /// Absolute URL of at most 8 KiB. Its origin must be allowed.
    pub url: String,
    /// At most 64 header fields of at most 8 KiB each. Fields that control the connection, such as
    /// `Host`, `Content-Length` and `Connection`, are not allowed.
    pub headers: Vec<(String, String)>,
    /// Body of at most 1 MiB, or more for connectors. Empty if there is none.
    pub body: Vec<u8>,
}

/// HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// Status code, such as 200 or 404.
    pub status: u16,
    /// At most 64 header fields with lower-case names. Invalid UTF-8 in values is replaced by
    /// U+FFFD.
    pub headers: Vec<(String, String)>,
    /// Body of at most 1 MiB, or more for connectors.
    pub body: Vec<u8>,
}

/// Reason why there is no HTTP response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpError {
    /// The origin is not allowed, or its host name resolves to an address that is not allowed.
    /// Contains the details.
    #[error("not granted: {0}")]
    NotGranted(String),
    /// The deadline passed before the complete response arrived.
    #[error("request timed out")]
    TimedOut,
    /// The request was invalid, the connection or TLS failed, or the response was too large or
    /// invalid.
    #[error("{0}")]
    Failed(String),
}

impl HttpError {
    /// Returns whether the server could not be reached, as opposed to an invalid request or response.
    pub fn is_network_failure(&self) -> bool {
        match self {
            Self::NotGranted(_) | Self::TimedOut => true,
            Self::Failed(why) => why.starts_with(IO_PREFIX),
        }
    }
}
