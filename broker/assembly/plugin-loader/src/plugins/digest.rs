//! SHA-256 digests of the files of plugins.

use std::path::Path;

use dunlin_config::MAX_REFERENCED_BYTES;
use sha2::{Digest, Sha256};

/// Returns the digest of a file, or `None` if the file can't be read.
pub fn file_digest(path: &Path) -> Option<[u8; 32]> {
    let bytes = dunlin_os::file::read(path, MAX_REFERENCED_BYTES).ok()?;
    Some(Sha256::digest(bytes).into())
}
