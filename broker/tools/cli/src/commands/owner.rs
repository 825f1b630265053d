//! Ensures that files written by an administrator belong to the user of the broker.

use std::path::{Path, absolute};

use crate::error::{Context, Result};

/// If the process runs as root, the current thread switches to the owner of `data_dir` or of its nearest existing
/// parent directory. Does nothing for other users. Callers must first read any files that only root can read.
///
/// # Errors
/// The operating system refuses to switch the user.
pub fn become_owner(data_dir: &Path) -> Result<()> {
    let path = absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let Some(nearest) = path.ancestors().find(|path| path.exists()) else {
        return Ok(());
    };
    dunlin_os::private::become_owner(nearest).with_context(|| {
        format!(
            "{}: cannot switch to the owner of the directory",
            nearest.display()
        )
    })
}
