//! Reader for the DER encoding (X.690), for the parts of certificates that rustls doesn't expose.

pub(crate) const TAG_SEQUENCE: u8 = 0x30;
const TAG_VERSION: u8 = 0xA0;

/// Element in DER encoding, such as a string or a sequence.
pub struct Element<'a> {
    /// Type of the element.
    pub tag: u8,
    /// Bytes after the tag and the length.
    pub content: &'a [u8],
    /// The whole element: tag, length and content.
    pub encoded: &'a [u8],
}

impl<'a> Element<'a> {
    /// Removes the first element from `bytes`.
    pub(crate) fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (&[tag, first], rest) = bytes.split_first_chunk()?;
        let (length, rest) = match first {
            0..=0x7F => (first.into(), rest),
            // Only revocation lists above 16 MiB need four length bytes.
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked((first & 0x7F).into())?;
                let add = |sum: usize, digit: &u8| sum << 8 | usize::from(*digit);
                (digits.iter().fold(0, add), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        let encoded = &bytes[..bytes.len() - rest.len()];
        *bytes = rest;
        Some(Self {
            tag,
            content,
            encoded,
        })
    }

    /// Removes the first element from `bytes`, and returns its content if it has this tag.
    pub(crate) fn expect(bytes: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
        let element = Self::take(bytes)?;
        (element.tag == tag).then_some(element.content)
    }
}

/// Returns consecutive elements, up to the first invalid one.
pub fn elements(mut bytes: &[u8]) -> impl Iterator<Item = Element<'_>> {
    std::iter::from_fn(move || Element::take(&mut bytes))
}

/// Returns the serial number, signature algorithm, issuer, validity, subject and public key of a certificate, followed
/// by its optional fields (RFC 5280, 4.1).
pub fn certificate_fields(certificate: &[u8]) -> Option<impl Iterator<Item = Element<'_>>> {
    // Certificates of version 1 have no version field.
    Some(signed_fields(certificate)?.skip_while(|field| field.tag == TAG_VERSION))
}

/// Returns the fields that the signature of a certificate or revocation list covers.
pub(crate) fn signed_fields(mut document: &[u8]) -> Option<impl Iterator<Item = Element<'_>>> {
    let mut content = Element::expect(&mut document, TAG_SEQUENCE)?;
    Element::expect(&mut content, TAG_SEQUENCE).map(elements)
}
