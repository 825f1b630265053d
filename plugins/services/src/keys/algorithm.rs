//! Signature algorithms for tokens (RFC 7518, 3.1; RFC 8037, 3.1; RFC 9864).

use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use ring::hmac;
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

/// Returns the algorithm with this case-sensitive name. The algorithm `none` doesn't exist.
pub(super) fn parse(name: &str) -> Option<Algorithm> {
    // RFC 9864 replaces `EdDSA` with one name per curve. Ed25519 is the only supported curve, so
    // both names mean the same in tokens, keys and settings.
    if name == "Ed25519" {
        return Some(Algorithm::EdDSA);
    }
    name.parse().ok()
}

/// Returns whether `signed` is the signature of `message` by a key.
pub(super) fn verify(
    algorithm: Algorithm,
    key: &DecodingKey,
    message: &[u8],
    signed: &[u8],
) -> bool {
    // Otherwise, anyone could use a public key as an HMAC secret.
    if algorithm.family() != key.family() {
        return false;
    }
    let with_secret = |digest: hmac::Algorithm| {
        key.try_get_as_bytes().is_ok_and(|secret| {
            // `hmac::verify` compares in constant time.
            hmac::verify(&hmac::Key::new(digest, secret), message, signed).is_ok()
        })
    };
    let with_rsa = |parameters: &RsaParameters| match key.kind() {
        DecodingKeyKind::RsaModulusExponent { n, e } => {
            let components = RsaPublicKeyComponents { n, e };
            components.verify(parameters, message, signed).is_ok()
        }
        DecodingKeyKind::SecretOrDer(_) => false,
    };
    let with_point = |curve: &'static dyn VerificationAlgorithm| {
        key.try_get_as_bytes().is_ok_and(|point| {
            let public_key = UnparsedPublicKey::new(curve, point);
            public_key.verify(message, signed).is_ok()
        })
    };
    match algorithm {
        Algorithm::HS256 => with_secret(hmac::HMAC_SHA256),
        Algorithm::HS384 => with_secret(hmac::HMAC_SHA384),
        Algorithm::HS512 => with_secret(hmac::HMAC_SHA512),
        Algorithm::RS256 => with_rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        Algorithm::RS384 => with_rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => with_rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => with_rsa(&signature::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => with_rsa(&signature::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => with_rsa(&signature::RSA_PSS_2048_8192_SHA512),
        Algorithm::ES256 => with_point(&signature::ECDSA_P256_SHA256_FIXED),
        Algorithm::ES384 => with_point(&signature::ECDSA_P384_SHA384_FIXED),
        Algorithm::EdDSA => with_point(&signature::ED25519),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_names_are_parsed() {
        assert_eq!(parse("HS256"), Some(Algorithm::HS256));
        for name in [
            "none", "None", "NONE", "", "hs256", "RS256 ", "ES512", "ES256K", "RSA-OAEP", "Ed448",
            "ed25519",
        ] {
            assert_eq!(parse(name), None, "{name}");
        }
    }
}
