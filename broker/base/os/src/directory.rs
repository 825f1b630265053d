//! Durable file names, and the space of file systems.

use std::fs::File;
use std::io;
use std::path::Path;

/// An open directory.
pub struct OpenDirectory {
    file: File,
    #[cfg(windows)]
    path: std::path::PathBuf,
}

/// Size of a file system.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// Space that this user can still fill.
    pub free_bytes: u64,
    /// Zero if the file system reports no size, as some network file systems do.
    pub total_bytes: u64,
}

impl OpenDirectory {
    pub fn open(path: &Path) -> io::Result<Self> {
        cfg_select! {
            unix => Ok(Self { file: File::open(path)? }),
            windows => Ok(Self {
                file: crate::windows::files::open_directory(path)?,
                path: std::path::absolute(path)?,
            }),
        }
    }

    /// Makes the creation, renaming and removal of the directory's entries durable.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    /// Returns the [identity](crate::file::identity) of the directory.
    pub fn identity(&self) -> io::Result<u64> {
        crate::file::identity(&self.file)
    }

    /// Returns the size of the directory's file system.
    pub fn space(&self) -> io::Result<Space> {
        let (free_bytes, total_bytes) = cfg_select! {
            target_os = "linux" => {{
                let found = rustix::fs::fstatvfs(&self.file)?;
                let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
                (bytes(found.f_bavail), bytes(found.f_blocks))
            }}
            // `fstatvfs` counts blocks with only 32 bits there.
            target_os = "macos" => {{
                let found = rustix::fs::fstatfs(&self.file)?;
                let bytes = |blocks: u64| blocks.saturating_mul(found.f_bsize.into());
                (bytes(found.f_bavail), bytes(found.f_blocks))
            }}
            windows => crate::windows::files::free_and_total_bytes(&self.path)?,
        };
        Ok(Space {
            free_bytes,
            total_bytes,
        })
    }
}

/// Makes the creation, renaming and removal of a directory's entries durable.
pub fn sync(directory: &Path) -> io::Result<()> {
    OpenDirectory::open(directory)?.sync()
}

/// Makes the name of a new or renamed file durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    sync(parent(path))
}

/// Returns the directory that contains `path`, which is `.` for a plain file name.
pub fn parent(path: &Path) -> &Path {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Checks that this process may list a directory and create files in it, without doing so.
pub fn check_writable(directory: &Path) -> io::Result<()> {
    cfg_select! {
        unix => {
            use rustix::fs::{Access, AtFlags, CWD, accessat};
            let access = Access::EXEC_OK | Access::READ_OK | Access::WRITE_OK;
            Ok(accessat(CWD, directory, access, AtFlags::EACCESS)?)
        }
        windows => crate::windows::files::open_directory(directory).map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_can_be_synced_and_measured() {
        let directory = tempfile::tempdir().unwrap();
        check_writable(directory.path()).unwrap();
        sync_parent(&directory.path().join("file")).unwrap();
        let opened = OpenDirectory::open(directory.path()).unwrap();
        let space = opened.space().unwrap();
        assert!((1..=space.total_bytes).contains(&space.free_bytes));
        assert!(sync(&directory.path().join("missing")).is_err());
        assert_eq!(parent(Path::new("file")), Path::new("."));
    }
}
