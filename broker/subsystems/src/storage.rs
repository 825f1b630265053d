//! The store for sessions and retained messages, and its threads.

mod disk_budget;
pub mod error;
mod maintenance;
mod reserve;
pub mod restore;
pub mod standby;
pub mod version;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use dunlin_config::{Config, LoadedConfig};
use dunlin_journal::FormatVersion;
use dunlin_log::{Directory, Durability, Options};
use dunlin_metrics::WorkerCounters;
use dunlin_router::Router;
use dunlin_router::ports::{NoStore, Store};
pub use dunlin_store::BacklogSpace;
use dunlin_store::{DiskStore, Pager, PagerOptions, Preload};
use dunlin_time::{Clock, ClockReading};

use self::disk_budget::DiskBudget;
use self::error::StorageError;
use self::reserve::Reserve;
use crate::wiring;

/// Size in bytes of the files (segments) that make up the store's log. Disk space is reclaimed in whole segments.
const SEGMENT_BYTES: u64 = 16 * 1024 * 1024;
/// Interval at which the progress of loading the store is logged.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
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
        preload: Preload,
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
            segment_bytes: SEGMENT_BYTES,
            low_space_bytes: config.limits.disk_reserve.0,
            ..Options::default()
        };
        let mut logged_at = Instant::now();
        let directory = Arc::new(directory);
        let clock = Clock::start();
        let disk = DiskStore::open_preloaded(directory, options, preload, clock, &mut |read| {
            let percent = read.bytes * 100 / read.total_bytes.max(1);
            progress.set(percent);
            if logged_at.elapsed() >= PROGRESS_INTERVAL {
                logged_at = Instant::now();
                tracing::info!(percent, records = read.records, "loading data_dir");
            }
        });
        let disk =
            disk.map_err(|error| StorageError::Open(path.clone(), version::explain(&error, path)))?;
        version::record(path);
        if let Some(torn) = &disk.recovery_report().torn_write {
            tracing::warn!(
                file = torn.file,
                offset = torn.offset,
                bytes = torn.bytes,
                "removed an incomplete write after a crash; its changes were not acknowledged to clients, except with durability = \"os\""
            );
        }
        Ok(Storage::Disk(Arc::new(disk)))
    }

    /// Allows the store to write this data format. Before the first call, it writes the format of the stored data.
    pub fn allow_format(&self, format: FormatVersion) {
        if let Storage::Disk(disk) = self {
            disk.allow_format(format);
        }
    }

    /// Returns the oldest format version that can read the stored data.
    pub fn format(&self) -> FormatVersion {
        match self {
            Storage::Memory => FormatVersion::OLDEST,
            Storage::Disk(disk) => disk.format(),
        }
    }

    /// Returns a new clock. With a store on disk, it continues from the last reading that a previous process has saved.
    pub fn clock(&self) -> Clock {
        match self {
            Storage::Memory => Clock::start(),
            Storage::Disk(disk) => Clock::resume(disk.clock()),
        }
    }

    /// Saves a clock reading, from which the clock of the next process continues.
    pub fn save_clock(&self, reading: ClockReading) {
        if let Storage::Disk(disk) = self {
            disk.record_clock(reading);
        }
    }

    /// Returns the store interface for the router.
    pub fn store(&self) -> Arc<dyn Store> {
        match self {
            Storage::Memory => Arc::new(NoStore),
            Storage::Disk(disk) => disk.clone(),
        }
    }

    /// Loads the stored sessions and messages into the router. Call this before the first client connects.
    pub fn restore(&self, router: &Router, counters: &WorkerCounters) {
        if let Storage::Disk(disk) = self {
            let restored = disk.restore(router, router.now(), counters);
            router.finish_restore();
            tracing::info!(
                sessions = restored.sessions,
                queued = restored.queued,
                retained = restored.retained,
                records = disk.recovery_report().records,
                "data_dir loaded"
            );
            if restored.damaged > 0 {
                tracing::error!(
                    messages = restored.damaged,
                    "queued messages in data_dir are damaged, dropping them: check the disk"
                );
            }
            let limits = router.settings().retained;
            let (messages, bytes) = router.total_retained();
            if messages > limits.messages || bytes > limits.bytes {
                tracing::warn!(
                    messages,
                    bytes,
                    "more retained messages are stored than limits.retained_messages or limits.retained_bytes \
                     allow; keeping them, and refusing retained messages for new topics"
                );
            }
        }
    }

    /// Starts the thread that writes changes of the store to disk.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start_writer(&self) -> std::io::Result<StoreThreads> {
        let Storage::Disk(disk) = self else {
            return Ok(StoreThreads::default());
        };
        let writer = disk.clone();
        let write = Builder::new()
            .name("log".into())
            .spawn(move || write(&writer))?;
        Ok(StoreThreads {
            disk: Some(disk.clone()),
            compacting: None,
            threads: vec![write],
        })
    }

    /// Returns the use of `limits.disk`, or `None` without a store on disk.
    pub fn backlog_space(&self) -> Option<BacklogSpace> {
        match self {
            Storage::Memory => None,
            Storage::Disk(disk) => Some(disk.backlog_space()),
        }
    }

    /// Returns why the disk counts as full, or `None` if there is space.
    pub fn full_reason(&self) -> Option<String> {
        match self {
            Storage::Memory => None,
            Storage::Disk(disk) => disk.low_space_reason(),
        }
    }
}

/// Threads that write and compact the store. A thread that is blocked by the disk ends only with the process.
#[derive(Default)]
pub struct StoreThreads {
    disk: Option<Arc<DiskStore>>,
    /// Dropping this sender stops the compaction of the store.
    compacting: Option<Sender<()>>,
    threads: Vec<JoinHandle<()>>,
}

impl StoreThreads {
    /// Starts the thread that pages backlogs and reclaims disk space. Call this after replication has started, because the
    /// replica on another node may still need old parts of the log.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start_maintenance(
        &mut self,
        router: &Arc<Router>,
        loaded: &LoadedConfig,
    ) -> std::io::Result<()> {
        let Some(disk) = self.disk.clone() else {
            return Ok(());
        };
        let (compacting, keep_running) = channel();
        self.compacting = Some(compacting);
        let memory = wiring::effective_limits(&loaded.config).memory_bytes;
        let mut reserve = Reserve::new(loaded);
        reserve.fill();
        let mut budget = DiskBudget::new(loaded, router.cluster().is_some());
        let mut options = move |disk: &DiskStore| {
            PagerOptions::for_memory(memory).with_disk(budget.measure(disk))
        };
        let pager = Pager::new(disk.clone(), router.clone(), options(&disk));
        let compact = Builder::new()
            .name("compact".into())
            .spawn(move || maintenance::run(&disk, pager, options, reserve, &keep_running))?;
        self.threads.push(compact);
        Ok(())
    }

    /// Tells the threads of the store to write all pending changes and to stop.
    pub fn close(&mut self) {
        self.compacting = None;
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
        std::process::exit(DISK_FAILED_EXIT_CODE);
    }
}
