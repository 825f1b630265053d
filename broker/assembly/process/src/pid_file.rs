//! PID file for init scripts.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// A PID file, which is deleted when this value is dropped.
pub struct PidFile(PathBuf);

impl PidFile {
    /// Writes the process ID to a file, and creates the directory if necessary. Errors are only logged, because the
    /// broker can run without the file.
    pub fn create_or_warn(path: &Path) -> Option<Self> {
        if let Err(error) = write(path) {
            tracing::warn!(path = %path.display(), %error, "cannot write pid_file, continuing without it");
            return None;
        }
        Some(PidFile(path.to_owned()))
    }
}

fn write(path: &Path) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    fs::write(path, format!("{}\n", std::process::id()))
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove pid_file");
        }
    }
}
