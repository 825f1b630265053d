//! SHA-256 digests of files.

use std::fmt;

use super::scalar::{Scalar, setting_from_scalar};
use super::tree::Value;

/// SHA-256 digest of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sha256Digest(pub [u8; 32]);

impl Scalar for Sha256Digest {
    const EXPECTED: &'static str = "a SHA-256: 64 hexadecimal digits";
    const WORD_FOR_NONE: Option<&'static str> = Some("");

    fn from_text(text: &str) -> Option<Self> {
        let mut bytes = [0; 32];
        if text.len() != 64 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        for (at, byte) in bytes.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&text[2 * at..2 * at + 2], 16).ok()?;
        }
        Some(Sha256Digest(bytes))
    }

    fn to_value(&self) -> Value {
        Value::Text(self.to_string())
    }
}

impl fmt::Display for Sha256Digest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(out, "{byte:02x}"))
    }
}

setting_from_scalar!(Sha256Digest);
