//! Replaces the content of a data directory, so that a crash leaves either the old or the new content.
//!
//! A data directory can be a mount point, so it cannot be replaced by one rename. Instead, the name of a subdirectory
//! with the new files tells how far the replacement has got:
//!
//! ```text
//!  restore.new ──▶ restore.ready ──▶ restore.moving
//!  is written      old files move    new files move into the data directory, and
//!                  to restore.old    restore.old becomes replaced-N
//! ```

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use dunlin_log::{Directory, create_private_directory, is_segment};

use crate::error::StagingError;
use crate::file::manifest::ACCESS_ENTRY;
use crate::part::PART_FILE;

/// File in which a broker keeps a copy of the sessions in its log.
pub const SESSIONS_FILE: &str = "sessions.copy";
/// File with the number of the data directory's layout.
pub const LAYOUT_FILE: &str = "layout";

const NEW_DIRECTORY: &str = "restore.new";
const READY_DIRECTORY: &str = "restore.ready";
const MOVING_DIRECTORY: &str = "restore.moving";
const OLD_DIRECTORY: &str = "restore.old";
/// File that [`Directory`] locks.
const LOCK: &str = "lock";
/// Entries of a data directory that belong to its previous cluster, and are replaced even if there are no new ones.
const CLUSTER_ENTRIES: [&str; 4] = ["cluster", "copies", "stand-ins", PART_FILE];
/// Files with the changes since `access.json`, which must not be applied to a restored one.
const CATALOG_LOG_FILES: [&str; 2] = ["access.log", "access.log.copy"];

/// A locked data directory, with a subdirectory for its new content. Dropping it leaves the old content in place.
pub struct Staging(Directory);

impl Staging {
    /// Locks a data directory, or creates it.
    ///
    /// # Errors
    /// The directory is in use, or cannot be written.
    pub fn begin(data: &Path) -> Result<Self, StagingError> {
        let staging = Staging(Directory::open(data)?);
        let prepare = || {
            finish_commit(data)?;
            if staging.path().exists() {
                fs::remove_dir_all(staging.path())?;
            }
            create_private_directory(&staging.path())
        };
        prepare().map_err(write_error(data))?;
        Ok(staging)
    }

    /// Returns whether a data directory is missing, or has no files of a broker or of anything else.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn is_unused(data: &Path) -> io::Result<bool> {
        let is_ignored = |name: &OsString| {
            [LOCK, LAYOUT_FILE, NEW_DIRECTORY, "lost+found"]
                .iter()
                .any(|it| name == it)
        };
        Ok(!data.exists() || names(data)?.iter().all(is_ignored))
    }

    /// Returns the directory for the new files, which must be synced before [`Staging::commit`].
    pub fn path(&self) -> PathBuf {
        self.0.path().join(NEW_DIRECTORY)
    }

    /// Moves the new files into the data directory. Returns the directory with the replaced files, if there were any.
    ///
    /// # Errors
    /// The disk has failed. The next start finds either the old or the new content.
    pub fn commit(self) -> Result<Option<PathBuf>, StagingError> {
        let data = self.0.path();
        let committed =
            rename(data, NEW_DIRECTORY, READY_DIRECTORY).and_then(|()| finish_commit(data));
        committed.map_err(write_error(data))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // The directory is gone after a commit. If it cannot be removed otherwise, the next attempt removes it.
        let _ = fs::remove_dir_all(self.path());
    }
}

/// Completes a [`Staging::commit`] that a crash has interrupted. Call it before a data directory is used.
///
/// # Errors
/// The commit is still running, or the directory cannot be written.
pub fn complete_interrupted_restore(data: &Path) -> Result<(), StagingError> {
    if [READY_DIRECTORY, MOVING_DIRECTORY]
        .iter()
        .any(|name| data.join(name).exists())
    {
        Staging::begin(data)?;
    }
    Ok(())
}

fn finish_commit(data: &Path) -> io::Result<Option<PathBuf>> {
    let (ready, moving, old) = (
        data.join(READY_DIRECTORY),
        data.join(MOVING_DIRECTORY),
        data.join(OLD_DIRECTORY),
    );
    if ready.exists() {
        let new = names(&ready)?;
        let is_log = |name: &OsStr| name.to_str().is_some_and(is_segment);
        let has_log = new.iter().any(|name| is_log(name));
        let has_catalog = new.iter().any(|name| name == ACCESS_ENTRY);
        for name in names(data)? {
            let is_of_log = is_log(&name) || name == SESSIONS_FILE;
            let is_of_cluster = CLUSTER_ENTRIES.iter().any(|it| name == *it);
            let is_of_catalog = has_catalog && CATALOG_LOG_FILES.iter().any(|it| name == *it);
            // The layout may be that of a newer release. The next start converts the remaining files, and records it again.
            if name == LAYOUT_FILE
                || is_of_cluster
                || is_of_catalog
                || has_log && is_of_log
                || new.contains(&name) && name != LOCK
            {
                create_private_directory(&old)?;
                fs::rename(data.join(&name), old.join(&name))?;
            }
        }
        rename(data, READY_DIRECTORY, MOVING_DIRECTORY)?;
    }
    if !moving.exists() {
        return Ok(None);
    }
    for name in names(&moving)?.iter().filter(|name| *name != LOCK) {
        fs::rename(moving.join(name), data.join(name))?;
    }
    let mut unused = (1..u32::MAX).map(|number| data.join(format!("replaced-{number}")));
    let replaced = unused.find(|path| !path.exists()).filter(|_| old.exists());
    if let Some(replaced) = &replaced {
        fs::rename(old, replaced)?;
    }
    dunlin_os::directory::sync(data)?;
    fs::remove_dir_all(moving)?;
    Ok(replaced)
}

/// Renames an entry of the data directory after all earlier changes of the directory are durable.
fn rename(data: &Path, from: &str, to: &str) -> io::Result<()> {
    let directory = dunlin_os::directory::OpenDirectory::open(data)?;
    directory.sync()?;
    fs::rename(data.join(from), data.join(to))?;
    directory.sync()
}

fn names(directory: &Path) -> io::Result<Vec<OsString>> {
    let entries = fs::read_dir(directory)?;
    entries.map(|entry| Ok(entry?.file_name())).collect()
}

fn write_error(data: &Path) -> impl Fn(io::Error) -> StagingError {
    |error| StagingError::Write(data.to_owned(), error)
}
