//! Limits, encodings and errors that the fields of all hash formats share.

use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// Cost limit for PBKDF2, so that a password file can't stall the broker.
pub(super) const MAX_PBKDF2_ROUNDS: u32 = 2_000_000;
/// Maximum length of a digest in any scheme.
pub(super) const MAX_DIGEST_BYTES: usize = 128;

/// Standard base64 alphabet. Decoding accepts padding, which Mosquitto uses and PHC strings don't.
pub(super) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

const RESET_HINT: &str = "set a new password with `dunlin passwd`";

/// Reason why a text is not a usable password hash. Contains no part of the text, which may be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}; {RESET_HINT}")]
pub struct InvalidHash(String);

impl InvalidHash {
    pub(super) fn new(problem: impl Into<String>) -> Self {
        InvalidHash(problem.into())
    }

    /// Returns the problem without the advice, which is for password files.
    pub fn problem(&self) -> &str {
        &self.0
    }
}

/// Parses a decimal number from 1 to `max`.
pub(super) fn parse_bounded(what: &str, digits: &str, max: u32) -> Result<u32, InvalidHash> {
    let is_decimal = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_decimal
        .then(|| digits.parse().ok())
        .flatten()
        .filter(|number| (1..=max).contains(number))
        .ok_or_else(|| InvalidHash::new(format!("{what} is not a number from 1 to {max}")))
}
