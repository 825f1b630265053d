//! Cryptographic functions of the broker. Needs [`Import::Crypto`](crate::Import::Crypto).

use crate::host;

pub use crate::calls::TokenError;

/// Verifies a password against a hash created by `dunlin passwd` or `mosquitto_passwd`, or against
/// `PBKDF2$ALGORITHM$ROUNDS$SALT$DIGEST` with `sha256` or `sha512`, and with salt and digest in base64.
///
/// # Errors
/// If the hash has an unknown format, or is too slow for the kind of plugin.
pub fn verify_password(hash: &str, password: &[u8]) -> Result<bool, String> {
    host::verify_password(hash, password)
}

/// Verifies a JSON Web Token (RFC 7519) with a key set from the configuration and returns its
/// claims as JSON text.
///
/// # Errors
/// If the token is invalid, or its key is not available.
pub fn verify_token(key_set: &str, token: &str) -> Result<String, TokenError> {
    host::verify_token(key_set, token)
}

/// Computes an HMAC (RFC 2104) with SHA-256.
pub fn hmac_sha256(key: &[u8], data: &[u8]) -> Vec<u8> {
    host::hmac_sha256(key, data)
}
