//! Networking that the TCP and HTTP clients have in common.

mod certificate;
pub(crate) mod error;
pub(crate) mod forbidden;
pub(crate) mod tls;
mod tls_error;
mod verifier;
