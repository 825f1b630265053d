//! Selection of the cipher that costs server and client the least CPU time.

use rustls::CipherSuite;
use rustls::crypto::CryptoProvider;

use crate::crypto::crypto_provider;

const AES_128_SUITES: [CipherSuite; 3] = [
    CipherSuite::TLS13_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
];
const CHACHA20_SUITES: [CipherSuite; 3] = [
    CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
];

/// Returns all cipher suites, starting with the fastest on this CPU: AES-128-GCM if it has AES instructions, otherwise
/// ChaCha20-Poly1305.
pub(super) fn provider() -> CryptoProvider {
    let fastest = if has_aes_instructions() {
        AES_128_SUITES
    } else {
        CHACHA20_SUITES
    };
    let mut provider = crypto_provider();
    let suites = &mut provider.cipher_suites;
    suites.sort_by_key(|suite| !fastest.contains(&suite.suite()));
    provider
}

/// Returns whether a client lists ChaCha20 first, as clients without AES instructions do. `hello` is the start of its
/// first record. Returns `false` if `hello` is too short or malformed; rustls validates it later.
pub(super) fn prefers_chacha20(hello: &[u8]) -> bool {
    first_suite(hello).is_some_and(|suite| CHACHA20_SUITES.contains(&suite))
}

fn first_suite(hello: &[u8]) -> Option<CipherSuite> {
    // Record header, handshake header, version and random (RFC 8446, 4.1.2).
    let (&session_id_bytes, rest) = hello.get(5 + 4 + 2 + 32..)?.split_first()?;
    let (length, rest) = rest.get(session_id_bytes.into()..)?.split_first_chunk()?;
    let (suites, _) = rest.get(..u16::from_be_bytes(*length).into())?.as_chunks();
    // Browsers start the list with a reserved value (GREASE, RFC 8701).
    let mut codes = suites.iter().map(|code| u16::from_be_bytes(*code));
    codes.find(|code| code & 0x0f0f != 0x0a0a).map(Into::into)
}

fn has_aes_instructions() -> bool {
    #[cfg(any(target_arch = "x86", target_arch = "x86_64"))]
    let has_aes = std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    let has_aes = std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86", target_arch = "x86_64", target_arch = "aarch64")))]
    let has_aes = false;
    has_aes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(suites: &[u8]) -> Vec<u8> {
        [&[0; 43][..], &[2, 7, 7, 0, suites.len() as u8], suites].concat()
    }

    #[test]
    fn first_real_suite_decides() {
        assert!(prefers_chacha20(&hello(&[0x13, 3, 0x13, 1])));
        assert!(prefers_chacha20(&hello(&[0x5a, 0x5a, 0xcc, 0xa9])));
        assert!(!prefers_chacha20(&hello(&[0x13, 2, 0x13, 3])));
        assert!(!prefers_chacha20(&hello(&[0x13])));
    }

    #[test]
    fn truncated_hello_has_no_preference() {
        let hello = hello(&[0x13, 3]);
        assert!((0..hello.len()).all(|length| !prefers_chacha20(&hello[..length])));
    }
}
