//! Texts for TLS errors, with the settings of a connector that fix them.

use rustls::{AlertDescription, CertificateError, Error, OtherError};

const PIN: &str = "set tls.pinned_certificates to a copy of it";

/// Returns the cause of a TLS error, and a suggested fix if changing a setting can help.
pub(super) fn explain(error: &Error) -> (String, Option<&'static str>) {
    match error {
        Error::InvalidCertificate(error) => {
            let (cause, fix) = explain_certificate(error);
            (format!("invalid peer certificate: {cause}"), fix)
        }
        Error::AlertReceived(
            alert @ (AlertDescription::CertificateRequired
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA),
        ) => (
            format!("the server needs a valid client certificate ({alert:?})"),
            Some("check tls.certificate and tls.key"),
        ),
        Error::InvalidMessage(_) => (format!("{error}; the port may not use TLS"), None),
        _ => (error.to_string(), None),
    }
}

fn explain_certificate(error: &CertificateError) -> (String, Option<&'static str>) {
    let other = match error {
        CertificateError::Other(OtherError(other)) => other.downcast_ref::<webpki::Error>(),
        _ => None,
    };
    let (cause, fix) = match (error, other) {
        (_, Some(webpki::Error::CaUsedAsEndEntity)) => {
            ("it is a CA certificate, as most self-signed ones are", PIN)
        }
        (_, Some(webpki::Error::UnsupportedCertVersion)) => {
            ("it has X.509 version 1, without alternative names", PIN)
        }
        (CertificateError::UnknownIssuer, _) => (
            "its issuer is not trusted",
            "set tls.authorities to the issuer's certificate, or tls.pinned_certificates to the server's",
        ),
        (CertificateError::ApplicationVerificationFailure, _) => (
            "it is not one of the pinned certificates",
            "if the server has a new one, add it to tls.pinned_certificates",
        ),
        (CertificateError::NotValidForNameContext { presented, .. }, _) if presented.is_empty() => {
            (
                "it has no subject alternative names",
                "set tls.server_name to its common name",
            )
        }
        (CertificateError::NotValidForNameContext { presented, .. }, _) => {
            // rustls formats a name as `DnsName("localhost")` or `IpAddress(127.0.0.1)`.
            let names = presented.iter().map(|text| {
                let inner = text.strip_suffix(')').and_then(|it| it.split_once('('));
                inner.map_or(text.as_str(), |it| it.1.trim_matches('"'))
            });
            let cause = format!(
                "it is only valid for {:.300}",
                Vec::from_iter(names).join(", ")
            );
            return (
                cause,
                Some("connect to such a name, or set tls.server_name to it"),
            );
        }
        _ => return (error.to_string(), None),
    };
    (cause.to_owned(), Some(fix))
}
