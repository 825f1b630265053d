//! Directories for files that describe running brokers.

use std::io;
#[cfg(unix)]
use std::path::Path;
use std::path::PathBuf;

use crate::private;

/// Runtime directory of the packaged systemd service.
#[cfg(unix)]
const SYSTEMD_DIRECTORY: &str = "/run/dunlin";
/// Directories in which the broker creates its runtime directory if `/run/dunlin` doesn't exist or belongs to another
/// user. Only root can use `/run`, and macOS lacks it. `/run/user` isn't suitable, because its directories are deleted when
/// the user logs out.
#[cfg(unix)]
const PARENTS: [&str; 2] = ["/run", "/tmp"];
/// Prefix of the runtime directory's name, which is followed by the user ID.
#[cfg(unix)]
const PREFIX: &str = "dunlin-";

/// Returns a runtime directory in which only this user can write, and creates it if necessary.
#[cfg(unix)]
pub fn own() -> io::Result<PathBuf> {
    use std::os::unix::fs::MetadataExt;

    let user = rustix::process::geteuid().as_raw();
    let is_own = |path: &Path| {
        path.symlink_metadata()
            .is_ok_and(|found| found.is_dir() && found.uid() == user && found.mode() & 0o022 == 0)
    };
    if is_own(Path::new(SYSTEMD_DIRECTORY)) {
        return Ok(SYSTEMD_DIRECTORY.into());
    }
    let mut refused = io::Error::from(io::ErrorKind::NotFound);
    for path in candidates(user) {
        match private::create_directory(&path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => refused = error,
            _ if is_own(&path) => return Ok(path),
            _ => refused = io::Error::other(format!("{} belongs to another user", path.display())),
        }
    }
    Err(refused)
}

/// Returns the runtime directories that this user's commands search. Root searches those of all users.
#[cfg(unix)]
pub fn searched() -> Vec<PathBuf> {
    let user = rustix::process::geteuid();
    let mut directories = vec![PathBuf::from(SYSTEMD_DIRECTORY)];
    if !user.is_root() {
        directories.extend(candidates(user.as_raw()));
        return directories;
    }
    let entries = PARENTS
        .iter()
        .filter_map(|parent| std::fs::read_dir(parent).ok());
    for entry in entries.flatten().flatten() {
        let name = entry.file_name();
        let user = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
        if user.is_some_and(|user| user.parse::<u32>().is_ok()) {
            directories.push(entry.path());
        }
    }
    directories
}

#[cfg(unix)]
fn candidates(user: u32) -> impl Iterator<Item = PathBuf> {
    let parents = PARENTS.iter().map(Path::new);
    parents.map(move |parent| parent.join(format!("{PREFIX}{user}")))
}

/// Returns a runtime directory in which only this user can write, and creates it if necessary.
#[cfg(windows)]
pub fn own() -> io::Result<PathBuf> {
    let path = searched().pop();
    let path = path.ok_or_else(|| io::Error::other("the variable LOCALAPPDATA is not set"))?;
    private::create_directories(&path)?;
    Ok(path)
}

/// Returns the runtime directories that this user's commands search.
#[cfg(windows)]
pub fn searched() -> Vec<PathBuf> {
    let parent = std::env::var_os("LOCALAPPDATA").map(PathBuf::from);
    Vec::from_iter(parent.map(|parent| parent.join("dunlin")))
}
