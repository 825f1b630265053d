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

/// Returns whether a client lists ChaCha20 first, as clients without AES instructions do.
pub(super) fn prefers_chacha20(suites: &[CipherSuite]) -> bool {
    // Browsers start the list with a reserved value (GREASE, RFC 8701).
    let first = suites
        .iter()
        .find(|suite| u16::from(**suite) & 0x0f0f != 0x0a0a);
    first.is_some_and(|suite| CHACHA20_SUITES.contains(suite))
}

/// Returns whether a client lists P-384 before X25519 and P-256.
pub(super) fn prefers_p384(groups: &[NamedGroup]) -> bool {
    const KNOWN: [NamedGroup; 3] = [
        NamedGroup::X25519,
        NamedGroup::secp256r1,
        NamedGroup::secp384r1,
    ];
    groups.iter().find(|group| KNOWN.contains(group)) == Some(&NamedGroup::secp384r1)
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

    #[test]
    fn first_real_suite_decides() {
        let prefers = |codes: [u16; 2]| prefers_chacha20(&codes.map(CipherSuite::from));
        assert!(prefers([0x1303, 0x1301]));
        assert!(prefers([0x5a5a, 0xcca9]));
        assert!(!prefers([0x1302, 0x1303]));
    }

    #[test]
    fn first_known_group_decides() {
        use NamedGroup::{X25519, X25519MLKEM768, secp384r1};
        assert!(prefers_p384(&[X25519MLKEM768, secp384r1, X25519]));
        assert!(!prefers_p384(&[X25519MLKEM768, X25519, secp384r1]));
    }
}
