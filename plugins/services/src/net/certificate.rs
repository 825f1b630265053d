//! Parts of X.509 certificates that rustls doesn't expose, or only for certificates of version 3.

use dunlin_net::der::{certificate_fields, elements};

const OID_COMMON_NAME: &[u8] = &[0x06, 3, 0x55, 0x04, 3];

/// UTF8String, PrintableString, TeletexString and IA5String.
const TEXT_TAGS: [u8; 4] = [0x0c, 0x13, 0x14, 0x16];

/// Returns the encoded `SubjectPublicKeyInfo` of a certificate.
pub(super) fn public_key(certificate: &[u8]) -> Option<&[u8]> {
    Some(certificate_fields(certificate)?.nth(5)?.encoded)
}

/// Returns the first common name in the subject of a certificate.
pub(super) fn common_name(certificate: &[u8]) -> Option<&str> {
    let subject = certificate_fields(certificate)?.nth(4)?;
    let attributes = elements(subject.content).flat_map(|set| elements(set.content));
    let mut values = attributes.filter_map(|it| it.content.strip_prefix(OID_COMMON_NAME));
    let value = elements(values.next()?).next()?;
    str::from_utf8(value.content)
        .ok()
        .filter(|_| TEXT_TAGS.contains(&value.tag))
}
