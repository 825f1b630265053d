//! Signatures of certificates and revocation lists. webpki only verifies them as part of a whole chain.

use x509_parser::asn1_rs::{Any, FromDer, Tag};

use crate::der::{content_of, elements, sequence_content};

/// Returns whether a certificate or revocation list in DER encoding was signed with a key. `key_info` is the content of
/// a `SubjectPublicKeyInfo`.
pub(super) fn is_signed_by(document: &[u8], key_info: &[u8]) -> bool {
    verify(document, key_info).is_some()
}

fn verify(document: &[u8], key_info: &[u8]) -> Option<()> {
    let fields = sequence_content(document)?;
    let (unsigned, _) = Any::from_der(fields).ok()?;
    let message = &fields[..fields.len() - unsigned.len()];
    let (signature_algorithm, signature) = algorithm_and_bytes(unsigned)?;
    let (key_algorithm, key) = algorithm_and_bytes(key_info)?;
    let algorithm = webpki::ALL_VERIFICATION_ALGS.iter().find(|algorithm| {
        algorithm.signature_alg_id().as_ref() == signature_algorithm
            && algorithm.public_key_alg_id().as_ref() == key_algorithm
    })?;
    algorithm.verify_signature(key, message, signature).ok()
}

/// Reads an algorithm identifier, followed by a bit string without unused bits.
fn algorithm_and_bytes(encoded: &[u8]) -> Option<(&[u8], &[u8])> {
    let bits = content_of(elements(encoded).nth(1)?, Tag::BitString)?;
    Some((sequence_content(encoded)?, bits.strip_prefix(&[0])?))
}
