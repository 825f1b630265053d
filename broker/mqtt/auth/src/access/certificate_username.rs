//! User names from client certificates.

use dunlin_topic::tenant;

use crate::{Certificate, CertificateDetails};

/// Maximum length of a SPIFFE ID (SPIFFE ID specification, 2.3).
const MAX_SPIFFE_ID_BYTES: usize = 2_048;

/// Part of the client certificate that becomes the user name.
///
/// The certificate then authenticates the client: authenticators are skipped, user name and password in the CONNECT are
/// ignored, and a client without a certificate is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateUsername {
    /// Common name of the certificate's subject (`use_identity_as_username` in Mosquitto).
    CommonName,
    /// Complete subject of the certificate (`use_subject_as_username` in Mosquitto).
    Subject,
    /// The only DNS name among the subject alternative names.
    Dns,
    /// The only email address among the subject alternative names.
    Email,
    /// The only URI among the subject alternative names.
    Uri,
    /// The only URI among the subject alternative names, which must be the SPIFFE ID of a workload.
    Spiffe,
    /// The only IP address among the subject alternative names.
    Ip,
}

impl CertificateUsername {
    /// Returns the user name in a certificate.
    ///
    /// # Errors
    /// The certificate has no such name. The text is for the log.
    pub(super) fn find(self, certificate: &Certificate, has_tenants: bool) -> Result<&str, String> {
        let details = || -> Result<&CertificateDetails, &str> {
            let missing = "the proxy has not sent the whole client certificate, which has the alternative names";
            certificate.details.as_deref().ok_or(missing)
        };
        let name = match self {
            Self::CommonName => {
                return subject_part(certificate.common_name.as_deref(), "common name");
            }
            Self::Subject => return subject_part(Some(&certificate.subject), "subject"),
            Self::Dns => only_name(&details()?.dns, "DNS")?,
            Self::Email => only_name(&details()?.email, "email")?,
            Self::Uri | Self::Spiffe => only_name(&details()?.uri, "URI")?,
            Self::Ip => only_name(&details()?.ip, "IP")?,
        };
        if self == Self::Spiffe && !is_spiffe_id(name) {
            return Err(format!(
                "the URI {name:?} in the client certificate is not a SPIFFE ID such as spiffe://example.org/pump"
            ));
        }
        // An authority that signs `ada@acme` means a host, and doesn't know that a tenant has the same name.
        if has_tenants && tenant::split_user(name).is_some() {
            return Err(format!(
                "the name {name:?} in the client certificate would be read as USER@TENANT; issue one whose domain \
                 contains a dot, and add it to the tenant's `users`"
            ));
        }
        Ok(name)
    }
}

fn subject_part<'a>(name: Option<&'a str>, part: &str) -> Result<&'a str, String> {
    // A user name can't contain U+0000 [MQTT-1.5.4-2].
    let name = name.filter(|name| !name.is_empty() && !name.contains('\0'));
    name.ok_or_else(|| format!("the client certificate has no valid {part}"))
}

/// Returns the only name of a type. The order of several names has no meaning, so none of them is chosen.
fn only_name<'a>(names: &'a [String], name_type: &str) -> Result<&'a str, String> {
    match names {
        [name] => Ok(name),
        _ => Err(format!(
            "the client certificate has {} valid alternative names of the type {name_type}, but \
             access.use_identity_as_username needs exactly one",
            names.len()
        )),
    }
}

/// Returns whether a URI is a SPIFFE ID with a path (SPIFFE ID specification, 2, and X509-SVID, 3.1).
fn is_spiffe_id(uri: &str) -> bool {
    let parts = uri
        .strip_prefix("spiffe://")
        .and_then(|rest| rest.split_once('/'));
    let Some((trust_domain, path)) = parts else {
        return false;
    };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    let is_segment = |text: &str| !matches!(text, "" | "." | "..") && text.bytes().all(is_allowed);
    uri.len() <= MAX_SPIFFE_ID_BYTES
        && is_segment(trust_domain)
        && !trust_domain.bytes().any(|byte| byte.is_ascii_uppercase())
        && path.split('/').all(is_segment)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn certificate(uris: &[&str], email: &str) -> Certificate {
        Certificate {
            common_name: Some("pump".into()),
            subject: "CN=pump".into(),
            details: Some(Arc::new(CertificateDetails {
                dns: vec!["pump.example.org".into()],
                email: vec![email.into()],
                uri: uris.iter().map(|uri| (*uri).into()).collect(),
                ip: vec!["192.0.2.7".into()],
                fingerprint: None,
            })),
        }
    }

    #[test]
    fn each_type_of_name_can_be_the_user_name() {
        let certificate = certificate(&["spiffe://example.org/ns/A_1"], "ada@example.org");
        for (part, name) in [
            (CertificateUsername::Dns, "pump.example.org"),
            (CertificateUsername::Email, "ada@example.org"),
            (CertificateUsername::Uri, "spiffe://example.org/ns/A_1"),
            (CertificateUsername::Spiffe, "spiffe://example.org/ns/A_1"),
            (CertificateUsername::Ip, "192.0.2.7"),
        ] {
            assert_eq!(part.find(&certificate, true), Ok(name));
        }
    }

    #[test]
    fn the_name_must_be_the_only_one_of_its_type() {
        let refusal = |certificate| {
            CertificateUsername::Spiffe
                .find(&certificate, false)
                .unwrap_err()
        };
        assert!(refusal(certificate(&[], "a")).contains("has 0 valid"));
        assert!(refusal(certificate(&["spiffe://a/b", "urn:c"], "a")).contains("has 2 valid"));
        let from_proxy = Certificate {
            details: None,
            ..certificate(&[], "a")
        };
        assert!(refusal(from_proxy).contains("the proxy has not sent"));
    }

    #[test]
    fn other_uris_are_not_spiffe_ids() {
        for uri in [
            "https://example.org/a",
            "spiffe://example.org",
            "spiffe://example.org/",
            "spiffe:///a",
            "spiffe://Example.org/a",
            "spiffe://ada@example.org/a",
            "spiffe://example.org:80/a",
            "spiffe://example.org/a//b",
            "spiffe://example.org/a/../b",
            "spiffe://example.org/a#b",
            "spiffe://example.org/+",
            &format!("spiffe://example.org/{}", "a".repeat(MAX_SPIFFE_ID_BYTES)),
        ] {
            let certificate = certificate(&[uri], "a");
            assert!(
                CertificateUsername::Spiffe
                    .find(&certificate, false)
                    .is_err(),
                "{uri}"
            );
            assert_eq!(CertificateUsername::Uri.find(&certificate, false), Ok(uri));
        }
    }

    #[test]
    fn alternative_names_never_select_a_tenant() {
        let certificate = certificate(&["mailto:ada@acme"], "ada@acme");
        for part in [CertificateUsername::Email, CertificateUsername::Uri] {
            assert!(
                part.find(&certificate, true)
                    .unwrap_err()
                    .contains("USER@TENANT")
            );
            assert!(part.find(&certificate, false).is_ok());
        }
    }
}
