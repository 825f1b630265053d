//! Files and directories that other users cannot access.
//!
//! On Unix, they have the mode 0600 or 0700. On Windows, their access control list admits only the user, the
//! administrators, the system and Dunlin's service, and inherits nothing from the parent directory.

use std::fs::File;
use std::io;
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

#[cfg(windows)]
use crate::windows::access;

/// How to make a directory private that [`check`] has refused.
pub const REPAIR_ADVICE: &str = if cfg!(windows) {
    "remove it, or the permissions of other users"
} else {
    "run chown and chmod 700"
};

/// Creates a private file for reading and writing. Fails if the file exists.
pub fn create_new(path: &Path) -> io::Result<File> {
    cfg_select! {
        unix => options().create_new(true).open(path),
        windows => access::open_file(path, access::Creation::New),
    }
}

/// Opens a file for reading and writing. Creates it as a private file if it doesn't exist.
pub fn open_or_create(path: &Path) -> io::Result<File> {
    cfg_select! {
        unix => options().create(true).truncate(false).open(path),
        windows => access::open_file(path, access::Creation::IfMissing),
    }
}

/// Creates a private directory. Fails if it exists, or its parent doesn't.
pub fn create_directory(path: &Path) -> io::Result<()> {
    cfg_select! {
        unix => std::fs::DirBuilder::new().mode(0o700).create(path),
        windows => access::create_directory(path),
    }
}

/// Creates a directory and its parents as private directories, as far as they are missing.
pub fn create_directories(path: &Path) -> io::Result<()> {
    let mut created = create_directory(path);
    if let Some(parent) = path.parent()
        && created
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    {
        create_directories(parent)?;
        created = create_directory(path);
    }
    match created {
        Err(_) if path.is_dir() || path.as_os_str().is_empty() => Ok(()),
        created => created,
    }
}

/// Checks that a file or directory belongs to this user, and that other users cannot access it. Follows no link.
///
/// # Errors
/// Others have access. The error says who.
pub fn check(path: &Path) -> io::Result<()> {
    cfg_select! {
        unix => check_owner_and_mode(&path.symlink_metadata()?),
        windows => check_file(&crate::windows::files::open_permissions(path)?),
    }
}

/// Like [`check`], for an open file.
pub fn check_file(file: &File) -> io::Result<()> {
    cfg_select! {
        unix => check_owner_and_mode(&file.metadata()?),
        windows => access::check(file),
    }
}

/// Makes an existing directory of this user private. The files in it keep their permissions.
///
/// # Errors
/// It is no directory, or belongs to another user. On Windows, if it isn't private already.
pub fn restrict_directory(path: &Path) -> io::Result<()> {
    #[cfg(unix)]
    {
        let metadata = path.symlink_metadata()?;
        if metadata.is_dir() && metadata.uid() == rustix::process::geteuid().as_raw() {
            let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
            std::fs::set_permissions(path, private)?;
        }
    }
    check(path)
}

/// Gives the file `new` the permissions of `old`, and on Unix also its owner and group.
pub fn copy_permissions(old: &Path, new: &File) -> io::Result<()> {
    cfg_select! {
        unix => {
            let old = old.metadata()?;
            let current = new.metadata()?;
            if (current.uid(), current.gid()) != (old.uid(), old.gid()) {
                std::os::unix::fs::fchown(new, Some(old.uid()), Some(old.gid()))?;
            }
            new.set_permissions(old.permissions())
        }
        windows => access::copy(old, new),
    }
}

/// Switches from root to the owner of `path`, so that this owner can access the private files that are created next. On
/// Linux, only the calling thread switches. Does nothing for other users, or on Windows.
pub fn become_owner(path: &Path) -> io::Result<()> {
    cfg_select! {
        unix => {
            let owner = path.metadata()?;
            if !rustix::process::geteuid().is_root() || owner.uid() == 0 {
                return Ok(());
            }
            cfg_select! {
                target_os = "linux" => crate::linux::switch_user(owner.uid(), owner.gid()),
                target_os = "macos" => crate::macos::switch_user(owner.uid(), owner.gid()),
            }
        }
        windows => path.metadata().map(drop),
    }
}

#[cfg(unix)]
fn options() -> std::fs::OpenOptions {
    let mut options = File::options();
    options.read(true).write(true).mode(0o600);
    options
}

#[cfg(unix)]
fn check_owner_and_mode(metadata: &std::fs::Metadata) -> io::Result<()> {
    let mode = metadata.mode() & 0o7777;
    let problem = if metadata.uid() != rustix::process::geteuid().as_raw() {
        format!("owned by user {}", metadata.uid())
    } else if mode & 0o077 != 0 {
        format!("accessible to other users (mode {mode:03o})")
    } else {
        return Ok(());
    };
    Err(io::Error::other(problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_files_and_directories_are_private() {
        let root = tempfile::tempdir().unwrap();
        let inner = root.path().join("outer/inner");
        create_directories(&inner).unwrap();
        create_directories(&inner).unwrap();
        check(&root.path().join("outer")).unwrap();
        check(&inner).unwrap();

        let path = inner.join("key");
        check_file(&create_new(&path).unwrap()).unwrap();
        std::fs::write(&path, "kept").unwrap();
        assert_eq!(
            create_new(&path).unwrap_err().kind(),
            io::ErrorKind::AlreadyExists
        );
        assert_eq!(open_or_create(&path).unwrap().metadata().unwrap().len(), 4);
        assert!(create_directories(&path).is_err());
    }

    #[test]
    fn a_file_gets_the_permissions_of_another() {
        let root = tempfile::tempdir().unwrap();
        let [private, public, new] =
            ["private", "public", "new"].map(|name| root.path().join(name));
        create_new(&private).unwrap();
        std::fs::write(&public, "").unwrap();
        let file = create_new(&new).unwrap();
        // The system's defaults decide whether the second file is private.
        for model in [&public, &private] {
            copy_permissions(model, &file).unwrap();
            assert_eq!(check(&new).is_ok(), check(model).is_ok());
        }
        let error = copy_permissions(&root.path().join("missing"), &file).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn a_directory_of_the_system_is_not_private() {
        let directory = if cfg!(windows) { r"C:\Windows" } else { "/usr" };
        let error = check(Path::new(directory)).unwrap_err().to_string();
        assert!(error.contains("user"), "{error}");
    }
}
