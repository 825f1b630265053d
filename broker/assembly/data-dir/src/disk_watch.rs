//! Watches the speed of the disk of `data_dir`, on a thread that never waits for that disk.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{Builder, JoinHandle, sleep};
use std::time::Instant;

use dunlin_config::Config;
use dunlin_log::{
    DiskSample, DiskState, SLOW_OPERATION, StallDetector, earliest_slow_operation, slow_file,
};

/// File in the data directory that exists during a probe.
const PROBE_FILE: &str = "probe";

/// Handle of the thread that watches the disk. Dropping this value stops the thread.
pub struct DiskWatch {
    is_stalled: Arc<AtomicBool>,
}

impl DiskWatch {
    /// Starts the thread, which calls `report` after each sample.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(config: &Config, report: impl Fn(DiskState) + Send + 'static) -> io::Result<Self> {
        let is_stalled = Arc::new(AtomicBool::new(false));
        let shared = Arc::downgrade(&is_stalled);
        let mut detector = StallDetector::new(config.cluster.lease);
        let mut sampler = Sampler {
            data_dir: config.data_dir.clone(),
            sampled_at: Instant::now(),
            slow_file: config.data_dir.as_path().into(),
            probe: None,
        };
        let watch = move || {
            while let Some(is_stalled) = shared.upgrade() {
                // This precedes the sample, which could otherwise miss an operation that becomes slow and ends in between.
                let earliest_slow = earliest_slow_operation();
                let state = detector.record(sampler.sample());
                if detector.needs_probe() {
                    sampler.start_probe();
                }
                if is_stalled.swap(state.is_stalled, Ordering::Relaxed) != state.is_stalled {
                    log_change(state, &sampler.slow_file);
                }
                report(state);
                if detector.needs_probe() {
                    // The detector measures time by counting samples.
                    sleep(StallDetector::INTERVAL);
                } else {
                    sleep(earliest_slow.saturating_duration_since(Instant::now()));
                }
            }
        };
        Builder::new().name("disk-watch".into()).spawn(watch)?;
        Ok(DiskWatch { is_stalled })
    }

    /// Returns whether the disk is [stalled](DiskState::is_stalled).
    pub fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }
}

struct Sampler {
    data_dir: PathBuf,
    sampled_at: Instant,
    /// File of the last slow operation.
    slow_file: Arc<Path>,
    /// Start and thread of the running probe.
    probe: Option<(Instant, JoinHandle<()>)>,
}

impl Sampler {
    fn sample(&mut self) -> DiskSample {
        let since = std::mem::replace(&mut self.sampled_at, Instant::now());
        let probe_time = self.probe.as_ref().map(|(start, _)| start.elapsed());
        let finished = self.probe.take_if(|(_, thread)| thread.is_finished());
        if let Some(file) = slow_file(since) {
            self.slow_file = file;
            DiskSample::Slow
        } else if probe_time >= Some(SLOW_OPERATION) {
            DiskSample::Slow
        } else if finished.is_some() {
            DiskSample::Fast
        } else {
            DiskSample::Unknown
        }
    }

    /// Starts a probe unless one is running.
    fn start_probe(&mut self) {
        if self.probe.is_some() {
            return;
        }
        let scratch = self.data_dir.join(PROBE_FILE);
        let slow_file = self.slow_file.clone();
        let probe = move || {
            // Sync the file whose last read or write was slow. Errors are ignored, because the probe only measures
            // time: the file may have been deleted since, and the store reports a full or failing disk itself.
            let _ = File::options()
                .read(true)
                .write(cfg!(windows))
                .open(slow_file)
                .and_then(|file| file.sync_data());
            // Also time a real write to a scratch file, because syncing an unchanged file can return without any disk
            // access.
            let _ = write_block(&scratch);
            let _ = fs::remove_file(scratch);
        };
        match Builder::new().name("disk-probe".into()).spawn(probe) {
            Ok(thread) => self.probe = Some((Instant::now(), thread)),
            Err(error) => {
                tracing::warn!(%error, "cannot start a thread to test the disk of data_dir, retrying")
            }
        }
    }
}

fn write_block(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(&[1; 4096])?;
    file.sync_data()
}

fn log_change(state: DiskState, slow_file: &Path) {
    if state.is_stalled {
        tracing::error!(
            file = %slow_file.display(),
            "the disk of data_dir is stalled, and slow writes or syncs delay acknowledgements: check the disk and other programs that use it"
        );
    } else {
        tracing::info!("the disk of data_dir is fast again");
    }
}
