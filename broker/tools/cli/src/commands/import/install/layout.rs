//! Paths and user of the Debian package.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, chown, fchown, lchown};
use std::path::{Path, PathBuf, absolute};

use dunlin_config::INSTALLED_CONFIG;
use dunlin_log::Directory;
use dunlin_os::directory::sync_parent;
use rustix::fs::{Access, access};

use crate::commands::owner::become_owner;
use crate::error::{Context, Error, Result, bail, format_err};

/// Configuration file of Debian's Mosquitto.
pub const MOSQUITTO_CONF: &str = "/etc/mosquitto/mosquitto.conf";
/// Mode of configuration files: root writes them, and the group of the service reads them.
pub const FILE_MODE: u32 = 0o640;
/// Mode of directories and scripts.
pub const EXECUTABLE_MODE: u32 = 0o750;

const CONFIG_DIRECTORY: &str = "/etc/dunlin";
const STATE_DIRECTORY: &str = "/var/lib/dunlin";

/// Paths and service account of the installed Debian package. Holds a lock that prevents concurrent migrations.
pub struct Layout {
    root: PathBuf,
    user: u32,
    /// ID of the group of the service.
    pub group: u32,
    _lock: File,
}

impl Layout {
    /// Opens the package that is installed below `root`, or else on this machine.
    ///
    /// # Errors
    /// The package is not installed, this process may not change it, or another migration is running.
    pub fn open(root: Option<&Path>) -> Result<Layout> {
        let root = root.unwrap_or(Path::new("/"));
        let root = absolute(root).context(root.display())?;
        let directory = path_below_root(&root, CONFIG_DIRECTORY);
        let account = service_account(&path_below_root(&root, "/etc/passwd"));
        let Some((user, group)) = account.filter(|_| directory.is_dir()) else {
            bail!(
                "the user dunlin or {} does not exist; install Dunlin's Debian package first",
                directory.display()
            );
        };
        if let Err(error) = access(&directory, Access::WRITE_OK) {
            let (directory, error) = (directory.display(), io::Error::from(error));
            bail!("{directory}: {error}; run the command with sudo");
        }
        let lock = File::open(&directory).context(directory.display())?;
        lock.try_lock().with_context(|| {
            format!(
                "cannot lock {}, another migration may be running",
                directory.display()
            )
        })?;
        Ok(Layout {
            root,
            user,
            group,
            _lock: lock,
        })
    }

    /// Returns whether the migration targets the Dunlin installation of the running system, at `/`, and not one below
    /// another root directory.
    pub fn targets_running_system(&self) -> bool {
        self.root == Path::new("/")
    }

    /// Returns the location of an absolute path below the root directory.
    pub fn path(&self, path: &str) -> PathBuf {
        path_below_root(&self.root, path)
    }

    /// Returns the configuration file of the service.
    pub fn config(&self) -> PathBuf {
        self.path(INSTALLED_CONFIG)
    }

    /// Returns the directory of the configuration file. Only root can write to it.
    pub fn config_directory(&self) -> PathBuf {
        self.path(CONFIG_DIRECTORY)
    }

    /// Returns the only persistent directory that the service can write to.
    pub fn state_directory(&self) -> PathBuf {
        self.path(STATE_DIRECTORY)
    }

    /// Returns the data directory of the service.
    pub fn data_dir(&self) -> PathBuf {
        self.state_directory().join("data")
    }

    /// Creates the state directory like systemd does at the first start of the service.
    pub fn create_state_directory(&self) -> Result<()> {
        let path = self.state_directory();
        let mut builder = fs::DirBuilder::new();
        let created = builder.recursive(true).mode(EXECUTABLE_MODE).create(&path);
        created
            .and_then(|()| chown(&path, Some(self.user), Some(self.group)))
            .context(path.display())
    }

    /// Fails if a running broker uses the data directory.
    pub fn check_data_dir_is_unused(&self) -> Result<()> {
        let data_dir = self.data_dir();
        if !data_dir.exists() {
            return Ok(());
        }
        self.as_data_owner(|| Directory::open(&data_dir).map(drop).map_err(Error::new))
    }

    /// Runs `work` on a thread with the permissions of the user who owns the data directory or its parent.
    pub fn as_data_owner<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let joined = std::thread::scope(|scope| {
            let thread = scope.spawn(|| become_owner(&self.data_dir()).and_then(|()| work()));
            thread.join()
        });
        joined.map_err(|_| format_err!("the import failed because of an internal error"))?
    }

    /// Creates a new directory that the service can read.
    pub fn create_directory(&self, path: &Path) -> Result<()> {
        fs::create_dir(path)
            .and_then(|()| lchown(path, None, Some(self.group)))
            .and_then(|()| fs::set_permissions(path, Permissions::from_mode(EXECUTABLE_MODE)))
            .and_then(|()| sync_parent(path))
            .context(path.display())
    }

    /// Creates a new file with the group of the service. Never overwrites a file.
    pub fn write_file(&self, path: &Path, bytes: &[u8], mode: u32) -> Result<()> {
        let write = || {
            let mut options = OpenOptions::new();
            let mut file = options
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(path)?;
            file.write_all(bytes)?;
            fchown(&file, None, Some(self.group))?;
            file.set_permissions(Permissions::from_mode(mode))?;
            file.sync_all()?;
            sync_parent(path)
        };
        write().context(path.display())
    }
}

/// Whether a file, directory or symbolic link exists, even if the link's target doesn't.
pub fn is_present(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Returns the first of `NAME-1`, `NAME-2` and so on that does not exist in the directory.
pub fn unused_path(directory: &Path, name: &str) -> PathBuf {
    let mut paths = (1..=u32::MAX).map(|number| directory.join(format!("{name}-{number}")));
    let unused = paths.find(|path| !is_present(path));
    unused.expect("a directory has fewer than 2^32 entries")
}

fn path_below_root(root: &Path, path: &str) -> PathBuf {
    root.join(path.trim_start_matches('/'))
}

/// Returns the user and group ID of the service. Parses the `passwd` file directly, because static binaries cannot use
/// NSS.
fn service_account(passwd: &Path) -> Option<(u32, u32)> {
    let bytes = fs::read(passwd).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let line = text.lines().find(|line| line.starts_with("dunlin:"))?;
    let mut ids = line.split(':').skip(2).map(str::parse);
    Some((ids.next()?.ok()?, ids.next()?.ok()?))
}
