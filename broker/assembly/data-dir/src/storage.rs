//! The store for sessions and retained messages, and its threads.

pub mod clock;
pub mod damaged;
mod disk_budget;
pub mod error;
mod maintenance;
mod opening;
pub mod repair;
mod reserve;
pub mod restore;
mod session_file;
pub mod standby;
pub mod version;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use dunlin_config::{Config, LoadedConfig};
use dunlin_log::{Directory, Durability, Options, RecoveryProgress};
use dunlin_metrics::WorkerCounters;
use dunlin_router::ports::{NoStore, Store};
use dunlin_router::{Downtime, Router};

pub use dunlin_store::BacklogSpace;
use dunlin_store::{DiskStore, Pager, PagerOptions, Preload};
use dunlin_time::{Clock, ClockReading};

use self::disk_budget::DiskBudget;
use self::error::StorageError;
use self::reserve::Reserve;
use dunlin_config::wiring;

/// Interval at which the progress of loading the store is logged.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of stored sessions that are all loaded before the first client is served.
const MAX_IMMEDIATE_SESSIONS: usize = 10_000;
/// Exit code of the broker after a disk failure (EX_IOERR).
const DISK_FAILED_EXIT_CODE: i32 = 74;

/// Progress of loading the store.
#[derive(Debug, Default)]
pub struct RestoreProgress {
    percent: AtomicU64,
}

impl RestoreProgress {
    /// Returns the part of the store that is loaded, in percent.
    pub fn percent(&self) -> u64 {
        self.percent.load(Ordering::Relaxed)
    }

    /// Sets the part of the store that is loaded, in percent.
    pub fn set(&self, percent: u64) {
        self.percent.store(percent, Ordering::Relaxed);
    }
}

/// The configured store for sessions and retained messages. Clones use the same store.
#[derive(Clone)]
pub enum Storage {
    /// Sessions and messages are only kept in memory.
    Memory,
    /// Sessions and messages are stored on disk.
    Disk(Arc<DiskStore>),
}

impl Storage {
    /// Opens the store, and reads the part that is not in `preload`. This may take a while.
    ///
    /// # Errors
    /// The data directory cannot be used. The error message names the fix.
    pub fn open(
        config: &Config,
        progress: &RestoreProgress,
        mut preload: Preload,
    ) -> Result<Self, StorageError> {
        if config.store == dunlin_config::StoreKind::Memory {
            return Ok(Storage::Memory);
        }
        let path = &config.data_dir;
        let directory = Directory::open(path).map_err(StorageError::Directory)?;
        let memory = wiring::effective_limits(config).memory_bytes;
        let options = Options {
            // A buffer needs up to twice its size while it grows, and the messages in it are also in memory.
            buffer_bytes: (memory.unwrap_or(u64::MAX) / 16).clamp(8 << 20, 64 << 20) as usize,
            durability: match config.durability {
                dunlin_config::Durability::Fsync => Durability::Fsync,
                dunlin_config::Durability::Os => Durability::Os,
            },
            segment_bytes: repair::SEGMENT_BYTES,
            low_space_bytes: config.limits.disk_reserve.0,
            has_copies: dunlin_process::node_identity::is_clustered(config),
            ..Options::default()
        };
        let mut logged_at = Instant::now();
        let directory = Arc::new(directory);
        let clock = Clock::start();
        let mut report = |read: RecoveryProgress| {
            let percent = read.bytes * 100 / read.total_bytes.max(1);
            progress.set(percent);
            if logged_at.elapsed() >= PROGRESS_INTERVAL {
                logged_at = Instant::now();
                tracing::info!(percent, records = read.records, "loading data_dir");
            }
        };
        let disk = opening::open(&directory, config.auto_repair, &mut || {
            let preload = std::mem::take(&mut preload);
            DiskStore::open_preloaded(
                directory.clone(),
                options.clone(),
                preload,
                clock,
                &mut report,
            )
        })?;
        let sessions = dunlin_migrate::store::migrate(&disk, clock.read());
        if sessions > 0 {
            tracing::info!(sessions, "converted stored sessions of an earlier release");
        }
        Ok(Storage::Disk(Arc::new(disk)))
    }

    /// Returns the store, unless the broker keeps everything in memory.
    pub fn disk(&self) -> Option<&Arc<DiskStore>> {
        match self {
            Storage::Memory => None,
            Storage::Disk(disk) => Some(disk),
        }
    }

    /// Returns the time for which the broker was down before this start, if it was so long that the system clock may be
    /// wrong. Sessions, messages and bans only age by this time when `clock_grace` has passed, so that an operator can
    /// correct the clock first.
    pub fn downtime_not_yet_counted_for_expiry(&self) -> Option<Downtime> {
        dunlin_store::downtime::downtime_not_yet_applied(self.disk()?)
    }

    /// Saves a clock reading, from which the clock of the next process continues.
    pub fn save_clock(&self, reading: ClockReading) {
        if let Storage::Disk(disk) = self {
            disk.record_clock(reading);
        }
    }

    /// Returns the damaged files with messages that could not be loaded.
    pub fn damaged_files(&self) -> Vec<u64> {
        match self {
            Storage::Memory => Vec::new(),
            Storage::Disk(disk) => disk.damaged_files(),
        }
    }

    /// Returns the store interface for the router.
    pub fn store(&self) -> Arc<dyn Store> {
        match self {
            Storage::Memory => Arc::new(NoStore),
            Storage::Disk(disk) => disk.clone(),
        }
    }

    /// Loads the stored sessions and messages into the router. Call this before the first client connects. Of
    /// many sessions, most are left for [`restore::load_remaining_sessions`].
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn restore(&self, router: &Arc<Router>, counters: &WorkerCounters) -> std::io::Result<()> {
        if let Storage::Disk(disk) = self {
            let restored =
                disk.restore_partly(router, MAX_IMMEDIATE_SESSIONS, router.now(), counters)?;
            router.finish_restore();
            tracing::info!(
                sessions = restored.sessions,
                queued = restored.queued,
                retained = restored.retained,
                records = disk.log().recovery_report().records,
                "data_dir loaded"
            );
            if restored.damaged > 0 {
                tracing::error!(
                    messages = restored.damaged,
                    "queued messages in data_dir are damaged; they are lost, unless the broker can repair them from a \
                     replica on another node: check the disk"
                );
            }
            let limits = router.settings().retained;
            let (messages, bytes) = router.retained_count_and_bytes();
            if messages > limits.messages || bytes > limits.bytes {
                tracing::warn!(
                    messages,
                    bytes,
                    "more retained messages are stored than limits.retained_messages or limits.retained_bytes \
                     allow; keeping them, and refusing retained messages for new topics"
                );
            }
        }
        Ok(())
    }

    /// Starts the threads that write and maintain the store. Call this after replication has started, because the replica
    /// on another node may still need old parts of the log.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn start_threads(
        &self,
        router: &Arc<Router>,
        loaded: &LoadedConfig,
    ) -> std::io::Result<StoreThreads> {
        let Storage::Disk(disk) = self else {
            return Ok(StoreThreads::default());
        };
        let writer = disk.clone();
        let write = Builder::new()
            .name("log".into())
            .spawn(move || write(&writer))?;
        let mut threads = StoreThreads {
            disk: Some(disk.clone()),
            running: Vec::new(),
            threads: vec![write],
        };
        threads.start_maintenance(disk.clone(), router, loaded)?;
        Ok(threads)
    }

    /// Returns the use of `limits.disk`, or `None` without a store on disk.
    pub fn backlog_space(&self) -> Option<BacklogSpace> {
        Some(self.disk()?.backlog_space())
    }

    /// Returns why messages that need storage are refused, or `None` if the store and its replicas have space.
    pub fn refusal_reason(&self) -> Option<String> {
        let has_follower_with_full_disk =
            matches!(self, Storage::Disk(disk) if disk.log().has_follower_with_full_disk());
        let reason =
            "too few other nodes have disk space for cluster.min_copies: free some space there";
        self.full_reason()
            .or_else(|| has_follower_with_full_disk.then(|| reason.into()))
    }

    /// Returns why the disk counts as full, or `None` if there is space.
    pub fn full_reason(&self) -> Option<String> {
        self.disk()?.log().low_space_reason()
    }
}

/// Threads that write and compact the store. A thread that is blocked by the disk ends only with the process.
#[derive(Default)]
pub struct StoreThreads {
    disk: Option<Arc<DiskStore>>,
    /// Dropping these senders stops the threads that maintain the store.
    running: Vec<Sender<()>>,
    threads: Vec<JoinHandle<()>>,
}

impl StoreThreads {
    /// Starts the threads that keep `sessions.copy` up to date, move queued messages between memory and disk, and
    /// reclaim disk space.
    fn start_maintenance(
        &mut self,
        disk: Arc<DiskStore>,
        router: &Arc<Router>,
        loaded: &LoadedConfig,
    ) -> std::io::Result<()> {
        // Only a single broker keeps a file with a copy of its sessions. In a cluster, the replicas are the second copy, and
        // a failback can replace the sessions while this node is down.
        if router.cluster().is_none() {
            let store = disk.clone();
            let data_dir = loaded.config.data_dir.clone();
            let keep_running = self.stop_receiver();
            let ticks = router.ticks().clone();
            let copy = move || session_file::keep_updated(&store, &ticks, &data_dir, &keep_running);
            self.threads
                .push(Builder::new().name("session-copy".into()).spawn(copy)?);
        }
        let keep_running = self.stop_receiver();
        let memory = wiring::effective_limits(&loaded.config).memory_bytes;
        let mut reserve = Reserve::new(loaded);
        reserve.allocate_reserved_space();
        let mut budget = DiskBudget::new(loaded, router.cluster().is_some());
        let mut options = move |disk: &DiskStore| {
            PagerOptions::for_memory(memory).with_disk(budget.measure(disk))
        };
        let pager = Pager::new(disk.clone(), router.clone(), options(&disk));
        let ticks = router.ticks().clone();
        let compact = Builder::new().name("compact".into()).spawn(move || {
            maintenance::run(&disk, &ticks, pager, options, reserve, &keep_running)
        })?;
        self.threads.push(compact);
        Ok(())
    }

    /// Returns a channel that [`StoreThreads::close`] disconnects.
    fn stop_receiver(&mut self) -> Receiver<()> {
        let (running, keep_running) = channel();
        self.running.push(running);
        keep_running
    }

    /// Tells the threads of the store to write all pending changes and to stop.
    pub fn close(&mut self) {
        self.running.clear();
        for thread in &self.threads {
            thread.thread().unpark();
        }
        if let Some(disk) = &self.disk {
            disk.close();
        }
    }

    /// Whether all threads of the store have stopped.
    pub fn are_finished(&self) -> bool {
        self.threads.iter().all(JoinHandle::is_finished)
    }

    /// Returns the size in bytes of changes that are not on disk yet.
    pub fn unwritten_bytes(&self) -> u64 {
        self.disk
            .as_ref()
            .map_or(0, |disk| disk.uncommitted_bytes())
    }
}

fn write(disk: &DiskStore) {
    if let Err(error) = disk.run() {
        tracing::error!(%error, "cannot read or write data_dir, exiting to protect stored data: check the disk, then start the broker again");
        let reason = format!("cannot read or write data_dir: {error}");
        dunlin_os::process::exit_after_failure(DISK_FAILED_EXIT_CODE, &reason);
    }
}
