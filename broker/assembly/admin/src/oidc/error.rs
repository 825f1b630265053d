//! Errors of OpenID Connect.

/// Reason why a person could not be identified. Contains no secrets, and is shown to the person.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OidcError {
    /// The provider is down, or its answer is unusable.
    #[error("cannot use the sign-in provider: {0}; admin tokens still work")]
    Unavailable(String),
    /// A state, code or token is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The person is identified. `received` describes the claims that were compared.
    #[error("{name:?} has no role: no entry of `admin.oidc.roles` matches; {received}")]
    NoRole { name: String, received: String },
}
