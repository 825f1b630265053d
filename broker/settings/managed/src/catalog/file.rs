//! The catalog in a data directory.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use dunlin_auth::{HashError, HashingPool, ManagedAccess};
use dunlin_catalog::files::preloaded::PreloadedFiles;
use dunlin_catalog::files::{CatalogFiles, FILE, Selection};
use dunlin_catalog::{Catalog, CatalogStore, LocalLog, SharedLog, StoreOptions};
use dunlin_config::{Config, InvalidConfig, LoadedConfig, StoreKind};
use dunlin_log::Directory;
use dunlin_os::blocking::{LocalFuture, in_background};
use dunlin_time::Clock;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use crate::uploads::Uploads;

/// Reason why the stored catalog cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CatalogError {
    /// The file is invalid, as found by a check of the configuration.
    #[error("{0}: {1}")]
    Check(PathBuf, io::Error),
    /// The file cannot be loaded at startup.
    #[error(
        "{0}: cannot read the managed users and rules: {1}; if this names a line, record or field of access.json, correct it there, or remove the record; otherwise, remove access.json.copy, access.log and access.log.copy if they exist, then restore access.json from a backup, or delete it to start without them and without the managed settings, queues and bans"
    )]
    Load(PathBuf, io::Error),
    #[error(transparent)]
    Random(#[from] HashError),
}

/// Result of [`open`].
pub struct Opened {
    pub store: Rc<CatalogStore>,
    /// Reason why a cluster node has started without its stored catalog. It may only serve clients if it gets one from
    /// the cluster.
    pub load_error: Option<CatalogError>,
}

/// Files of the catalog, and the catalog with which a node starts after its failback.
pub type Preloaded = (CatalogFiles, Catalog);

/// Loads the files before a failback. Returns `None` if that fails, which [`open`] reports later.
pub async fn preload(data_dir: &Path) -> Option<PreloadedFiles> {
    let files = files(data_dir).ok()?;
    in_background(move || PreloadedFiles::load(files).ok()).await
}

/// Loads the catalog, unless it is `preloaded`. `shared` is set if the broker belongs to a cluster. Logins of managed users
/// compute their hashes in `pool`.
///
/// # Errors
/// The files of a single broker are unreadable or invalid. Starting without them could give clients more access.
pub async fn open(
    loaded: &LoadedConfig,
    shared: Option<Arc<dyn SharedLog>>,
    pool: Arc<HashingPool>,
    preloaded: Option<Preloaded>,
) -> Result<Opened, CatalogError> {
    let data_dir = loaded.config.data_dir.clone();
    let path = data_dir.join(FILE);
    let is_writable = loaded.config.store == StoreKind::Disk || shared.is_some();
    let mut local = None;
    let stored = if loaded.is_failover {
        Ok(Catalog::default())
    } else if let Some((files, catalog)) = preloaded {
        local = Some(DataDirLog {
            path: path.clone(),
            files: Arc::new(Mutex::new(files)),
        });
        Ok(catalog)
    } else if is_writable {
        let files = files(&data_dir).map_err(|error| CatalogError::Load(path.clone(), error))?;
        let files = Arc::new(Mutex::new(files));
        let log = local.insert(DataDirLog {
            path: path.clone(),
            files,
        });
        log.run(CatalogFiles::load).await
    } else {
        // A broker with `store = "memory"` can't change the catalog, but must not ignore its restrictions.
        read(&data_dir, Selection::All)
    };
    let mut load_error = None;
    let stored = match stored {
        Ok(stored) => stored,
        Err(error) if shared.is_none() => return Err(CatalogError::Load(path, error)),
        Err(error) => {
            tracing::warn!(%error, "access.json is damaged, getting the managed users and rules from the cluster");
            load_error = Some(CatalogError::Load(path, error));
            Catalog::default()
        }
    };
    let store = CatalogStore::new(StoreOptions {
        stored,
        local: local.map(|log| Box::new(log) as _),
        shared,
        access: ManagedAccess::new(pool)?,
        origin: getrandom::u64().map_err(|_| HashError::NoRandomness)?,
        is_failover: loaded.is_failover,
        clock: Clock::start(),
    });
    Ok(Opened { store, load_error })
}

/// Returns the files of the catalog in a data directory.
///
/// # Errors
/// The directory cannot be opened.
pub fn files(data_dir: &Path) -> io::Result<CatalogFiles> {
    Ok(CatalogFiles::new(Arc::new(Directory::open_unlocked(
        data_dir,
    )?)))
}

/// Returns whether a data directory has a catalog, which may be empty or damaged.
pub fn exists(data_dir: &Path) -> bool {
    files(data_dir).is_ok_and(|files| files.file().exists())
}

/// Reads the catalog, and changes no file. It is empty if the directory has none.
///
/// # Errors
/// A file cannot be read or is invalid.
pub fn read(data_dir: &Path, selection: Selection) -> io::Result<Catalog> {
    if !data_dir.join(FILE).exists() && !exists(data_dir) {
        return Ok(Catalog::default());
    }
    files(data_dir)?.read(selection)
}

/// Reads the users and rules for `dunlin check`. Returns none if the file cannot be opened, because the command may run
/// under another system user than the broker.
///
/// # Errors
/// The file is invalid.
pub fn check(config: &Config) -> Result<ManagedAccess, CatalogError> {
    // A node replaces an invalid file with the catalog of its cluster.
    let is_node = config.data_dir.join("cluster").is_dir();
    let invalid = |error| CatalogError::Check(config.data_dir.join(FILE), error);
    let catalog = match read(&config.data_dir, Selection::All) {
        Err(error) if error.kind() == ErrorKind::InvalidData && !is_node => {
            return Err(invalid(error));
        }
        catalog => catalog.unwrap_or_default(),
    };
    if let Some(problem) = catalog.problems().next() {
        return Err(invalid(io::Error::other(problem)));
    }
    Ok(catalog.compile(&Arc::default())?)
}

/// Adds the managed settings in the data directory to a configuration. Adds none if the file is unreadable, which opening
/// or [checking](check) it reports.
///
/// # Errors
/// The settings are invalid together with this configuration.
pub fn with_stored_settings(loaded: &LoadedConfig) -> Result<LoadedConfig, InvalidConfig> {
    let data_dir = &loaded.config.data_dir;
    let catalog = read(data_dir, Selection::WithoutUsers).unwrap_or_default();
    let settings = catalog.settings().current();
    loaded.with_managed(&settings, Uploads::new(data_dir).directory())
}

/// Writes the files of the catalog on other threads.
struct DataDirLog {
    path: PathBuf,
    files: Arc<Mutex<CatalogFiles>>,
}

impl DataDirLog {
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut CatalogFiles) -> T + Send + 'static,
    ) -> T {
        let files = self.files.clone();
        in_background(move || work(&mut files.lock())).await
    }
}

impl LocalLog for DataDirLog {
    fn save(&self, catalog: Catalog) -> LocalFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let saved = self.run(|files| files.save(catalog)).await;
            if saved.is_ok() {
                // The change is durable, and must take effect without waiting for a rewrite.
                let files = self.files.clone();
                spawn_blocking(move || files.lock().compact());
            }
            saved.map_err(|error| {
                let message = format!("cannot write {}: {error}", self.path.display());
                io::Error::new(error.kind(), message)
            })
        })
    }

    fn set_aside(&self) -> LocalFuture<'_, ()> {
        Box::pin(async move {
            let error = self.run(CatalogFiles::set_aside).await.err();
            tracing::warn!(
                copy = %self.path.with_extension("json.replaced").display(),
                copy_error = error.map(tracing::field::display),
                "the managed users and rules of this node differ from the cluster's, using the cluster's and renaming access.json to keep a copy"
            );
        })
    }

    fn close(&self) -> LocalFuture<'_, ()> {
        Box::pin(async move {
            if let Err(error) = self.run(CatalogFiles::close).await {
                tracing::warn!(%error, "cannot rewrite access.json, so its latest changes stay in access.log");
            }
        })
    }
}
