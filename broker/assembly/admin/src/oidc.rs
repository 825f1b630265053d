//! Client of an OpenID Connect provider. It finds out who a person is, and knows nothing about the broker.
//!
//! ```text
//!  attempt    authorization code flow with PKCE
//!  provider   endpoints and keys; verification of tokens
//!  person     names and roles from claims
//!  transport  HTTP requests to the provider
//! ```

pub mod attempt;
pub mod error;
pub mod person;
pub mod provider;
pub mod secrets;
mod transport;
