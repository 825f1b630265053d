//! Ensures that files written by an administrator belong to the user of the broker.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, absolute};

use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};

use crate::error::{Context, Result};

/// If the process runs as root, the current thread switches to the owner of `data_dir` or of its nearest existing
/// parent directory. Does nothing for other users. Callers must first read any files that only root can read.
///
/// # Errors
/// The operating system refuses to switch the user.
pub fn become_owner(data_dir: &Path) -> Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let path = absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let mut nearest = path.ancestors().filter_map(|path| path.metadata().ok());
    let Some(owner) = nearest.next().filter(|owner| owner.uid() != 0) else {
        return Ok(());
    };
    // The user ID is changed last, because the other calls require root.
    set_thread_groups(&[])
        .and_then(|()| set_thread_gid(Gid::from_raw(owner.gid())))
        .and_then(|()| set_thread_uid(Uid::from_raw(owner.uid())))
        .with_context(|| {
            let (path, user) = (path.display(), owner.uid());
            format!("{path}: cannot switch to the owner of the directory, user {user}")
        })
}
