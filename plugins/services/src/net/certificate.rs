//! Parts of X.509 certificates that rustls doesn't expose, or only for certificates of version 3.

use x509_parser::asn1_rs::Tag;
use x509_parser::parse_x509_certificate;

/// Returns the encoded `SubjectPublicKeyInfo` of a certificate.
pub(super) fn public_key(certificate: &[u8]) -> Option<&[u8]> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    Some(certificate.tbs_certificate.subject_pki.raw)
}

/// Returns the first common name in the subject of a certificate.
pub(super) fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let name = certificate.subject().iter_common_name().next()?;
    let text = match name.attr_value().tag() {
        // Older tools write names with characters such as `_` in this type, which `as_str` refuses.
        Tag::TeletexString => str::from_utf8(name.as_slice()).ok(),
        _ => name.as_str().ok(),
    };
    text.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, DnValue, KeyPair};

    use super::*;

    #[test]
    fn common_names_are_read_in_each_type_of_text() -> Result<(), rcgen::Error> {
        let key = KeyPair::generate()?;
        for value in [
            DnValue::Utf8String("db-1".into()),
            DnValue::PrintableString("db-1".try_into()?),
            DnValue::TeletexString("db-1".try_into()?),
            DnValue::Ia5String("db-1".try_into()?),
        ] {
            let mut params = CertificateParams::default();
            let subject = &mut params.distinguished_name;
            subject.push(DnType::CommonName, value.clone());
            let name = common_name(params.self_signed(&key)?.der());
            assert_eq!(name.as_deref(), Some("db-1"), "{value:?}");
        }
        Ok(())
    }
}
