//! Requests for node certificates. New nodes authenticate with a join token, members with their current certificate.
//!
//! ```text
//!  client.rs ── request ───▶ server.rs ──▶ CertificateIssuer (issuer.rs)
//!            ◀── response ──           ◀── certificate, or the reason for the refusal
//! ```
//!
//! `messages.rs` defines the encoding of both messages. On either side, an error says which side has to be checked.

mod client;
mod issuer;
mod messages;
pub(crate) mod server;
#[cfg(test)]
mod tests;

pub use client::{RegistrationError, join, renew};
pub use issuer::{
    Applicant, CertificateIssuer, CertificateRequest, CertificateResponse, IssueError,
};
