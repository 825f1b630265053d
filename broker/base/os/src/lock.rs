//! Advisory locks, which end when their file is closed. Others can still read a locked file, also on Windows, where the
//! locks of the standard library prevent that.

use std::fs::{File, TryLockError};
use std::io;

#[cfg(windows)]
use crate::windows::files::{LockMode, lock_byte_after_content};

/// Locks a file exclusively, unless it is locked.
pub fn try_lock(file: &File) -> Result<(), TryLockError> {
    cfg_select! {
        unix => file.try_lock(),
        windows => lock_byte_after_content(file, LockMode::TryExclusive),
    }
}

/// Locks a file exclusively, and waits for that if it is locked.
pub fn lock(file: &File) -> io::Result<()> {
    cfg_select! {
        unix => file.lock(),
        windows => Ok(lock_byte_after_content(file, LockMode::Exclusive)?),
    }
}

/// Returns whether a file is locked exclusively. If not, nobody can lock it until `file` is closed.
pub fn is_locked(file: &File) -> bool {
    let attempt = cfg_select! {
        unix => file.try_lock_shared(),
        windows => lock_byte_after_content(file, LockMode::TryShared),
    };
    matches!(attempt, Err(TryLockError::WouldBlock))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_lock_is_exclusive_and_allows_reading() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        fs::write(&path, "text").unwrap();
        let open = || File::open(&path).unwrap();
        let holder = open();
        lock(&holder).unwrap();
        assert!(is_locked(&open()));
        assert!(matches!(try_lock(&open()), Err(TryLockError::WouldBlock)));
        assert_eq!(fs::read_to_string(&path).unwrap(), "text");
        drop(holder);
        assert!(!is_locked(&open()));
    }
}
