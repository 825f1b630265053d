//! SHA-256 digests of the files of plugins.

use std::fs;
use std::path::Path;

use sha2::{Digest, Sha256};

/// Returns the digest of a file, or `None` if the file can't be read.
pub fn file_digest(path: &Path) -> Option<[u8; 32]> {
    let bytes = fs::read(path).ok()?;
    Some(Sha256::digest(bytes).into())
}
