//! Parser for public keys in PEM format (RFC 7468, 13; RFC 5280, 4.1.2.7; RFC 8017, A.1.1).

use dunlin_net::pem::parse_sections;
use rustls::pki_types::{SubjectPublicKeyInfoDer, alg_id};

use super::algorithm::KeyType;
use super::jwk::MAX_KEYS;
use super::key::Key;

/// Tags of DER-encoded values.
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const SEQUENCE: u8 = 0x30;

/// Parses one or more `BEGIN PUBLIC KEY` blocks of a PEM text.
pub(super) fn parse(text: &[u8]) -> Result<Vec<Key>, String> {
    let mut keys = Vec::new();
    let sections: Vec<SubjectPublicKeyInfoDer<'static>> =
        parse_sections(text).map_err(|error| format!("the text {error}"))?;
    for info in sections {
        if keys.len() == MAX_KEYS {
            return Err(format!("more than {MAX_KEYS} keys"));
        }
        keys.push(public_key(&info)?);
    }
    if keys.is_empty() {
        return Err("the text contains no BEGIN PUBLIC KEY".to_owned());
    }
    Ok(keys)
}

/// Converts a DER-encoded SubjectPublicKeyInfo.
fn public_key(info: &[u8]) -> Result<Key, String> {
    let damaged = || "invalid public key encoding".to_owned();
    let (algorithm, key) = split_info(info).ok_or_else(damaged)?;
    if algorithm == alg_id::RSA_ENCRYPTION.as_ref() {
        let (n, e) = split_rsa(key).ok_or_else(damaged)?;
        return Key::from_rsa(n, e);
    }
    let curves = [
        (alg_id::ECDSA_P256, KeyType::P256),
        (alg_id::ECDSA_P384, KeyType::P384),
        (alg_id::ED25519, KeyType::Ed25519),
    ];
    match curves.iter().find(|(id, _)| id.as_ref() == algorithm) {
        Some((_, kind)) => Key::from_point(*kind, key.to_vec()),
        None => Err("the public key must be RSA, P-256, P-384 or Ed25519".to_owned()),
    }
}

/// Splits a SubjectPublicKeyInfo into the algorithm identifier and the key.
fn split_info(info: &[u8]) -> Option<(&[u8], &[u8])> {
    let (info, rest) = split_der_content_and_rest(SEQUENCE, info)?;
    let (algorithm, after) = split_der_content_and_rest(SEQUENCE, info)?;
    let (key, end) = split_der_content_and_rest(BIT_STRING, after)?;
    // The first byte of a bit string is the number of unused bits, which must be 0.
    let key = key.strip_prefix(&[0])?;
    (rest.is_empty() && end.is_empty()).then_some((algorithm, key))
}

/// Splits an RSA public key into modulus and exponent.
fn split_rsa(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let (key, rest) = split_der_content_and_rest(SEQUENCE, key)?;
    let (n, after) = split_der_content_and_rest(INTEGER, key)?;
    let (e, end) = split_der_content_and_rest(INTEGER, after)?;
    (rest.is_empty() && end.is_empty()).then_some((n, e))
}

/// Splits off the first DER value (X.690, 8.1). Returns its content and the remaining bytes.
fn split_der_content_and_rest(tag: u8, bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, content) = match bytes {
        [first, ..] if *first != tag => return None,
        [_, length @ 0..=0x7f, content @ ..] => (usize::from(*length), content),
        [_, 0x81, length, content @ ..] => (usize::from(*length), content),
        [_, 0x82, high, low, content @ ..] => {
            (usize::from(u16::from_be_bytes([*high, *low])), content)
        }
        _ => return None,
    };
    content.split_at_checked(length)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rcgen::PublicKeyData;

    use super::*;

    fn public_pem(algorithm: &'static rcgen::SignatureAlgorithm) -> String {
        rcgen::KeyPair::generate_for(algorithm)
            .unwrap()
            .public_key_pem()
    }

    #[test]
    fn all_key_types_are_parsed() {
        for (algorithm, kind) in [
            (&rcgen::PKCS_ECDSA_P256_SHA256, KeyType::P256),
            (&rcgen::PKCS_ECDSA_P384_SHA384, KeyType::P384),
            (&rcgen::PKCS_ED25519, KeyType::Ed25519),
        ] {
            assert_eq!(
                parse(public_pem(algorithm).as_bytes()).unwrap()[0].key_type(),
                kind
            );
        }
        let rsa = include_bytes!("../../tests/keys/rsa.pub.pem");
        assert_eq!(parse(rsa).unwrap()[0].key_type(), KeyType::Rsa);
    }

    #[test]
    fn a_file_may_contain_several_keys() {
        let two = public_pem(&rcgen::PKCS_ED25519) + &public_pem(&rcgen::PKCS_ECDSA_P256_SHA256);
        assert_eq!(parse(two.as_bytes()).unwrap().len(), 2);
    }

    #[test]
    fn other_texts_are_rejected() {
        let private = rcgen::KeyPair::generate().unwrap().serialize_pem();
        let empty = "-----BEGIN PUBLIC KEY-----\nMAA=\n-----END PUBLIC KEY-----\n";
        for text in [
            private.as_str(),
            empty,
            "",
            "nonsense",
            "-----BEGIN PUBLIC KEY-----\nMAA=",
        ] {
            assert!(parse(text.as_bytes()).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn damaged_keys_do_not_panic(at in 0usize..91, byte: u8, cut in 0usize..91) {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
            let der = key.unwrap().subject_public_key_info();
            let mut bytes = der.clone();
            bytes[at] = byte;
            if at < 27 && bytes != der {
                prop_assert!(public_key(&bytes).is_err());
            }
            prop_assert!(public_key(&der[..cut]).is_err());
        }
    }
}
