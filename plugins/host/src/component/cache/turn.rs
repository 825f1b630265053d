//! Lock file that lets only one thread or process compile a component.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use dunlin_os::{lock, private};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Exclusive right to compile a component. It also ends with the process.
pub(crate) struct Turn {
    path: PathBuf,
    _file: File,
}

impl Turn {
    /// Creates and locks the file at `path`. Waits while another thread or process has the lock.
    ///
    /// # Errors
    /// If the file cannot be created or locked, or is still locked after `timeout`.
    pub(super) fn wait(path: PathBuf, timeout: Duration) -> io::Result<Self> {
        let deadline = Instant::now() + timeout;
        let file = private::open_or_create(&path)?;
        loop {
            match lock::try_lock(&file) {
                Ok(()) => return Ok(Turn { path, _file: file }),
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                    thread::sleep(POLL_INTERVAL);
                }
                Err(TryLockError::WouldBlock) => return Err(io::ErrorKind::TimedOut.into()),
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        // The previous holder may have removed the file. A new file has a separate lock, which is
        // harmless because its holder finds the stored code.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_is_exclusive_and_the_wait_for_it_is_limited() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("lock");
        let first = Turn::wait(path.clone(), Duration::ZERO).expect("free");
        let error = Turn::wait(path.clone(), POLL_INTERVAL).err();
        assert_eq!(error.expect("taken").kind(), io::ErrorKind::TimedOut);
        drop(first);
        assert!(!path.exists());
        assert!(Turn::wait(path, Duration::ZERO).is_ok());
    }
}
