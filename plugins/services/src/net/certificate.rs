//! Parts of X.509 certificates that rustls doesn't expose, or only for certificates of version 3.

const TAG_SEQUENCE: u8 = 0x30;
const TAG_VERSION: u8 = 0xa0;
const OID_COMMON_NAME: &[u8] = &[0x06, 3, 0x55, 0x04, 3];

/// UTF8String, PrintableString, TeletexString and IA5String.
const TEXT_TAGS: [u8; 4] = [0x0c, 0x13, 0x14, 0x16];

/// Returns the encoded `SubjectPublicKeyInfo` of a certificate.
pub(super) fn public_key(certificate: &[u8]) -> Option<&[u8]> {
    Some(fields(certificate)?.nth(5)?.encoded)
}

/// Returns the first common name in the subject of a certificate.
pub(super) fn common_name(certificate: &[u8]) -> Option<&str> {
    let subject = fields(certificate)?.nth(4)?;
    let attributes = elements(subject.content).flat_map(|set| elements(set.content));
    let mut values = attributes.filter_map(|it| it.content.strip_prefix(OID_COMMON_NAME));
    let value = elements(values.next()?).next()?;
    str::from_utf8(value.content)
        .ok()
        .filter(|_| TEXT_TAGS.contains(&value.tag))
}

/// Element in DER encoding (X.690).
struct Element<'a> {
    tag: u8,
    content: &'a [u8],
    /// Tag, length and content.
    encoded: &'a [u8],
}

/// Returns the serial number, signature algorithm, issuer, validity, subject and public key of a
/// certificate, followed by its optional fields (RFC 5280, 4.1).
fn fields(certificate: &[u8]) -> Option<impl Iterator<Item = Element<'_>>> {
    let sequence = |bytes| elements(bytes).next().filter(|it| it.tag == TAG_SEQUENCE);
    let signed = sequence(sequence(certificate)?.content)?;
    Some(elements(signed.content).skip_while(|field| field.tag == TAG_VERSION))
}

/// Returns consecutive elements, up to the first invalid one.
fn elements(mut bytes: &[u8]) -> impl Iterator<Item = Element<'_>> {
    std::iter::from_fn(move || {
        let (&[tag, first], rest) = bytes.split_first_chunk()?;
        let (length, rest) = match first {
            0..=0x7f => (first.into(), rest),
            // Certificates are at most 16 MiB long (RFC 8446, 4.4.2).
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked((first & 0x7f).into())?;
                let add = |sum: usize, digit: &u8| sum << 8 | usize::from(*digit);
                (digits.iter().fold(0, add), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        let encoded = &bytes[..bytes.len() - rest.len()];
        bytes = rest;
        Some(Element {
            tag,
            content,
            encoded,
        })
    })
}
