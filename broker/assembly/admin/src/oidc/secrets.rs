//! Random secrets and their digests, as texts that need no escaping in URLs.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

/// Returns a secret of 256 bits.
///
/// # Errors
/// The operating system has no random numbers.
pub fn random() -> Result<String, getrandom::Error> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

/// Returns the SHA-256 digest of a value, in the form of the PKCE method `S256`.
pub fn digest(value: impl AsRef<[u8]>) -> String {
    encode_digest(Sha256::digest(value).into())
}

/// Returns a SHA-256 digest in the form of [`digest`].
pub fn encode_digest(digest: [u8; 32]) -> String {
    URL_SAFE_NO_PAD.encode(digest)
}

#[cfg(test)]
mod tests {
    #[test]
    fn rfc_7636_appendix_b() {
        let challenge = super::digest("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk");
        assert_eq!(challenge, "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM");
    }
}
