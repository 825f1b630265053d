//! The cryptography behind all TLS and QUIC connections.

use rustls::crypto::{CryptoProvider, ring};

/// Returns the algorithms of `ring`, in their default order.
#[expect(
    deprecated,
    reason = "rustls advises aws-lc-rs for its post-quantum key exchange, but that would change each handshake"
)]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}
