//! Selection of the cipher and the key exchange that cost server and client the least CPU time.

use rustls::crypto::CryptoProvider;
use rustls::{CipherSuite, NamedGroup};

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

/// Sorts the cipher suites, starting with the fastest on this CPU: AES-128-GCM if it has AES instructions, otherwise
/// ChaCha20-Poly1305.
pub(super) fn fastest_first(mut provider: CryptoProvider) -> CryptoProvider {
    let fastest = if has_aes_instructions() {
        AES_128_SUITES
    } else {
        CHACHA20_SUITES
    };
    let suites = &mut provider.cipher_suites;
    suites.sort_by_key(|suite| !fastest.contains(&suite.suite()));
    provider
}

/// Returns whether a client lists ChaCha20 first, as clients without AES instructions do. `hello` is the start of its
/// first record. Returns `false` if `hello` is too short or malformed; rustls validates it later.
pub(super) fn prefers_chacha20(hello: &[u8]) -> bool {
    first_suite(hello).is_some_and(|suite| CHACHA20_SUITES.contains(&suite))
}

/// Returns whether a client lists X25519 or P-256 before P-384. Returns `false` if `hello` is too short or malformed.
pub(super) fn prefers_cheap_group(hello: &[u8]) -> bool {
    first_known_group(hello).is_some_and(|group| group != NamedGroup::secp384r1)
}

fn first_known_group(hello: &[u8]) -> Option<NamedGroup> {
    const SUPPORTED_GROUPS: [u8; 2] = [0, 10];
    const KNOWN: [NamedGroup; 3] = [
        NamedGroup::X25519,
        NamedGroup::secp256r1,
        NamedGroup::secp384r1,
    ];
    let (_, rest) = split_at_suites(hello)?;
    let (&compression_bytes, rest) = rest.split_first()?;
    // The length of the extensions is skipped, because the later ones may not have arrived yet.
    let mut extensions = rest.get(usize::from(compression_bytes) + 2..)?;
    loop {
        let (kind, rest) = extensions.split_first_chunk()?;
        let (content, rest) = split_vector(rest)?;
        if *kind == SUPPORTED_GROUPS {
            let (codes, _) = split_vector(content)?.0.as_chunks();
            let mut groups = codes.iter().map(|code| u16::from_be_bytes(*code).into());
            return groups.find(|group| KNOWN.contains(group));
        }
        extensions = rest;
    }
}

/// Returns the cipher suites of a ClientHello, and the bytes after them.
fn split_at_suites(hello: &[u8]) -> Option<(&[u8], &[u8])> {
    // Record header, handshake header, version and random (RFC 8446, 4.1.2).
    let (&session_id_bytes, rest) = hello.get(5 + 4 + 2 + 32..)?.split_first()?;
    split_vector(rest.get(session_id_bytes.into()..)?)
}

/// Splits off a vector whose length has two bytes.
fn split_vector(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u16::from_be_bytes(*length).into())
}

fn first_suite(hello: &[u8]) -> Option<CipherSuite> {
    let (suites, _) = split_at_suites(hello)?.0.as_chunks();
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
    fn first_known_group_decides() {
        let with_groups = |groups: &[u8]| {
            let length = groups.len() as u8;
            let before = [1, 0, 0, 99, 0, 23, 0, 1, 7, 0, 10, 0, length + 2, 0, length];
            [&hello(&[0x13, 1])[..], &before, groups].concat()
        };
        let cheap = with_groups(&[0x11, 0xec, 0, 29, 0, 24]);
        assert!(prefers_cheap_group(&cheap));
        assert!((0..cheap.len()).all(|length| !prefers_cheap_group(&cheap[..length])));
        assert!(!prefers_cheap_group(&with_groups(&[0, 24, 0, 29])));
    }

    #[test]
    fn truncated_hello_has_no_preference() {
        let hello = hello(&[0x13, 3]);
        assert!((0..hello.len()).all(|length| !prefers_chacha20(&hello[..length])));
    }
}
