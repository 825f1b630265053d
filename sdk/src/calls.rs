//! Types of the functions that the broker provides. The modules of these functions re-export them.

use std::time::Duration;

use crate::{Property, client::values};

/// Log level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// A problem that an operator must fix.
    Error,
    /// A problem that an operator should know about.
    Warn,
    /// General information.
    Info,
    /// Details for the author of the plugin.
    Debug,
}

/// Kind of metadata that the broker stores with a message for a connector. Messages that Dunlin
/// 0.2.0 has queued have no metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Metadata {
    /// 32 lower-case hexadecimal digits that identify the message in the whole cluster. They are the
    /// same in every attempt, also after a restart or a failover of the broker.
    MessageId,
    /// Client identifier of the publisher. Missing if the broker or a plugin has created the message.
    ClientId,
    /// User name of the publisher. Missing for anonymous clients, and if the broker or a plugin has
    /// created the message.
    Username,
}

/// Type of a subject alternative name in a certificate (RFC 5280, 4.2.1.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameType {
    /// Host name.
    Dns,
    /// Email address.
    Email,
    /// URI, such as a SPIFFE ID.
    Uri,
    /// IPv4 or IPv6 address.
    Ip,
}

/// Reason why a token was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenError {
    /// The token is malformed or its signature is invalid.
    Invalid,
    /// The token has expired (`exp`) or is not valid yet (`nbf`).
    Expired,
    /// The key set doesn't accept the token's `iss` or `aud`, or a claim is missing or invalid.
    Claims,
    /// The key set doesn't exist, or the required key is not available yet. Contains the reason.
    Unavailable(String),
}

/// HTTP request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// HTTP method, such as `GET` or `POST`.
    pub method: String,
    /// Absolute URL. Its origin must be granted.
    pub url: String,
    /// Header fields.
    pub headers: Vec<Property>,
    /// Body of at most 1 MiB (64 MiB for connectors). Empty if there is none.
    pub body: Vec<u8>,
    /// Timeout in milliseconds. Never exceeds the remaining time of the plugin's deadline.
    pub timeout_ms: u32,
}

impl Request {
    /// Creates a request without a body and with a timeout of 5 seconds.
    pub fn new(method: impl Into<String>, url: impl Into<String>) -> Self {
        Request {
            method: method.into(),
            url: url.into(),
            headers: Vec::new(),
            body: Vec::new(),
            timeout_ms: 5000,
        }
    }

    /// Creates a `GET` request.
    pub fn get(url: impl Into<String>) -> Self {
        Request::new("GET", url)
    }

    /// Creates a `POST` request with a body of this content type.
    pub fn post(
        url: impl Into<String>,
        content_type: impl Into<String>,
        body: impl Into<Vec<u8>>,
    ) -> Self {
        Request {
            body: body.into(),
            ..Request::new("POST", url).header("content-type", content_type)
        }
    }

    /// Adds a header field.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Sets the timeout.
    #[must_use]
    pub fn timeout(self, time: Duration) -> Self {
        Request {
            timeout_ms: u32::try_from(time.as_millis()).unwrap_or(u32::MAX),
            ..self
        }
    }
}

/// HTTP response. Redirects are followed only to granted origins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// Header fields with lower-case names.
    pub headers: Vec<Property>,
    /// Body of at most 1 MiB (64 MiB for connectors).
    pub body: Vec<u8>,
}

impl Response {
    /// Creates a response without header fields.
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Response {
            status,
            headers: Vec::new(),
            body: body.into(),
        }
    }

    /// Returns the first value of a header field. `name` must be in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        values(&self.headers, name).next()
    }
}

/// Reason why there is no HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The origin is not granted, or it resolves to a private address that is not granted.
    NotGranted(String),
    /// The request timed out.
    TimedOut,
    /// The request was invalid, the connection or TLS failed, or the response was too large or
    /// invalid.
    Failed(String),
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Error::NotGranted(what) => write!(f, "not granted: {what}"),
            Error::TimedOut => f.write_str("request timed out"),
            Error::Failed(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for Error {}

impl From<Error> for String {
    fn from(error: Error) -> String {
        error.to_string()
    }
}

/// Reason why an operation on a TCP connection failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TcpError {
    /// The host and port are not granted, or the host resolves to an address that is never allowed,
    /// such as a link-local one.
    NotGranted(String),
    /// The operation timed out. The connection can only be used again if the operation was a read.
    TimedOut,
    /// Name resolution, the connection or TLS failed, or the server closed the connection before
    /// the expected data.
    Failed(String),
}

impl std::fmt::Display for TcpError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            TcpError::NotGranted(what) => write!(f, "not granted: {what}"),
            TcpError::TimedOut => f.write_str("timed out"),
            TcpError::Failed(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for TcpError {}

impl From<TcpError> for String {
    fn from(error: TcpError) -> String {
        error.to_string()
    }
}
