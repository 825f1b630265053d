//! Clusters whose nodes are all deployed with the same secret.
//!
//! Every node derives the same CA and the same join token from the secret, so the cluster can be bootstrapped without
//! manual steps. Anyone who knows the secret can join.

use std::io;

use rcgen::{KeyPair, PKCS_ED25519};
use rustls::pki_types::PrivatePkcs8KeyDer;

use crate::identity::token::sha256;
use crate::{Authority, ClusterId, JoinToken};

/// Minimum length of a cluster secret in bytes. Keys are derived from the secret without key stretching, so it must be
/// random.
pub const MIN_SECRET_BYTES: usize = 32;

/// PKCS #8 header of an Ed25519 seed (RFC 8410).
const PKCS8_ED25519_HEADER: [u8; 16] =
    *b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Derives the CA and the join token of a cluster from the cluster's secret. The CA uses Ed25519, whose signatures are
/// deterministic, so that all nodes derive the same certificate.
///
/// # Errors
/// The secret is too short.
pub fn derive_authority(secret: &[u8]) -> io::Result<(Authority, JoinToken)> {
    if secret.len() < MIN_SECRET_BYTES {
        let what = format!(
            "has {} bytes, but needs at least {MIN_SECRET_BYTES}",
            secret.len()
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
    }
    let part = |what: &[u8]| sha256(&[b"dunlin 1 ", what, b" ", secret].concat());
    let [id, _] = split_in_half(part(b"cluster"));
    let key = PrivatePkcs8KeyDer::from([&PKCS8_ED25519_HEADER[..], &part(b"authority")].concat());
    let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ED25519);
    let key = key.map_err(io::Error::other)?;
    let authority = Authority::from_key(ClusterId(u128::from_be_bytes(id)), key)?;
    let [secret, _] = split_in_half(part(b"token"));
    let token = JoinToken::from_parts(authority.cluster(), authority.fingerprint(), secret);
    Ok((authority, token))
}

fn split_in_half(hash: [u8; 32]) -> [[u8; 16]; 2] {
    let (first, second) = hash.split_at(16);
    [first, second].map(|half| half.try_into().expect("half of 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derivation_is_deterministic() {
        let secret = [7; MIN_SECRET_BYTES];
        let (authority, token) = derive_authority(&secret).expect("a secret");
        let (other, same) = derive_authority(&secret).expect("a secret");
        assert_eq!(authority.certificate(), other.certificate());
        assert_eq!(token, same);
        // The derived token must never change, because nodes of all releases have to agree on it.
        assert_eq!(
            token.to_string(),
            "dunlin1-n7d0Azy0uK1oTLghScyblFQXgFq2PgbAdCRRG6HrTEa14H8MJaGcXTgjLQkupOYUaWNFgUzUvUiFdXB0xyjL9NSCttc"
        );
        let (_, another) = derive_authority(&[8; MIN_SECRET_BYTES]).expect("a secret");
        assert_ne!(token, another);
        assert!(derive_authority(b"hunter2").is_err());
    }
}
