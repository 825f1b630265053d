//! Error of setting up a service.

use std::path::PathBuf;

/// Reason why the grants, key sets or TLS files of a plugin cannot be used. `Pattern`, `KeySet` and
/// `File` contain the invalid pattern, name or path, followed by the cause.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("the plugin is granted access to {0} HTTP origins, but at most 256 are allowed")]
    TooManyOrigins(usize),
    /// An HTTP origin is malformed. The message quotes it.
    #[error("{0}")]
    Origin(String),
    #[error("{count} HOST:PORT patterns are granted, but at most {max} are allowed")]
    TooManyPatterns { count: usize, max: usize },
    #[error("{0:?}: {1}")]
    Pattern(String, String),
    #[error("too many key sets are configured: {0}")]
    TooManyKeySets(usize),
    #[error("key set {0:?}: {1}")]
    KeySet(String, String),
    #[error("{0}: {1}")]
    File(PathBuf, String),
    /// A text contains no usable root certificate.
    #[error("{0}")]
    Root(String),
    #[error("a client certificate and its key must be set together")]
    IncompleteIdentity,
    #[error("cannot use the client certificate with its key: {0}")]
    Identity(rustls::Error),
}
