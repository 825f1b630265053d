//! Directories whose files may not exist yet when a configuration is checked, such as the volume of
//! a Kubernetes Secret that is created after the check.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use crate::error::{Context, Result};

/// Environment variable that lists directories whose files may be created after `dunlin check`, separated by colons.
const AWAITED_DIRS_VARIABLE: &str = "DUNLIN_CHECK_AWAITED_DIRS";

/// Returns the first directory in `DUNLIN_CHECK_AWAITED_DIRS` that has no files yet.
///
/// # Errors
/// A listed directory is missing or cannot be read.
pub fn first_empty_directory() -> Result<Option<PathBuf>> {
    let list = env::var_os(AWAITED_DIRS_VARIABLE).unwrap_or_default();
    for directory in env::split_paths(&list).filter(|path| !path.as_os_str().is_empty()) {
        let describe = || format!("{AWAITED_DIRS_VARIABLE}: {}", directory.display());
        if is_empty(&directory).with_context(describe)? {
            return Ok(Some(directory));
        }
    }
    Ok(None)
}

fn is_empty(directory: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        // Kubernetes creates entries such as `..data` even for a missing Secret.
        if !entry?.file_name().as_encoded_bytes().starts_with(b"..") {
            return Ok(false);
        }
    }
    Ok(true)
}
