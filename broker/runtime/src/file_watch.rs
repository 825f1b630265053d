//! Watches the configuration files for changes.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use dunlin_config::{ConfigRequest, LoadedConfig, referenced_files};
use dunlin_managed::uploads::Uploads;
use dunlin_router::Ticks;

/// Interval at which the configuration files are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Watches the configuration files and the files that they refer to.
pub struct FileWatch {
    files: Vec<(PathBuf, Option<SystemTime>)>,
    /// Whether a change was seen, but not yet reported.
    is_pending: bool,
}

impl FileWatch {
    /// Records the current modification times of all files that the configuration consists of or refers to.
    pub fn new(loaded: &LoadedConfig) -> Self {
        let mut files = loaded.files.clone();
        // Uploaded files never change, and their deletion is no reason for a reload.
        let uploads = Uploads::new(&loaded.config.data_dir);
        files.extend(
            referenced_files(&loaded.config)
                .into_iter()
                .filter(|file| !file.starts_with(uploads.directory())),
        );
        files.sort();
        files.dedup();
        let stamped = |file: PathBuf| {
            let stamp = modified(&file);
            (file, stamp)
        };
        FileWatch {
            files: files.into_iter().map(stamped).collect(),
            is_pending: false,
        }
    }

    /// Uses the modification times that an earlier watch has recorded, so that changes since then are detected.
    #[must_use]
    pub fn with_baseline(mut self, earlier: &FileWatch) -> Self {
        for (file, stamp) in &mut self.files {
            let mut known = earlier.files.iter();
            if let Some((_, known)) = known.find(|(known, _)| known == file) {
                *stamp = *known;
            }
        }
        self
    }

    /// Also watches the files that `other` watches.
    #[must_use]
    pub fn merge(mut self, other: FileWatch) -> Self {
        for (file, stamp) in other.files {
            if !self.files.iter().any(|(known, _)| *known == file) {
                self.files.push((file, stamp));
            }
        }
        self
    }

    /// Waits until a watched file has changed and then stayed unchanged for one interval, so that no partly written
    /// file is read. Cancel safe.
    pub async fn changed(&mut self, ticks: &Ticks) {
        loop {
            if self.is_pending {
                tokio::time::sleep(CHECK_INTERVAL).await;
            } else {
                ticks.next(CHECK_INTERVAL).await;
            }
            let mut changed = false;
            for (file, stamp) in &mut self.files {
                let now = modified(file);
                changed |= std::mem::replace(stamp, now) != now;
            }
            if self.is_pending && !changed {
                return;
            }
            self.is_pending |= changed;
        }
    }
}

/// Waits until a rejected configuration becomes valid, for example because a missing file was created.
pub async fn until_valid(request: &ConfigRequest) {
    while dunlin_config::load(request).is_err() {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    // Wait once more, because the file that was changed last may still be incomplete.
    tokio::time::sleep(CHECK_INTERVAL).await;
}

fn modified(file: &PathBuf) -> Option<SystemTime> {
    std::fs::metadata(file)
        .and_then(|data| data.modified())
        .ok()
}
