//! Symbolic links in configured paths.

use std::path::{Path, PathBuf};

/// Resolves the links in the part of a path that exists. The broker may be going to create the rest.
pub fn without_links(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    path.ancestors().find_map(|part| {
        let rest = path.strip_prefix(part).ok()?;
        Some(part.canonicalize().ok()?.join(rest))
    })
}
