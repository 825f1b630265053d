//! SHA-256 digests of files.

use std::fmt;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};

use super::scalar::Scalar;
use super::tree::Value;

/// SHA-256 digest of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sha256Digest(pub [u8; 32]);

impl Scalar for Sha256Digest {
    const EXPECTED: &'static str = "a SHA-256: 64 hexadecimal digits";
    const WORD_FOR_NONE: Option<&'static str> = Some("");

    fn from_text(text: &str) -> Option<Self> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?;
        bytes.try_into().ok().map(Sha256Digest)
    }

    fn to_value(&self) -> Value {
        Value::Text(self.to_string())
    }
}

impl fmt::Display for Sha256Digest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        HEXLOWER.encode_write(&self.0, out)
    }
}
