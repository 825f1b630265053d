//! Signatures of certificates and revocation lists. webpki only verifies them as part of a whole chain.

use crate::der::{Element, TAG_SEQUENCE};

const TAG_BIT_STRING: u8 = 0x03;

/// Returns whether a certificate or revocation list in DER encoding was signed with a key. `key_info` is the content of
/// a `SubjectPublicKeyInfo`.
pub(super) fn is_signed_by(document: &[u8], key_info: &[u8]) -> bool {
    verify(document, key_info).is_some()
}

fn verify(mut document: &[u8], mut key_info: &[u8]) -> Option<()> {
    let mut fields = Element::expect(&mut document, TAG_SEQUENCE)?;
    let message = Element::take(&mut fields)?.encoded;
    let signature_algorithm = Element::expect(&mut fields, TAG_SEQUENCE)?;
    let signature = whole_bytes(&mut fields)?;
    let key_algorithm = Element::expect(&mut key_info, TAG_SEQUENCE)?;
    let key = whole_bytes(&mut key_info)?;
    let algorithm = webpki::ALL_VERIFICATION_ALGS.iter().find(|algorithm| {
        algorithm.signature_alg_id().as_ref() == signature_algorithm
            && algorithm.public_key_alg_id().as_ref() == key_algorithm
    })?;
    algorithm.verify_signature(key, message, signature).ok()
}

/// Removes a bit string without unused bits from `bytes`, and returns its value.
fn whole_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    Element::expect(bytes, TAG_BIT_STRING)?.strip_prefix(&[0])
}
