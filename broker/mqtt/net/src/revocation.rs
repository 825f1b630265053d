//! Revocation of client certificates.
//!
//! The name and the key of an issuer select its lists, because an authority keeps its name when it renews its key. For
//! checks after the handshake, each client keeps a [`CertificateSerial`], which refers to a chain of issuers that all
//! clients share:
//!
//! ```text
//!  serial of the client ──▶ Issuer: intermediate CA, its serial ──▶ Issuer: root CA
//! ```

mod authorities;
mod lists;
mod serial;
mod signature;

pub(crate) use authorities::{ClientAuthorities, has_signed};
pub use lists::RevocationLists;
pub use serial::CertificateSerial;
