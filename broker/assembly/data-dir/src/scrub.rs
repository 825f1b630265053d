//! Reads all files of this process in the background, so that damage is repaired while another copy is intact.
//!
//! ```text
//!  Scrubber ── settings, requests ──▶ pass.rs ── damaged files ──▶ repair.rs ──▶ other nodes
//!      ▲                                 │                             │
//!      ╰─────────── progress.rs ◀────────┴─────────────────────────────╯
//! ```

mod pace;
mod pass;
mod progress;
mod repair;

use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use dunlin_api::scrub::NodeScrub;
use dunlin_config::{Config, ScrubConfig};
use dunlin_log::segment_name;
use parking_lot::Mutex;
use tokio::runtime;
use tokio::sync::{Notify, watch};
use tokio::task::LocalSet;

use self::pass::{Passes, ScrubControl};
use self::progress::Progress;
pub use self::progress::ScrubTotals;
use self::repair::Repairer;
use crate::ports::ClusterFiles;
use crate::storage::Storage;

/// Controls the thread that scrubs. Dropping it stops the thread.
pub struct Scrubber {
    storage: Storage,
    orders: watch::Sender<ScrubControl>,
    progress: Arc<Mutex<Progress>>,
    stop: Arc<Notify>,
    thread: JoinHandle<()>,
}

impl Scrubber {
    /// Starts the thread and its first pass. Call this after replication has started, or repairs would fail at once.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(
        config: &Config,
        storage: &Storage,
        cluster: Box<dyn ClusterFiles>,
    ) -> io::Result<Self> {
        let (orders, received_orders) = watch::channel(ScrubControl {
            settings: config.scrub.clone(),
            requests: 0,
        });
        let progress = Arc::<Mutex<Progress>>::default();
        let repairer = Repairer::new(config, storage, cluster, progress.clone());
        let passes = Passes::new(repairer, received_orders);
        let stop = Arc::new(Notify::new());
        let stopped = stop.clone();
        let runtime = runtime::Builder::new_current_thread()
            .enable_time()
            .build()?;
        let run = move || {
            LocalSet::new().block_on(&runtime, async {
                tokio::select! {
                    biased;
                    () = stopped.notified() => {}
                    () = passes.run() => {}
                }
            });
        };
        Ok(Scrubber {
            storage: storage.clone(),
            orders,
            progress,
            stop,
            thread: Builder::new().name("scrub".into()).spawn(run)?,
        })
    }

    /// Applies reloaded settings, also to the running pass.
    pub fn configure(&self, settings: &ScrubConfig) {
        self.orders
            .send_modify(|orders| orders.settings = settings.clone());
    }

    /// Requests a check of all files. A running pass starts over if it is a scheduled one.
    pub fn request(&self) {
        self.orders.send_modify(|orders| orders.requests += 1);
    }

    /// Returns the state of the scrub and all known damage, including damage that other reads of the store have found.
    /// `node` is the name of this node.
    pub fn status(&self, node: &str) -> NodeScrub {
        let progress = self.progress.lock();
        let mut status = NodeScrub {
            node: node.into(),
            requested: progress.served_requests < self.orders.borrow().requests,
            running: progress.running.clone(),
            last: progress.last.clone(),
            damaged: progress.damaged_in_replicas.clone(),
            waiting_for: Vec::new(),
        };
        drop(progress);
        if let Storage::Disk(disk) = &self.storage {
            let own = disk.damage().files().into_keys();
            status.damaged.extend(own.map(segment_name));
            status.waiting_for = disk.log().repairs().awaited();
        }
        status
    }

    /// Returns the sums of all passes of this process.
    pub fn totals(&self) -> ScrubTotals {
        self.progress.lock().totals
    }

    /// Tells the thread to stop after the current file.
    pub fn stop(&self) {
        self.stop.notify_one();
    }

    /// Returns whether the thread has stopped, and no longer uses the data directory.
    pub fn has_stopped(&self) -> bool {
        self.thread.is_finished()
    }
}

impl Drop for Scrubber {
    fn drop(&mut self) {
        self.stop();
    }
}
