//! Names and fingerprint of client certificates.
//!
//! The subject has the same format as with Mosquitto's `use_subject_as_username` (OpenSSL's `XN_FLAG_RFC2253`), so user
//! names in existing password and ACL files keep working: the most specific part comes first, and non-ASCII bytes are
//! escaped. The result is a valid RFC 4514 string. The certificate was already verified by this listener or a proxy, so
//! this module only reads it.

mod alternative_names;

use std::fmt::Write as _;
use std::sync::Arc;

use data_encoding::{HEXLOWER, HEXUPPER};
use ring::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, DerParser, SequenceIterator, Tag, ToDer, oid};
use x509_parser::error::X509Error;
use x509_parser::x509::AttributeTypeAndValue as Attribute;

use crate::der::content_of;
use crate::revocation::CertificateSerial;
pub use alternative_names::AlternativeNames;

/// Client certificate that was verified against `tls.client_ca`, or by a proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientCertificate {
    /// First common name of the subject. `None` if there is none, or if it is not text or contains U+0000.
    pub common_name: Option<String>,
    /// Complete subject (RFC 4514), such as `CN=sensor 7,O=Example`. Empty if a proxy did not send the whole
    /// certificate.
    pub subject: String,
    /// Subject alternative names. Empty if a proxy did not send the whole certificate.
    pub alternative_names: AlternativeNames,
    /// SHA-256 hash of the certificate in lower-case hexadecimal digits. `None` if a proxy did not send the whole
    /// certificate.
    pub fingerprint: Option<String>,
    /// Serial number and issuers, to look the certificate up in revocation lists. `None` if a proxy has verified it.
    pub serial: Option<Arc<CertificateSerial>>,
}

impl ClientCertificate {
    /// Reads the names and the fingerprint of a certificate. Returns `None` if the subject cannot be parsed.
    pub(crate) fn from_der(certificate: &CertificateDer<'_>) -> Option<Self> {
        let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
        let fingerprint = HEXLOWER.encode(digest(&SHA256, certificate).as_ref());
        Some(Self {
            alternative_names: AlternativeNames::of_certificate(certificate),
            fingerprint: Some(fingerprint),
            ..Self::from_subject(parsed.subject())?
        })
    }

    /// Creates the value for a client certificate of which at most the common name is known.
    pub(crate) fn with_common_name(name: Option<&str>) -> Self {
        Self {
            common_name: name.filter(|name| !name.contains('\0')).map(str::to_owned),
            ..Self::default()
        }
    }

    /// Parses the content of an X.501 `Name`: a sequence of sets of attributes.
    fn from_subject(subject: &[u8]) -> Option<Self> {
        // `X509Name` would end the name before an invalid attribute, which could give the name of another client.
        let mut sets = Vec::new();
        for set in SequenceIterator::<Any<'_>, DerParser>::new(subject) {
            let set = content_of(set.ok()?, Tag::Set)?;
            let attributes = SequenceIterator::<Attribute<'_>, DerParser, X509Error>::new(set);
            sets.push(attributes.collect::<Result<Vec<_>, _>>().ok()?);
        }
        let common_name = sets
            .iter()
            .flatten()
            .find(|attribute| attribute.attr_type().as_bytes() == OID_COMMON_NAME)
            .and_then(|attribute| decode_text(attribute.attr_value()));
        Some(Self {
            subject: subject_text(&sets)?,
            ..Self::with_common_name(common_name.as_deref())
        })
    }
}

/// Formats the sets of a subject. The attributes of one set are joined with a `+`.
fn subject_text(sets: &[Vec<Attribute<'_>>]) -> Option<String> {
    let mut text = String::new();
    for set in sets.iter().rev() {
        for (index, attribute) in set.iter().enumerate().rev() {
            push_attribute(&mut text, attribute)?;
            text.push(if index == 0 { ',' } else { '+' });
        }
    }
    text.pop();
    Some(text)
}

fn push_attribute(text: &mut String, attribute: &Attribute<'_>) -> Option<()> {
    let oid = attribute.attr_type().as_bytes();
    let known = NAMES.iter().find(|(known, _)| *known == oid);
    match known {
        Some((_, name)) => text.push_str(name),
        None => text.push_str(&format_oid(oid)),
    }
    text.push('=');
    let value = attribute.attr_value();
    match known.and(decode_text(value)) {
        Some(value) => push_escaped(text, &value),
        None => {
            text.push('#');
            HEXUPPER.encode_append(&value.to_der_vec().ok()?, text);
        }
    }
    Some(())
}

fn push_escaped(text: &mut String, value: &str) {
    let last = value.len().wrapping_sub(1);
    for (index, byte) in value.bytes().enumerate() {
        let escaped = match byte {
            b',' | b'+' | b'"' | b'\\' | b'<' | b'>' | b';' => true,
            b' ' => index == 0 || index == last,
            b'#' => index == 0,
            _ => false,
        };
        if escaped {
            text.push('\\');
        }
        if (b' '..=b'~').contains(&byte) {
            text.push(char::from(byte));
        } else {
            text.push('\\');
            HEXUPPER.encode_append(&[byte], text);
        }
    }
}

/// Formats an object identifier in dotted notation (X.690, 8.19). `Oid::to_id_string` is wrong from 2.40 on.
fn format_oid(oid: &[u8]) -> String {
    let mut numbers = Vec::new();
    let mut number = 0u128;
    for byte in oid {
        number = (number << 7) | u128::from(byte & 0x7F);
        if byte & 0x80 == 0 {
            numbers.push(std::mem::take(&mut number));
        }
    }
    let first = numbers.first().copied().unwrap_or_default();
    let root = (first / 40).min(2);
    let mut text = format!("{root}.{}", first - root * 40);
    for number in numbers.iter().skip(1) {
        write!(text, ".{number}").expect("writing to a String cannot fail");
    }
    text
}

/// Decodes an element that contains a character string (RFC 5280, 4.1.2.4 and appendix A).
fn decode_text(element: &Any<'_>) -> Option<String> {
    if !element.header.is_universal() || element.header.is_constructed() {
        return None;
    }
    match element.tag() {
        Tag::Utf8String
        | Tag::NumericString
        | Tag::PrintableString
        | Tag::Ia5String
        | Tag::VisibleString => String::from_utf8(element.data.to_vec()).ok(),
        // It contains Latin-1 in practice.
        Tag::TeletexString => Some(element.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => String::from_utf16be(element.data).ok(),
        _ => None,
    }
}

const OID_COMMON_NAME: &[u8] = &oid!(raw 2.5.4.3);

/// Object identifiers of subject attributes, and their names as printed by OpenSSL.
const NAMES: &[(&[u8], &str)] = &[
    (OID_COMMON_NAME, "CN"),
    (&oid!(raw 2.5.4.4), "SN"),
    (&oid!(raw 2.5.4.5), "serialNumber"),
    (&oid!(raw 2.5.4.6), "C"),
    (&oid!(raw 2.5.4.7), "L"),
    (&oid!(raw 2.5.4.8), "ST"),
    (&oid!(raw 2.5.4.9), "street"),
    (&oid!(raw 2.5.4.10), "O"),
    (&oid!(raw 2.5.4.11), "OU"),
    (&oid!(raw 2.5.4.12), "title"),
    (&oid!(raw 2.5.4.13), "description"),
    (&oid!(raw 2.5.4.15), "businessCategory"),
    (&oid!(raw 2.5.4.17), "postalCode"),
    (&oid!(raw 2.5.4.41), "name"),
    (&oid!(raw 2.5.4.42), "GN"),
    (&oid!(raw 2.5.4.43), "initials"),
    (&oid!(raw 2.5.4.44), "generationQualifier"),
    (&oid!(raw 2.5.4.45), "x500UniqueIdentifier"),
    (&oid!(raw 2.5.4.46), "dnQualifier"),
    (&oid!(raw 2.5.4.65), "pseudonym"),
    (&oid!(raw 2.5.4.97), "organizationIdentifier"),
    (&oid!(raw 0.9.2342.19200300.100.1.1), "UID"),
    (&oid!(raw 0.9.2342.19200300.100.1.25), "DC"),
    (&oid!(raw 1.2.840.113549.1.9.1), "emailAddress"),
];

#[cfg(test)]
mod tests {
    use super::*;

    const TAG_OID: u8 = 0x06;
    const TAG_SEQUENCE: u8 = 0x30;
    const TAG_SET: u8 = 0x31;

    fn element(tag: u8, content: &[u8]) -> Vec<u8> {
        assert!(content.len() < 0x80, "short form only");
        [&[tag, content.len() as u8], content].concat()
    }

    fn attribute(oid: &[u8], tag: u8, value: &[u8]) -> Vec<u8> {
        element(
            TAG_SEQUENCE,
            &[element(TAG_OID, oid), element(tag, value)].concat(),
        )
    }

    fn read(sets: &[&[Vec<u8>]]) -> Option<ClientCertificate> {
        let sets: Vec<u8> = sets
            .iter()
            .flat_map(|set| element(TAG_SET, &set.concat()))
            .collect();
        ClientCertificate::from_subject(&sets)
    }

    fn common_name(tag: u8, value: &[u8]) -> ClientCertificate {
        read(&[&[attribute(OID_COMMON_NAME, tag, value)]]).expect("a subject")
    }

    #[test]
    fn subjects_start_with_the_most_specific_part() {
        let subject = read(&[
            &[attribute(&[0x55, 4, 6], 0x13, b"DE")],
            &[attribute(&[0x55, 4, 10], 0x0C, b"Example, Inc.")],
            &[
                attribute(OID_COMMON_NAME, 0x0C, b"sensor 7"),
                attribute(NAMES[21].0, 0x0C, b"s7"),
            ],
        ]);
        let subject = subject.expect("a subject");
        assert_eq!(subject.common_name.as_deref(), Some("sensor 7"));
        assert_eq!(subject.subject, r"UID=s7+CN=sensor 7,O=Example\, Inc.,C=DE");
    }

    #[test]
    fn values_are_escaped_as_openssl_escapes_them() {
        let subject = |value: &str| common_name(0x0C, value.as_bytes()).subject;
        assert_eq!(subject(r#"a+b"c\d<e>f;g"#), r#"CN=a\+b\"c\\d\<e\>f\;g"#);
        assert_eq!(subject(" # "), r"CN=\ #\ ");
        assert_eq!(subject("#1"), r"CN=\#1");
        assert_eq!(subject("Zoë\n"), r"CN=Zo\C3\AB\0A");
        assert_eq!(subject(" "), r"CN=\ ");
    }

    #[test]
    fn all_string_types_are_decoded() {
        assert_eq!(
            common_name(0x14, b"Zo\xEB").common_name.as_deref(),
            Some("Zoë")
        );
        assert_eq!(
            common_name(0x1E, b"\0Z\0o\0\xEB").common_name.as_deref(),
            Some("Zoë")
        );
        assert_eq!(common_name(0x1E, b"\0Z\0").common_name, None);
        assert_eq!(common_name(0x0C, b"\xFF").subject, "CN=#0C01FF");
        assert_eq!(common_name(0x04, b"octets").common_name, None);
    }

    #[test]
    fn names_with_a_nul_character_are_ignored() {
        assert_eq!(common_name(0x0C, b"admin\0.example.org").common_name, None);
    }

    #[test]
    fn unknown_attributes_are_printed_in_hex() {
        let oid = [0x2B, 0x06, 0x01, 0x04, 0x01, 0x86, 0x8D, 0x1F];
        let subject = read(&[&[attribute(&oid, 0x0C, b"x")]]).expect("a subject");
        assert_eq!(subject.subject, "1.3.6.1.4.1.99999=#0C0178");
        assert_eq!(subject.common_name, None);
        let subject = read(&[&[attribute(&[0x88, 0x37, 1], 0x0C, b"x")]]).expect("a subject");
        assert_eq!(subject.subject, "2.999.1=#0C0178");
    }

    #[test]
    fn an_invalid_attribute_does_not_shorten_a_subject() {
        let valid = attribute(OID_COMMON_NAME, 0x0C, b"sensor");
        let invalid = element(TAG_SEQUENCE, &element(TAG_OID, OID_COMMON_NAME));
        assert_eq!(read(&[&[valid.clone(), invalid.clone()]]), None);
        assert_eq!(read(&[&[valid], &[invalid]]), None);
    }

    #[test]
    fn invalid_subjects_are_refused() {
        let whole = element(TAG_SET, &attribute(OID_COMMON_NAME, 0x0C, b"sensor"));
        for cut in 1..whole.len() {
            assert_eq!(
                ClientCertificate::from_subject(&whole[..cut]),
                None,
                "{cut}"
            );
        }
        assert_eq!(read(&[]).expect("a subject").subject, "");
    }
}
