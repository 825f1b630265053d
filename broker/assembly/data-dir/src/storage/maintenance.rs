//! The thread that pages backlogs and compacts the store.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::task::{Wake, Waker};
use std::time::{Duration, Instant};

use dunlin_router::Ticks;
use dunlin_store::{DiskStore, NextStep, Pager, PagerOptions};

use super::reserve::Reserve;

/// Interval at which the store is checked for disk space to reclaim, unless the process is idle.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which the maintenance thread sleeps if a client waits for queued messages that are not written to the log
/// yet.
const SHORT_PAUSE: Duration = Duration::from_millis(1);
/// Interval at which the pager's options are updated with the current disk budget, and the space that the data
/// directory holds back for a full disk is allocated again.
const DISK_BUDGET_UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between log lines about failed reads.
const ERROR_INTERVAL: Duration = Duration::from_secs(10);

/// Moves queued messages between memory and disk, and compacts the store. Runs until the sender of `keep_running` is
/// dropped and the store is closed. `options` returns the current options of the pager.
pub fn run(
    disk: &Arc<DiskStore>,
    ticks: &Ticks,
    mut pager: Pager,
    mut options: impl FnMut(&DiskStore) -> PagerOptions,
    mut reserve: Reserve,
    keep_running: &Receiver<()>,
) {
    let (mut next_error_at, mut next_options_at) = (Instant::now(), Instant::now());
    let waker = Waker::from(Arc::new(PagerWaker(disk.clone())));
    let mut appended = disk.log().appended();
    while keep_running.try_recv() == Err(TryRecvError::Empty) {
        if Instant::now() >= next_options_at {
            next_options_at = Instant::now() + DISK_BUDGET_UPDATE_INTERVAL;
            reserve.allocate_reserved_space();
            pager.set_options(options(disk.as_ref()));
        }
        let next = pager.step().unwrap_or_else(|error| {
            if Instant::now() >= next_error_at {
                next_error_at = Instant::now() + ERROR_INTERVAL;
                tracing::error!(%error, "cannot read queued messages from data_dir, trying again: check the disk");
            }
            NextStep::WhenWoken
        });
        let is_compacting = disk.compact().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot delete an old file of the store, it takes up disk space");
            false
        });
        match next {
            _ if is_compacting => {}
            NextStep::Now => {}
            NextStep::Soon => disk.wait_for_pager_work(SHORT_PAUSE),
            NextStep::WhenWoken => {
                // Compaction continues once its own records are committed.
                let before = std::mem::replace(&mut appended, disk.log().appended());
                let has_grown = appended != before;
                let until_options = next_options_at.saturating_duration_since(Instant::now());
                let has_slept = !has_grown
                    && pager.idle_time().is_some_and(|idle_time| {
                        let pause = idle_time.min(until_options).max(POLL_INTERVAL);
                        ticks.block_if_idle(&waker, || disk.wait_for_pager_work(pause))
                    });
                if !has_slept {
                    disk.wait_for_pager_work(POLL_INTERVAL);
                }
            }
        }
    }
}

struct PagerWaker(Arc<DiskStore>);

impl Wake for PagerWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake_pager();
    }
}
