//! Subject alternative names of certificates (RFC 5280, 4.2.1.6).

use std::net::IpAddr;

use x509_parser::asn1_rs::{DerParser, SequenceIterator, Tag};
use x509_parser::error::X509Error;
use x509_parser::extensions::{GeneralName, X509Extension};
use x509_parser::oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME;

use crate::der::{certificate_fields, elements, sequence_content};

const TAG_EXTENSIONS: Tag = Tag(3);

/// Subject alternative names of a certificate by type, in the order of the certificate. Names that are empty or not
/// printable ASCII are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlternativeNames {
    /// Host names.
    pub dns: Vec<String>,
    /// Email addresses.
    pub email: Vec<String>,
    /// URIs, such as SPIFFE IDs.
    pub uri: Vec<String>,
    /// IPv4 and IPv6 addresses.
    pub ip: Vec<String>,
}

impl AlternativeNames {
    /// Reads the names of a certificate in DER encoding.
    pub(super) fn of_certificate(certificate: &[u8]) -> Self {
        Self::parse(extension_content(certificate).unwrap_or_default())
    }

    /// Parses the content of a `GeneralNames` sequence.
    fn parse(general_names: &[u8]) -> Self {
        let mut names = Self::default();
        for name in elements(general_names).flat_map(GeneralName::try_from) {
            match name {
                GeneralName::DNSName(name) => names.dns.extend(printable_text(name)),
                GeneralName::RFC822Name(name) => names.email.extend(printable_text(name)),
                GeneralName::URI(name) => names.uri.extend(printable_text(name)),
                GeneralName::IPAddress(bytes) => names.ip.extend(address_text(bytes)),
                _ => {}
            }
        }
        names
    }
}

/// Returns the encoded names in the extension `subjectAltName`, or `None` if the certificate doesn't have it.
fn extension_content(certificate: &[u8]) -> Option<&[u8]> {
    let field = certificate_fields(certificate)?.find(|field| field.tag() == TAG_EXTENSIONS)?;
    let extensions = sequence_content(field.data)?;
    let extension = SequenceIterator::<X509Extension<'_>, DerParser, X509Error>::new(extensions)
        .flatten()
        .find(|extension| extension.oid == OID_X509_EXT_SUBJECT_ALT_NAME)?;
    sequence_content(extension.value)
}

fn printable_text(name: &str) -> Option<String> {
    let is_printable = !name.is_empty() && name.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    is_printable.then(|| name.to_owned())
}

fn address_text(bytes: &[u8]) -> Option<String> {
    let address = match <[u8; 4]>::try_from(bytes) {
        Ok(short) => IpAddr::from(short),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(address.to_string())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use super::*;

    const TAG_EMAIL: u8 = 0x81;
    const TAG_DNS: u8 = 0x82;
    const TAG_URI: u8 = 0x86;
    const TAG_IP: u8 = 0x87;

    fn parse(names: &[(u8, &[u8])]) -> AlternativeNames {
        let encode = |(tag, name): &(u8, &[u8])| [&[*tag, name.len() as u8], *name].concat();
        AlternativeNames::parse(&names.iter().flat_map(encode).collect::<Vec<_>>())
    }

    #[test]
    fn names_are_grouped_by_type() {
        let names = parse(&[
            (TAG_DNS, b"b.example"),
            (TAG_IP, &[192, 0, 2, 7]),
            (0xA0, b"other name"),
            (TAG_URI, b"spiffe://example.org/a"),
            (TAG_DNS, b"a.example"),
            (TAG_EMAIL, b"ada@example.org"),
            (TAG_IP, &Ipv6Addr::LOCALHOST.octets()),
        ]);
        assert_eq!(names.dns, ["b.example", "a.example"]);
        assert_eq!(names.email, ["ada@example.org"]);
        assert_eq!(names.uri, ["spiffe://example.org/a"]);
        assert_eq!(names.ip, ["192.0.2.7", "::1"]);
    }

    #[test]
    fn malformed_names_are_left_out() {
        let names = parse(&[
            (TAG_DNS, b"admin\0.example.org"),
            (TAG_DNS, b""),
            (TAG_URI, b"a:b\nc"),
            (TAG_EMAIL, "zoë@example.org".as_bytes()),
            (TAG_IP, &[192, 0, 2]),
        ]);
        assert_eq!(names, AlternativeNames::default());
    }
}
