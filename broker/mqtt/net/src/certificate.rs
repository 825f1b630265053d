//! Names and fingerprint of client certificates.
//!
//! The subject has the same format as with Mosquitto's `use_subject_as_username` (OpenSSL's `XN_FLAG_RFC2253`), so user
//! names in existing password and ACL files keep working: the most specific part comes first, and non-ASCII bytes are
//! escaped. The result is a valid RFC 4514 string. The certificate was already verified by this listener or a proxy, so
//! this module only reads it.

mod alternative_names;

use std::fmt::Write as _;
use std::sync::Arc;

use ring::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;

use crate::der::{Element, TAG_SEQUENCE};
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
        let mut fingerprint = String::new();
        for byte in digest(&SHA256, certificate).as_ref() {
            push_hex(&mut fingerprint, *byte);
        }
        fingerprint.make_ascii_lowercase();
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
    fn from_subject(mut subject: &[u8]) -> Option<Self> {
        let mut attributes = Vec::new();
        while !subject.is_empty() {
            let mut set = Element::expect(&mut subject, TAG_SET)?;
            let mut joined_to_previous = false;
            while !set.is_empty() {
                let mut attribute = Element::expect(&mut set, TAG_SEQUENCE)?;
                let oid = Element::expect(&mut attribute, TAG_OID)?;
                let value = Element::take(&mut attribute)?;
                attributes.push(Attribute {
                    oid,
                    value,
                    joined_to_previous,
                });
                joined_to_previous = true;
            }
        }
        let common_name = attributes
            .iter()
            .find(|attribute| attribute.oid == OID_COMMON_NAME);
        Some(Self {
            common_name: common_name
                .and_then(|attribute| decode_text(&attribute.value))
                .filter(|name| !name.contains('\0')),
            subject: subject_text(&attributes),
            ..Self::default()
        })
    }
}

struct Attribute<'a> {
    oid: &'a [u8],
    value: Element<'a>,
    /// Whether the subject contains this attribute and the previous one in the same set, which is printed with a `+`.
    joined_to_previous: bool,
}

fn subject_text(attributes: &[Attribute<'_>]) -> String {
    let mut text = String::new();
    for attribute in attributes.iter().rev() {
        let name = NAMES
            .iter()
            .find(|(oid, _)| *oid == attribute.oid)
            .map(|(_, name)| *name);
        match (name, decode_text(&attribute.value)) {
            (Some(name), Some(value)) => {
                text.push_str(name);
                text.push('=');
                push_escaped(&mut text, &value);
            }
            (name, _) => {
                text.push_str(&name.map_or_else(|| format_oid(attribute.oid), str::to_owned));
                text.push_str("=#");
                attribute
                    .value
                    .encoded
                    .iter()
                    .for_each(|byte| push_hex(&mut text, *byte));
            }
        }
        text.push(if attribute.joined_to_previous {
            '+'
        } else {
            ','
        });
    }
    text.pop();
    text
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
            push_hex(text, byte);
        }
    }
}

fn push_hex(text: &mut String, byte: u8) {
    write!(text, "{byte:02X}").expect("writing to a String cannot fail");
}

/// Formats an object identifier in dotted notation (X.690, 8.19).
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

const TAG_OID: u8 = 0x06;
const TAG_SET: u8 = 0x31;

/// Decodes an element that contains a character string (RFC 5280, 4.1.2.4 and appendix A).
fn decode_text(element: &Element<'_>) -> Option<String> {
    match element.tag {
        // UTF8String, NumericString, PrintableString, IA5String, VisibleString
        0x0C | 0x12 | 0x13 | 0x16 | 0x1A => String::from_utf8(element.content.to_vec()).ok(),
        // TeletexString, which contains Latin-1 in practice
        0x14 => Some(element.content.iter().copied().map(char::from).collect()),
        // BMPString
        0x1E => String::from_utf16be(element.content).ok(),
        _ => None,
    }
}

const OID_COMMON_NAME: &[u8] = &[0x55, 0x04, 3];

/// Object identifiers of subject attributes, and their names as printed by OpenSSL.
const NAMES: &[(&[u8], &str)] = &[
    (OID_COMMON_NAME, "CN"),
    (&[0x55, 0x04, 4], "SN"),
    (&[0x55, 0x04, 5], "serialNumber"),
    (&[0x55, 0x04, 6], "C"),
    (&[0x55, 0x04, 7], "L"),
    (&[0x55, 0x04, 8], "ST"),
    (&[0x55, 0x04, 9], "street"),
    (&[0x55, 0x04, 10], "O"),
    (&[0x55, 0x04, 11], "OU"),
    (&[0x55, 0x04, 12], "title"),
    (&[0x55, 0x04, 13], "description"),
    (&[0x55, 0x04, 15], "businessCategory"),
    (&[0x55, 0x04, 17], "postalCode"),
    (&[0x55, 0x04, 41], "name"),
    (&[0x55, 0x04, 42], "GN"),
    (&[0x55, 0x04, 43], "initials"),
    (&[0x55, 0x04, 44], "generationQualifier"),
    (&[0x55, 0x04, 45], "x500UniqueIdentifier"),
    (&[0x55, 0x04, 46], "dnQualifier"),
    (&[0x55, 0x04, 65], "pseudonym"),
    (&[0x55, 0x04, 97], "organizationIdentifier"),
    (
        &[0x09, 0x92, 0x26, 0x89, 0x93, 0xF2, 0x2C, 0x64, 0x01, 0x01],
        "UID",
    ),
    (
        &[0x09, 0x92, 0x26, 0x89, 0x93, 0xF2, 0x2C, 0x64, 0x01, 0x19],
        "DC",
    ),
    (
        &[0x2A, 0x86, 0x48, 0x86, 0xF7, 0x0D, 0x01, 0x09, 0x01],
        "emailAddress",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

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
