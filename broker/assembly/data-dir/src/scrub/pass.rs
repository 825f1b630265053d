//! Reads all files, one after the other.

use std::io;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dunlin_api::scrub::ScrubPass;
use dunlin_config::ScrubConfig;
use dunlin_log::{Directory, Scrub, segment_name};
use dunlin_managed::documents;
use dunlin_store::{DiskStore, scrub_file};
use dunlin_text::timestamps::unix_millis;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};

use super::pace;
use super::repair::Repairer;
use crate::ports::LocalReplica;
use crate::storage::Storage;

/// Bytes that the first pass reads without a pause, because damage is most likely after a crash.
const BURST_BYTES: u64 = 128 << 20;
/// Longest time between two checks of the open repairs.
const TICK: Duration = Duration::from_secs(1);
/// Time for which a pass waits at its end for repairs, which continue afterwards.
const REPAIR_WAIT: Duration = Duration::from_secs(20);
/// Time for which a pass waits at its end if damaged files are beyond repair. The pager, which manages the backlog files,
/// moves the intact pages out of such files meanwhile.
const UNREPAIRABLE_FILE_WAIT: Duration = Duration::from_secs(3);

/// Settings and requests that the broker sends to the scrub thread.
pub(super) struct ScrubControl {
    pub settings: ScrubConfig,
    /// Number of passes that operators have requested.
    pub requests: u64,
}

pub(super) struct Passes {
    repairer: Repairer,
    orders: watch::Receiver<ScrubControl>,
    /// Value of [`ScrubControl::requests`] when the last pass began.
    requests: u64,
    /// Whether an operator has requested the running pass. If so, further requests wait for the next pass.
    is_requested: bool,
    burst_bytes: u64,
}

impl Passes {
    pub fn new(repairer: Repairer, orders: watch::Receiver<ScrubControl>) -> Self {
        Passes {
            repairer,
            orders,
            requests: 0,
            is_requested: false,
            burst_bytes: BURST_BYTES,
        }
    }

    /// Runs each pass when it is due. Never returns.
    pub async fn run(mut self) {
        let progress = self.repairer.progress.clone();
        loop {
            self.wait_until_due().await;
            let requests = self.orders.borrow().requests;
            self.is_requested = requests > self.requests;
            self.requests = requests;
            progress.lock().running = Some(ScrubPass {
                started_at: unix_millis(SystemTime::now()),
                ..ScrubPass::default()
            });
            if self.check_all().await.is_continue() {
                progress.lock().finish_pass(requests);
                self.burst_bytes = 0;
            } else {
                progress.lock().running = None;
            }
        }
    }

    async fn wait_until_due(&mut self) {
        let ended_at = Instant::now();
        let last = self.repairer.progress.lock().last.clone();
        while self.orders.borrow().requests == self.requests {
            let pause = pace::pause_after(&self.orders.borrow().settings, last.as_ref());
            let remaining = pause.map_or(TICK, |pause| pause.saturating_sub(ended_at.elapsed()));
            if remaining.is_zero() {
                return;
            }
            self.wait(remaining).await;
        }
    }

    async fn check_all(&mut self) -> ControlFlow<()> {
        let Storage::Disk(store) = self.repairer.storage.clone() else {
            return Continue(());
        };
        if self.is_requested {
            store.damage().retry_failed_repairs();
        }
        // Check the replicas first. The broker has read much of its own store at startup, but none of the replicas, so
        // damage in them is more likely to be undetected.
        let replicas = self
            .repairer
            .cluster
            .local_replicas(&self.repairer.data_dir);
        for replica in self
            .ok_or_record_error("replicas", replicas)
            .into_iter()
            .flatten()
        {
            self.check_replica(&replica).await?;
        }
        self.check_store(&store).await?;
        let metadata = self.repairer.cluster.scrub_metadata();
        if let Some(checked) = self.ok_or_record_error("cluster metadata", metadata) {
            self.record_results_and_throttle(checked).await?;
        }
        let documents = documents::verify_access_and_ban_files(&self.repairer.data_dir, true);
        self.record_results_and_throttle(documents).await?;
        self.wait_for_repairs(&store).await;
        Continue(())
    }

    async fn wait_for_repairs(&mut self, store: &DiskStore) {
        let began_at = Instant::now();
        while !store.damage().files().is_empty() {
            let limit = if store.is_repairing() {
                REPAIR_WAIT
            } else {
                UNREPAIRABLE_FILE_WAIT
            };
            if began_at.elapsed() >= limit {
                break;
            }
            self.wait(TICK / 10).await;
        }
        self.repairer.check_and_retry_repairs().await;
    }

    async fn check_replica(&mut self, replica: &LocalReplica) -> ControlFlow<()> {
        self.repairer.repair_replica(replica, None).await;
        let directory = Directory::open_unlocked(&replica.path).map_err(io::Error::other);
        let scrub = directory.and_then(|directory| Scrub::new(Arc::new(directory)));
        // The replica can be deleted or become a failover instance at any time.
        if !replica.path.exists() {
            return Continue(());
        }
        for checked in self
            .ok_or_record_error(&replica.name, scrub)
            .into_iter()
            .flatten()
        {
            if !replica.path.exists() {
                break;
            }
            if let Some(checked) = self.ok_or_record_error(&replica.name, checked) {
                if !checked.is_intact {
                    self.repairer
                        .repair_replica(replica, Some(checked.segment))
                        .await;
                }
                self.record_progress_and_throttle(1, checked.bytes).await?;
            }
        }
        Continue(())
    }

    async fn check_store(&mut self, store: &DiskStore) -> ControlFlow<()> {
        for (segment, _) in store.log().extents().into_iter().rev() {
            let checked = scrub_file(store, segment);
            if let Some(Some(checked)) = self.ok_or_record_error(&segment_name(segment), checked) {
                if !checked.is_intact {
                    self.repairer.track_repair_of_segment(segment);
                }
                self.record_progress_and_throttle(1, checked.bytes).await?;
            }
        }
        Continue(())
    }

    /// Adds the results for files that another component has checked and repaired itself, such as the cluster metadata.
    async fn record_results_and_throttle(&mut self, checked: ScrubPass) -> ControlFlow<()> {
        for file in checked.repaired {
            self.repairer.progress.lock().add_repaired(file);
        }
        for error in checked.errors {
            self.repairer.progress.lock().add_error(error);
        }
        self.record_progress_and_throttle(checked.files, checked.bytes)
            .await
    }

    /// Counts checked files, and pauses as `scrub.rate` demands. Breaks if the pass is no longer wanted.
    async fn record_progress_and_throttle(&mut self, files: u64, bytes: u64) -> ControlFlow<()> {
        self.repairer.progress.lock().add_checked(files, bytes);
        let free_bytes = self.burst_bytes.min(bytes);
        self.burst_bytes -= free_bytes;
        let read_at = Instant::now();
        // Without a pause, the thread would not notice that the broker stops.
        yield_now().await;
        while self.is_pass_wanted() {
            let pause = pace::read_time(&self.orders.borrow().settings, bytes - free_bytes);
            let remaining = pause.saturating_sub(read_at.elapsed());
            if remaining.is_zero() {
                return Continue(());
            }
            self.wait(remaining).await;
        }
        Break(())
    }

    fn is_pass_wanted(&self) -> bool {
        let orders = self.orders.borrow();
        let is_scheduled = orders.requests == self.requests && !orders.settings.interval.is_zero();
        self.is_requested || is_scheduled
    }

    /// Waits for new settings or requests, but at most for `time` or [`TICK`]. Then continues the unfinished repairs.
    async fn wait(&mut self, time: Duration) {
        // It doesn't matter whether the timeout has elapsed or `orders` has changed, because the callers check both
        // again.
        let _ = timeout(time.min(TICK), self.orders.changed()).await;
        self.repairer.check_and_retry_repairs().await;
    }

    fn ok_or_record_error<T>(&self, subject: &str, result: io::Result<T>) -> Option<T> {
        if let Err(error) = &result {
            self.repairer
                .progress
                .lock()
                .add_error(format!("{subject}: {error}"));
        }
        result.ok()
    }
}
