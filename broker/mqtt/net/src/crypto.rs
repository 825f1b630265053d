//! The cryptography behind all TLS and QUIC connections.

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{self, kx_group};

/// Returns the algorithms of `ring`, with the cheapest key exchange first.
#[expect(
    deprecated,
    reason = "rustls advises aws-lc-rs for its post-quantum key exchange, but that would change each handshake"
)]
pub fn crypto_provider() -> CryptoProvider {
    CryptoProvider {
        kx_groups: vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1],
        ..ring::default_provider()
    }
}

/// Returns the algorithms for a server that follows its clients' choice of the key exchange.
///
/// They lack P-384, because rustls selects it for each client that supports it. That costs a further round trip, and many
/// times the CPU time of X25519. All clients of TLS 1.3 must support P-256 (RFC 8446, 9.1).
pub fn server_crypto_provider() -> CryptoProvider {
    CryptoProvider {
        kx_groups: vec![kx_group::X25519, kx_group::SECP256R1],
        ..crypto_provider()
    }
}
