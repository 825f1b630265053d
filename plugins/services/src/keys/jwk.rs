//! Parser for JWK Sets (RFC 7517).

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use serde::Deserialize;

use super::algorithm;
use super::key::Key;

/// Maximum number of keys in a JWK Set.
pub(super) const MAX_KEYS: usize = 100;

/// Maximum size of a JWK Set in bytes.
pub(super) const MAX_SET_BYTES: usize = 1 << 20;

/// Maximum length of a key ID.
const MAX_ID_BYTES: usize = 1024;

#[derive(Deserialize)]
struct JwkSet {
    // Parsed later, because unknown key types must be ignored (RFC 7517, 5).
    keys: Vec<serde_json::Value>,
}

/// Returns the keys of a JWK Set that can verify signatures. Fails if there are none.
///
/// Ignores symmetric keys (`oct`), because a published secret is not a secret.
pub(super) fn parse_set(text: &[u8]) -> Result<Vec<Key>, String> {
    if text.len() > MAX_SET_BYTES {
        return Err(format!("key set is too large: {} bytes", text.len()));
    }
    let set: JwkSet =
        serde_json::from_slice(text).map_err(|error| format!("invalid JWK Set: {error}"))?;
    if set.keys.len() > MAX_KEYS {
        return Err(format!("too many keys: {}", set.keys.len()));
    }
    let count = set.keys.len();
    let mut keys = Vec::new();
    let mut why = None;
    for value in set.keys {
        match key(&value) {
            Ok(key) => keys.push(key),
            Err(error) => why = Some(error),
        }
    }
    match why {
        _ if !keys.is_empty() => Ok(keys),
        Some(why) => Err(format!(
            "none of the {count} keys is usable; error of the last key: {why}"
        )),
        None => Err("the key set contains no keys".to_owned()),
    }
}

fn key(value: &serde_json::Value) -> Result<Key, String> {
    let jwk = Jwk::deserialize(value).map_err(|error| error.to_string())?;
    let key = public_key(&jwk)?;
    let common = jwk.common;
    if !matches!(common.public_key_use, None | Some(PublicKeyUse::Signature)) {
        return Err("`use` is not `sig`".to_owned());
    }
    if let Some(operations) = &common.key_operations
        && !operations.contains(&KeyOperations::Verify)
    {
        return Err("`key_ops` doesn't contain `verify`".to_owned());
    }
    if common
        .key_id
        .as_ref()
        .is_some_and(|id| id.len() > MAX_ID_BYTES)
    {
        return Err("key ID is too long".to_owned());
    }
    let key = key.with_id(common.key_id);
    // `Jwk` doesn't keep algorithm names that it doesn't know, such as `Ed25519`.
    let Some(name) = value["alg"].as_str() else {
        return Ok(key);
    };
    algorithm::parse(name)
        .and_then(|only| key.restricted_to(only))
        .ok_or_else(|| format!("algorithm {name} doesn't match the key type"))
}

fn public_key(jwk: &Jwk) -> Result<Key, String> {
    let unsupported = "expected a complete RSA, P-256, P-384 or Ed25519 key";
    let curve = match &jwk.algorithm {
        AlgorithmParameters::RSA(_) => None,
        AlgorithmParameters::EllipticCurve(point) if point.x.len() == point.y.len() => {
            Some(&point.curve)
        }
        AlgorithmParameters::OctetKeyPair(point) if point.curve == EllipticCurve::Ed25519 => {
            Some(&point.curve)
        }
        _ => return Err(unsupported.to_owned()),
    };
    let decoded = DecodingKey::from_jwk(jwk).map_err(|_| "a member is not valid base64url")?;
    let point = match decoded.kind() {
        DecodingKeyKind::RsaModulusExponent { n, e } => return Key::from_rsa(n, e),
        DecodingKeyKind::SecretOrDer(point) => point,
    };
    match curve {
        Some(EllipticCurve::P256) => Key::from_point(Algorithm::ES256, point),
        Some(EllipticCurve::P384) => Key::from_point(Algorithm::ES384, point),
        Some(EllipticCurve::Ed25519) => Key::from_point(Algorithm::EdDSA, point),
        _ => Err(unsupported.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Elliptic curve key from RFC 7517, A.1.
    const EC: &str = r#"{"kty":"EC","crv":"P-256","x":"MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4",
        "y":"4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM","use":"enc","kid":"1"}"#;

    fn set(keys: &[String]) -> Result<Vec<Key>, String> {
        parse_set(format!(r#"{{"keys":[{}]}}"#, keys.join(",")).as_bytes())
    }

    fn ec(old: &str, new: &str) -> String {
        assert!(EC.contains(old));
        EC.replace(r#""use":"enc""#, r#""use":"sig""#)
            .replace(old, new)
    }

    #[test]
    fn unusable_keys_are_ignored() {
        let good = ec("\"1\"", "\"good\"");
        let others = [
            EC.to_owned(),
            ec(r#""kid":"1""#, r#""key_ops":["sign"]"#),
            ec(r#""kid":"1""#, r#""alg":"HS256""#),
            ec(r#""kid":"1""#, r#""alg":"RS256""#),
            ec(r#""kid":"1""#, r#""alg":"ES384""#),
            ec("P-256", "P-521"),
            ec("\"EC\"", "\"FUTURE\""),
            ec("\"EC\"", "7"),
            ec("MKB", "MK"),
            ec("MKB", "M=B"),
            // Coordinates of 31 and 33 bytes.
            ec("7D4\"", "7A\"").replace("IFyM", "IFyMA"),
            r#"{"kty":"oct","k":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"}"#.to_owned(),
            "{}".to_owned(),
            "null".to_owned(),
        ];
        for other in &others {
            assert!(set(std::slice::from_ref(other)).is_err(), "{other}");
            let keys = set(&[other.clone(), good.clone()]).unwrap();
            assert_eq!(keys.len(), 1, "{other}");
            assert!(keys[0].has_id("good"));
        }
        let verifying = ec(
            r#""kid":"1""#,
            r#""key_ops":["sign","verify"],"alg":"ES256""#,
        );
        assert!(set(&[verifying]).unwrap()[0].supports(Algorithm::ES256));
    }

    #[test]
    fn size_limits_are_enforced() {
        let key = ec("\"1\"", "\"2\"");
        assert_eq!(set(&vec![key.clone(); 100]).unwrap().len(), 100);
        assert!(set(&vec![key.clone(); 101]).is_err());
        assert!(set(&[]).is_err());
        assert!(parse_set(&vec![b' '; MAX_SET_BYTES + 1]).is_err());
        for text in [
            "",
            "[]",
            "{}",
            r#"{"keys":{}}"#,
            "nonsense",
            &"[".repeat(100_000),
        ] {
            assert!(parse_set(text.as_bytes()).is_err());
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_are_rejected(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(parse_set(&bytes).is_err());
        }
    }
}
