//! Revocation of the certificates of connected clients.
//!
//! rustls only checks a certificate during the handshake. For later checks, each client keeps a [`CertificateSerial`],
//! which refers to a chain of issuers that all clients share:
//!
//! ```text
//!  serial of the client ──▶ Issuer: intermediate CA, its serial ──▶ Issuer: root CA
//! ```

mod authorities;
mod lists;
mod serial;
mod signature;

pub(crate) use authorities::ClientAuthorities;
pub use lists::RevocationLists;
pub use serial::CertificateSerial;
