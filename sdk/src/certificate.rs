//! Details of the client certificate in the running call of an [`Auth`](crate::Auth) plugin.
//!
//! The subject is in
//! [`Request::certificate`](crate::Request::certificate).
//!
//! ```
//! use dunlin_sdk::certificate::{self, NameType};
//!
//! dunlin_sdk::mock::certificate([(NameType::Uri, "spiffe://example.org/pump")], None);
//! assert_eq!(certificate::alternative_names(NameType::Uri), ["spiffe://example.org/pump"]);
//! assert!(certificate::alternative_names(NameType::Dns).is_empty());
//! ```

pub use crate::calls::NameType;
use crate::host;

/// Returns the subject alternative names of a type, in the order of the certificate.
///
/// Names that are not printable ASCII are left out. The list is empty if the request has no
/// certificate, or if a proxy has only reported its common name.
pub fn alternative_names(name_type: NameType) -> Vec<String> {
    host::alternative_names(name_type)
}

/// Returns the SHA-256 hash of the certificate in DER encoding, as 64 lower-case hexadecimal digits.
///
/// Returns `None` if the request has no certificate, or if a proxy has only reported its common name.
pub fn fingerprint() -> Option<String> {
    host::fingerprint()
}
