//! Reasons why a TLS connection to a server fails.

use std::io::{self, ErrorKind};

use rustls::{AlertDescription, CertificateError, Error, OtherError};

/// Reason for the failure of a TLS connection to a server. Distinguishes the causes that an operator can fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsFailure {
    /// The server's certificate was not issued by a trusted CA.
    #[error("the server's certificate was not issued by a trusted CA")]
    Untrusted,
    /// The server's certificate is valid, but only for these host names, not for the requested one.
    #[error("the server's certificate is only valid for {0}")]
    NameMismatch(String),
    /// The server identifies itself with a CA certificate, such as those created by `openssl req -x509`.
    #[error(
        "the server uses a CA certificate as its own; create a server certificate with openssl \
         -addext basicConstraints=critical,CA:FALSE"
    )]
    CaCertificate,
    /// The server closed the connection during the handshake, or doesn't use TLS.
    #[error("the server doesn't use TLS on this port")]
    NotTls,
    /// The server requires a client certificate.
    #[error("the server requires a client certificate")]
    CertificateRequired,
    /// The server refused the client certificate with this TLS alert.
    #[error("the server refused the client certificate: {0}")]
    CertificateRefused(String),
    /// Any other error.
    #[error("TLS failed: {0}")]
    Other(String),
}

impl TlsFailure {
    /// Returns the TLS failure behind an I/O error, or `None` if TLS is not the cause.
    pub fn from_io_error(error: &io::Error) -> Option<Self> {
        let inner = error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<Error>())?;
        Some(match inner {
            Error::InvalidCertificate(CertificateError::UnknownIssuer) => Self::Untrusted,
            Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented,
                ..
            }) => Self::name_mismatch(presented.iter().map(String::as_str)),
            Error::InvalidCertificate(CertificateError::Other(OtherError(other)))
                if matches!(other.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
            {
                Self::CaCertificate
            }
            Error::InvalidMessage(_) => Self::NotTls,
            Error::AlertReceived(AlertDescription::CertificateRequired) => {
                Self::CertificateRequired
            }
            Error::AlertReceived(
                alert @ (AlertDescription::BadCertificate
                | AlertDescription::UnsupportedCertificate
                | AlertDescription::CertificateRevoked
                | AlertDescription::CertificateExpired
                | AlertDescription::CertificateUnknown
                | AlertDescription::UnknownCA),
            ) => Self::CertificateRefused(format!("{alert:?}")),
            other => Self::Other(other.to_string()),
        })
    }

    /// Creates the failure for a certificate with these names. rustls formats a name as `DnsName("localhost")`. Only
    /// the part in quotes is shown.
    pub(super) fn name_mismatch<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        let names = names.map(|text| text.split('"').nth(1).unwrap_or(text));
        Self::NameMismatch(names.collect::<Vec<_>>().join(", "))
    }

    pub(super) fn from_handshake_error(error: &io::Error) -> Self {
        Self::from_io_error(error).unwrap_or_else(|| match error.kind() {
            ErrorKind::UnexpectedEof => Self::NotTls,
            _ => Self::Other(error.to_string()),
        })
    }
}
