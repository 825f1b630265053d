//! Access to single fields of certificates and revocation lists.
//!
//! `x509-parser` could parse a whole document, but one malformed field that webpki ignores would then hide all others,
//! and a revocation list would be in memory a second time.

use x509_parser::asn1_rs::{Any, DerParser, SequenceIterator, Tag};

/// Returns consecutive elements, up to the first invalid one.
pub(crate) fn elements(bytes: &[u8]) -> impl Iterator<Item = Any<'_>> {
    SequenceIterator::<Any<'_>, DerParser>::new(bytes).map_while(Result::ok)
}

/// Returns the content of an element if it has this universal tag.
pub(crate) fn content_of(element: Any<'_>, tag: Tag) -> Option<&[u8]> {
    (element.header.is_universal() && element.tag() == tag).then_some(element.data)
}

/// Returns the content of the sequence with which `bytes` begin.
pub(crate) fn sequence_content(bytes: &[u8]) -> Option<&[u8]> {
    content_of(elements(bytes).next()?, Tag::Sequence)
}

/// Returns the serial number, signature algorithm, issuer, validity, subject and public key of a certificate, followed
/// by its optional fields (RFC 5280, 4.1).
pub(crate) fn certificate_fields(certificate: &[u8]) -> Option<impl Iterator<Item = Any<'_>>> {
    // Certificates of version 1 have no version field.
    Some(signed_fields(certificate)?.skip_while(|field| field.header.is_contextspecific()))
}

/// Returns the fields that the signature of a certificate or revocation list covers.
pub(crate) fn signed_fields(document: &[u8]) -> Option<impl Iterator<Item = Any<'_>>> {
    sequence_content(sequence_content(document)?).map(elements)
}
