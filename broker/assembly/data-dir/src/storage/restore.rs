//! Loads the store on a separate thread, so that the broker answers health checks and signals meanwhile.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use dunlin_config::{Config, LoadedConfig, StoreKind, wiring};
use dunlin_log::Directory;
use dunlin_metrics::Registry;
use dunlin_migrate::files;
use dunlin_router::Router;
use dunlin_store::Preload;
use dunlin_time::Clock;
use tokio::sync::oneshot;

use super::error::StorageError;
use super::{RestoreProgress, Storage};

/// Maximum time for which a failover instance waits until its parent has stopped writing the replica.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which a failover instance tries to lock the replica.
const LOCK_INTERVAL: Duration = Duration::from_millis(2);

/// Result of loading the store.
pub struct Restored {
    /// The store. The thread that writes changes to it is not started yet.
    pub storage: Storage,
    /// Clock that continues from the previous process.
    pub clock: Clock,
    /// Router with the stored sessions and messages, without connections.
    pub router: Arc<Router>,
    /// Time that loading the store took.
    pub duration: Duration,
}

/// Loads the store into a new router. If this future is dropped, exit the process, because the thread that reads the
/// store continues.
///
/// # Errors
/// The data directory cannot be used. The error message names the fix.
pub async fn restore(
    loaded: &LoadedConfig,
    metrics: &Arc<Registry>,
    progress: &Arc<RestoreProgress>,
    preload: Preload,
) -> Result<Restored, StorageError> {
    let (config, metrics, progress) = (loaded.config.clone(), metrics.clone(), progress.clone());
    let is_failover = loaded.is_failover;
    let (done, result) = oneshot::channel();
    thread::Builder::new()
        .name("restore".into())
        .spawn(move || {
            if is_failover {
                // The replica that this instance takes over may still be closing.
                wait_until_unlocked(&config.data_dir);
            }
            // Sending fails if the process is about to exit.
            let _ = done.send(read(&config, metrics, &progress, preload));
        })
        .map_err(StorageError::Thread)?;
    result.await.unwrap_or(Err(StorageError::Crashed))
}

/// Loads the stored sessions that the start has left out. Run it once clients are served.
pub async fn load_remaining_sessions(router: Arc<Router>) {
    if router.are_all_sessions_loaded() {
        return;
    }
    let start = Instant::now();
    router.load_all_sessions().await;
    let milliseconds = start.elapsed().as_millis() as u64;
    tracing::info!(milliseconds, "loaded the remaining offline sessions");
}

/// Completes a `dunlin restore` or `dunlin cluster recover` that a crash has interrupted while it moved files, and
/// converts the files of an earlier release. Call it before anything else reads the data directory.
///
/// # Errors
/// The data directory is in use, cannot be written, or is that of a newer release.
pub fn prepare_files(loaded: &LoadedConfig) -> Result<(), StorageError> {
    let data = &loaded.config.data_dir;
    dunlin_backup::complete_interrupted_restore(data).map_err(StorageError::Staging)?;
    let is_used = loaded.config.store == StoreKind::Disk || data.join("cluster").exists();
    let refused = |error: io::Error| StorageError::Open(data.clone(), error.to_string());
    // The directory of a failover instance is part of that of its parent.
    if !is_used || loaded.is_failover || files::is_converted(data).map_err(refused)? {
        return Ok(());
    }
    let directory = Directory::open(data).map_err(StorageError::Directory)?;
    files::convert(&directory).map_err(refused)
}

/// Blocks until a data directory is not in use, or for a few seconds.
pub fn wait_until_unlocked(data_dir: &Path) {
    let started = Instant::now();
    while Directory::open(data_dir).is_err() && started.elapsed() < LOCK_TIMEOUT {
        thread::sleep(LOCK_INTERVAL);
    }
}

fn read(
    config: &Config,
    metrics: Arc<Registry>,
    progress: &RestoreProgress,
    preload: Preload,
) -> Result<Restored, StorageError> {
    let start = Instant::now();
    let storage = Storage::open(config, progress, preload)?;
    let clock = super::clock::resume(&storage, config.clock_grace);
    let counters = metrics.register_thread();
    let router = Router::new(
        wiring::router_settings(config),
        clock,
        storage.store(),
        metrics,
    );
    wiring::configure_tenants(&router, config);
    router.await_limits_of_remote_systems();
    storage
        .restore(&router, &counters)
        .map_err(StorageError::Thread)?;
    Ok(Restored {
        storage,
        clock,
        router,
        duration: start.elapsed(),
    })
}
