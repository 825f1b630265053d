//! Parser for public keys in PEM format (RFC 7468, 13; RFC 5280, 4.1.2.7; RFC 8017, A.1.1).

use dunlin_net::pem::parse_sections;
use jsonwebtoken::Algorithm;
use rustls::pki_types::{AlgorithmIdentifier, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::public_key_to_spki;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::jwk::MAX_KEYS;
use super::key::Key;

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
fn public_key(der: &[u8]) -> Result<Key, String> {
    let damaged = "invalid public key encoding";
    let (_, info) = SubjectPublicKeyInfo::from_der(der).map_err(|_| damaged)?;
    let key: &[u8] = &info.subject_public_key.data;
    // Comparing the whole encoding also checks the parameters of the algorithm.
    let is_for = |id: &AlgorithmIdentifier| *public_key_to_spki(id, key) == *der;
    if is_for(&alg_id::RSA_ENCRYPTION) {
        let Ok(PublicKey::RSA(rsa)) = info.parsed() else {
            return Err(damaged.to_owned());
        };
        return Key::from_rsa(rsa.modulus, rsa.exponent);
    }
    let curves = [
        (alg_id::ECDSA_P256, Algorithm::ES256),
        (alg_id::ECDSA_P384, Algorithm::ES384),
        (alg_id::ED25519, Algorithm::EdDSA),
    ];
    match curves.iter().find(|(id, _)| is_for(id)) {
        Some((_, algorithm)) => Key::from_point(*algorithm, key),
        None => Err("the public key must be RSA, P-256, P-384 or Ed25519".to_owned()),
    }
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
        for (algorithm, expected) in [
            (&rcgen::PKCS_ECDSA_P256_SHA256, Algorithm::ES256),
            (&rcgen::PKCS_ECDSA_P384_SHA384, Algorithm::ES384),
            (&rcgen::PKCS_ED25519, Algorithm::EdDSA),
        ] {
            let keys = parse(public_pem(algorithm).as_bytes()).unwrap();
            assert!(keys[0].supports(expected));
        }
        let rsa = include_bytes!("../../tests/keys/rsa.pub.pem");
        assert!(parse(rsa).unwrap()[0].supports(Algorithm::RS256));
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
