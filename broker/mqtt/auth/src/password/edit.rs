//! Changes to password files, used by `dunlin passwd`.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
};

use dunlin_os::{directory, private};

use super::{deletions, file::MAX_FILE_BYTES, hash_password};
use crate::{FileError, file::read_text};

/// Result of a change to a password file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordFileChange {
    /// The user was added.
    Added,
    /// The password of an existing user was replaced.
    Replaced,
    /// The user was deleted.
    Deleted,
    /// The user to delete doesn't exist.
    Absent,
}

/// Sets the password of `user`, hashed with argon2id. Creates the file if it doesn't exist.
///
/// All other lines keep their text, including comments and Mosquitto's hashes. The file is replaced atomically if its
/// directory permits it, and keeps its owner, group and mode. A new file has mode 0600. Of two concurrent changes, one
/// may be lost.
///
/// # Errors
/// If the user name is invalid, or the file cannot be read or written.
pub fn set_password(
    file: &Path,
    user: &str,
    password: &[u8],
) -> Result<PasswordFileChange, FileError> {
    check_user_name(user).map_err(|problem| FileError::new(file, problem))?;
    let hash = hash_password(password).map_err(|error| FileError::new(file, error.to_string()))?;
    let old = match file.try_exists() {
        Ok(false) => String::new(),
        Ok(true) => read_text(file, MAX_FILE_BYTES)?,
        Err(error) => return Err(FileError::io(file, "read it", &error)),
    };
    let (mut new, found) = rewrite(&old, user, Some(&hash));
    if !found {
        new.push_str(&format!("{user}:{hash}\n"));
    }
    replace(file, &new)?;
    Ok(if found {
        PasswordFileChange::Replaced
    } else {
        PasswordFileChange::Added
    })
}

/// Deletes `user` from the password file, which is rewritten as by [`set_password`]. A comment records the deletion,
/// so that a later user with this name doesn't get the sessions of this one.
///
/// # Errors
/// If the file cannot be read or written.
pub fn delete_user(file: &Path, user: &str) -> Result<PasswordFileChange, FileError> {
    let (new, found) = rewrite(&read_text(file, MAX_FILE_BYTES)?, user, None);
    if !found {
        return Ok(PasswordFileChange::Absent);
    }
    replace(file, &deletions::with_user_deletion_recorded(&new, user))?;
    Ok(PasswordFileChange::Deleted)
}

/// Checks that a name can be the user name in a password file.
///
/// # Errors
/// Returns the requirement that the name violates.
fn check_user_name(user: &str) -> Result<(), &'static str> {
    if user.is_empty() || user.len() > usize::from(u16::MAX) {
        return Err("a user name must have 1 to 65535 bytes");
    }
    if user.contains(':') || user.contains(char::is_control) {
        return Err("a user name must not contain colons or control characters");
    }
    if user.starts_with('#') || user.trim() != user {
        return Err("a user name must not begin with # or begin or end with a space");
    }
    Ok(())
}

/// Replaces the hash in the first line of `user` and removes the user's other lines. Without a hash, it removes all
/// lines of the user. Returns the new text, in which every line ends with a line break, and whether the user existed.
fn rewrite(text: &str, user: &str, mut hash: Option<&str>) -> (String, bool) {
    let mut new = String::with_capacity(text.len() + 200);
    let mut found = false;
    for line in text.lines() {
        if user_of(line) != Some(user) {
            new.push_str(line);
            new.push('\n');
            continue;
        }
        found = true;
        if let Some(hash) = hash.take() {
            new.push_str(&format!("{user}:{hash}\n"));
        }
    }
    (new, found)
}

fn user_of(line: &str) -> Option<&str> {
    let line = line.trim();
    let (user, _) = line.split_once(':')?;
    (!line.starts_with('#')).then_some(user)
}

/// Writes a new file and renames it, so that the old one is replaced atomically. If that isn't permitted, overwrites
/// the old file in place.
fn replace(file: &Path, text: &str) -> Result<(), FileError> {
    // Replaces the target of a symbolic link, not the link.
    let target = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    let new = temporary_path(&target)?;
    let replaced = write_and_rename(&new, &target, text).or_else(|error| {
        // The temporary file has a random name, so it does no harm if it can't be removed.
        let _ = fs::remove_file(&new);
        match error.kind() {
            // Renaming fails if the user may write the file but not its directory, or may not set its owner, or if the
            // file is a mount point, as in containers. The file is then overwritten in place.
            io::ErrorKind::PermissionDenied | io::ErrorKind::ResourceBusy if target.exists() => {
                write_in_place(&target, text)
            }
            _ => Err(error),
        }
    });
    replaced.map_err(|error| FileError::io(file, "write it", &error))
}

fn write_in_place(target: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).truncate(true).open(target)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn write_and_rename(new: &Path, target: &Path, text: &str) -> io::Result<()> {
    let mut file = private::create_new(new)?;
    file.write_all(text.as_bytes())?;
    // With the old permissions, the broker can still read the file after an administrator has changed it.
    match private::copy_permissions(target, &file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        copied => copied?,
    }
    file.sync_all()?;
    fs::rename(new, target)?;
    directory::sync_parent(target)
}

fn temporary_path(target: &Path) -> Result<PathBuf, FileError> {
    let number = getrandom::u64().map_err(|_| {
        FileError::new(
            target,
            "cannot write it: the operating system provided no random bytes",
        )
    })?;
    Ok(directory::parent(target).join(format!(".dunlin-passwd-{number:016x}")))
}

#[cfg(test)]
mod tests;
