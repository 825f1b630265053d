//! Reads files and directories that may be missing or damaged. Their owners handle damage after the conversion.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use dunlin_log::is_unreadable;

/// Returns the content of a file, or `None` if it is missing or has unreadable sectors.
pub fn content_of(file: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound || is_unreadable(&error) => Ok(None),
        content => content.map(Some),
    }
}

/// Returns the entries of a directory, or none if there is no such directory.
pub fn paths_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    if !directory.is_dir() {
        return Ok(Vec::new());
    }
    let entries = fs::read_dir(directory)?;
    entries.map(|entry| Ok(entry?.path())).collect()
}
