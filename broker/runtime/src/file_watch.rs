//! Watches the configuration files for changes.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use dunlin_config::{ConfigRequest, LoadedConfig, referenced_files};

/// Interval at which the configuration files are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Watches the configuration files and the files that they refer to.
pub struct FileWatch {
    files: Vec<(PathBuf, Option<SystemTime>)>,
}

impl FileWatch {
    /// Records the current modification times of all files that the configuration consists of or refers to.
    pub fn new(loaded: &LoadedConfig) -> Self {
        let mut files = loaded.files.clone();
        files.extend(referenced_files(&loaded.config));
        files.sort();
        files.dedup();
        let stamped = |file: PathBuf| {
            let stamp = modified(&file);
            (file, stamp)
        };
        FileWatch {
            files: files.into_iter().map(stamped).collect(),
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
    /// file is read.
    pub async fn changed(&mut self) {
        let mut pending = false;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let mut changed = false;
            for (file, stamp) in &mut self.files {
                let now = modified(file);
                changed |= std::mem::replace(stamp, now) != now;
            }
            if pending && !changed {
                return;
            }
            pending |= changed;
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
