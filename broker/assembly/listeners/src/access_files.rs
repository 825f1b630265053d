//! Password and ACL files of a configuration. Each file is parsed once, however many listeners and bridges use it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dunlin_auth::{AclFile, FileError, PasswordFile};
use dunlin_config::{Config, ListenerConfig};
use tokio::task::spawn_blocking;

use crate::error::ListenerError;

/// Parsed password and ACL files, or their errors, by path. Cheap to clone.
#[derive(Clone, Default)]
pub struct AccessFiles {
    passwords: BTreeMap<PathBuf, Result<Arc<PasswordFile>, FileError>>,
    rules: BTreeMap<PathBuf, Result<AclFile, FileError>>,
}

/// Paths of the files to read.
pub struct AccessPaths {
    passwords: BTreeSet<PathBuf>,
    rules: BTreeSet<PathBuf>,
}

impl AccessPaths {
    /// Collects the files that the listeners and bridges of `config` use, and the files that apply to the `closed` listeners
    /// under `config`.
    pub fn new(config: &Config, closed: &[&ListenerConfig]) -> Self {
        let mut paths = AccessPaths {
            passwords: BTreeSet::new(),
            rules: config.access.acl_file.iter().cloned().collect(),
        };
        for listener in config.listeners.iter().chain(closed.iter().copied()) {
            let settings = config.access.for_listener(&listener.access);
            paths.passwords.extend(settings.password_file);
            paths.rules.extend(settings.acl_file);
        }
        paths
    }
}

impl AccessFiles {
    /// Reads the files of a configuration on the calling thread.
    pub fn read(config: &Config) -> Self {
        Self::default().read_again(AccessPaths::new(config, &[]))
    }

    /// Reads the files on another thread, because parsing a large one takes up to a second. Files whose text is
    /// unchanged are not parsed again.
    ///
    /// # Errors
    /// The thread has failed.
    pub async fn reload(self, paths: AccessPaths) -> Result<Self, ListenerError> {
        if paths.passwords.is_empty() && paths.rules.is_empty() {
            return Ok(Self::default());
        }
        let files = spawn_blocking(move || self.read_again(paths)).await;
        files.map_err(ListenerError::ReadFiles)
    }

    /// Returns the users of a password file.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn passwords(&self, path: &Path) -> Result<Arc<PasswordFile>, ListenerError> {
        find(&self.passwords, path)
    }

    /// Returns the rules of an ACL file.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn rules(&self, path: &Path) -> Result<AclFile, ListenerError> {
        find(&self.rules, path)
    }

    /// Returns the users that were deleted from a password file since it was read as `earlier`.
    pub fn deleted_users(&self, earlier: &AccessFiles, path: &Path) -> Vec<String> {
        match (self.passwords.get(path), earlier.passwords.get(path)) {
            (Some(Ok(new)), Some(Ok(old))) if !Arc::ptr_eq(new, old) => {
                new.deleted_since(old).map(str::to_owned).collect()
            }
            _ => Vec::new(),
        }
    }

    fn read_again(&self, paths: AccessPaths) -> Self {
        let passwords = paths.passwords.into_iter().map(|path| {
            let users = match self.passwords.get(&path) {
                Some(Ok(earlier)) => earlier.reload(&path),
                _ => PasswordFile::load(&path).map(Arc::new),
            };
            (path, users)
        });
        let rules = paths.rules.into_iter().map(|path| {
            let rules = match self.rules.get(&path) {
                Some(Ok(earlier)) => earlier.reload(&path),
                _ => AclFile::load(&path),
            };
            (path, rules)
        });
        AccessFiles {
            passwords: passwords.collect(),
            rules: rules.collect(),
        }
    }
}

fn find<T: Clone>(
    files: &BTreeMap<PathBuf, Result<T, FileError>>,
    path: &Path,
) -> Result<T, ListenerError> {
    let file = files.get(path);
    let file = file.ok_or_else(|| ListenerError::UnknownFile(path.into()))?;
    Ok(file.clone()?)
}
