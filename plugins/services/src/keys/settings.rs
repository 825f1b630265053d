//! Settings of key sets, and the error type of token verification.

use std::{fmt, path::PathBuf};

/// Maximum length of a token. Providers list hundreds of groups in one, and an MQTT password can't be longer.
pub(super) const MAX_TOKEN_BYTES: usize = 64 << 10;

/// Named set of keys, with requirements for the tokens that it verifies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySetSettings {
    /// Name that plugins use to select the key set.
    pub name: String,
    /// Source of the keys.
    pub source: KeySource,
    /// Accepted values of `iss`. An empty list accepts any issuer or none.
    pub issuers: Vec<String>,
    /// Accepted audiences. `aud` must contain one of them. An empty list accepts only tokens
    /// without `aud`.
    pub audiences: Vec<String>,
    /// Accepted values of `alg`: `HS256`, `HS384`, `HS512`, `RS256`, `RS384`, `RS512`, `PS256`,
    /// `PS384`, `PS512`, `ES256`, `ES384`, `EdDSA` or its synonym `Ed25519`. An empty list accepts
    /// all algorithms for the key type.
    pub algorithms: Vec<String>,
}

/// Source of the keys in a key set.
#[derive(Clone, PartialEq, Eq)]
pub enum KeySource {
    /// URL of a JWK Set (RFC 7517). It is fetched every 5 minutes, and when a token has an unknown
    /// key ID.
    Url(String),
    /// File with a JWK Set or a public key in PEM format. It is reloaded when it changes.
    File(PathBuf),
    /// Shared secret of at least 32 bytes for HS256, HS384 and HS512.
    Secret(Vec<u8>),
}

impl fmt::Debug for KeySource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Url(url) => out.debug_tuple("Url").field(url).finish(),
            Self::File(path) => out.debug_tuple("File").field(path).finish(),
            // Omits the secret, because debug output may be logged.
            Self::Secret(_) => out.write_str("Secret(..)"),
        }
    }
}

/// Reason why a token was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token is malformed, its algorithm is not accepted, or no key matches its signature.
    #[error("invalid token")]
    Invalid,
    /// The token is too long to be read. Contains its length in bytes.
    #[error("the token has {0} bytes, but at most {MAX_TOKEN_BYTES} are accepted")]
    TooLarge(usize),
    /// The token has expired (`exp`) or is not valid yet (`nbf`).
    #[error("the token has expired or is not valid yet")]
    Expired,
    /// `exp` is missing, a claim is invalid, or `iss` is not accepted.
    #[error(
        "the token's claims are not accepted: `exp` is missing, a claim is malformed, or `iss` is not among the \
         configured values"
    )]
    Claims,
    /// `aud` names none of the accepted audiences, or is missing although there are some.
    #[error("the token's `aud` is not among the `audiences` of the key set")]
    Audience,
    /// The token can't be verified now: the key set doesn't exist, or the token's key has not been
    /// downloaded yet, so a later attempt may succeed. Contains the reason.
    #[error("{0}")]
    Unavailable(String),
}
