//! Decides when a scheduled backup is due. It uses the monotonic clock, so changes of the system clock have no effect.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use super::directory::SavedBackup;

/// Pause after the first failure. It doubles with each further one, up to [`MAX_RETRY_DELAY`].
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(10);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1800);

/// State of the scheduled backups on this node.
#[derive(Default)]
pub struct BackupSchedule {
    /// Value of `backup.interval`. Zero if this process makes no backups.
    pub interval: Duration,
    /// Newest backup of this node, with the time at which it was complete.
    pub own: Option<(SavedBackup, Instant)>,
    pub is_running: bool,
    /// Number of backups that this process has completed.
    pub completed: u64,
    /// Number of failed attempts of this process.
    pub failures: u64,
    /// Reason why this node can't use its directory. It outlasts the backups of other nodes.
    pub directory_error: Option<String>,
    /// Time of the newest known backup of any node.
    newest_at: Option<Instant>,
    due_since: Option<Instant>,
    failure: Option<Failure>,
    /// Path and time of the backup without a lost upload that stands in for the one that is due.
    incomplete: Option<(PathBuf, Instant)>,
}

/// Last attempt of this node to make the backup that is due.
struct Failure {
    error: String,
    at: Instant,
    retry_delay: Duration,
}

impl BackupSchedule {
    /// Continues after the newest backup in the directory. A backup from the future has an unknown age, so the next one
    /// is due at once.
    pub fn resume(&mut self, newest: Option<SavedBackup>, now: Instant, wall: SystemTime) {
        self.own = newest.and_then(|backup| {
            let age = wall.duration_since(backup.written_at).ok()?;
            Some((backup, now.checked_sub(age)?))
        });
        self.newest_at = self.own.as_ref().map(|(_, at)| *at);
        self.failure = None;
        self.incomplete = None;
    }

    /// Notes the age of another node's newest backup.
    pub fn record_remote(&mut self, age: Duration, now: Instant) {
        self.newest_at = self.newest_at.max(now.checked_sub(age));
    }

    /// Notes the result of an attempt of this node.
    pub fn record_attempt(&mut self, result: Result<SavedBackup, impl Display>, now: Instant) {
        self.is_running = false;
        match result {
            Ok(backup) => {
                self.completed += 1;
                self.own = Some((backup, now));
                self.newest_at = Some(now);
            }
            Err(error) => {
                self.failures += 1;
                let doubled = self.failure.as_ref().map(|last| last.retry_delay * 2);
                let retry_delay = doubled.unwrap_or(FIRST_RETRY_DELAY).min(MAX_RETRY_DELAY);
                self.failure = Some(Failure {
                    error: error.to_string(),
                    at: now,
                    retry_delay,
                });
            }
        }
        self.update(now);
    }

    /// Notes a backup that lacks an uploaded file. A complete one stays due.
    pub fn record_incomplete(&mut self, path: PathBuf, now: Instant) {
        self.incomplete = Some((path, now));
    }

    /// Returns the path of the incomplete backup, if it is younger than the interval.
    pub fn recent_incomplete(&self, now: Instant) -> Option<&Path> {
        let (path, at) = self.incomplete.as_ref()?;
        (now - *at < self.interval).then_some(path.as_path())
    }

    /// Returns the age of the newest complete backup of any node, if it is younger than the interval.
    pub fn recent_age(&self, now: Instant) -> Option<Duration> {
        let age = now - self.newest_at?;
        (age < self.interval).then_some(age)
    }

    /// Notes and returns whether a backup is due.
    pub fn update(&mut self, now: Instant) -> bool {
        if self.interval.is_zero() || self.recent_age(now).is_some() {
            self.due_since = None;
            self.failure = None;
            self.incomplete = None;
            return false;
        }
        self.due_since.get_or_insert(now);
        true
    }

    /// Returns how long this process has been waiting for the backup that is due.
    pub fn overdue(&self, now: Instant) -> Duration {
        self.due_since.map_or(Duration::ZERO, |since| now - since)
    }

    /// Returns why this node has failed to make the backup that is due.
    pub fn error(&self) -> Option<&str> {
        self.failure.as_ref().map(|failure| failure.error.as_str())
    }

    /// Returns why this node can't make backups, or has failed to make the one that is due.
    pub fn problem(&self) -> Option<&str> {
        self.directory_error.as_deref().or(self.error())
    }

    /// Returns whether an attempt has failed, and the pause after it is over.
    pub fn is_retry_due(&self, now: Instant) -> bool {
        let failure = self.failure.as_ref();
        failure.is_some_and(|failure| now - failure.at >= failure.retry_delay.min(self.interval))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_backup_is_repeated_once_per_interval() {
        let now = Instant::now();
        let interval = Duration::from_secs(3600);
        let mut schedule = BackupSchedule {
            interval,
            ..BackupSchedule::default()
        };
        schedule.record_incomplete("saved".into(), now);
        assert!(schedule.update(now));
        assert!(schedule.recent_incomplete(now + interval / 2).is_some());
        assert!(schedule.recent_incomplete(now + interval).is_none());
    }

    #[test]
    fn failures_are_retried_until_any_node_succeeds() {
        let second = Duration::from_secs(1);
        let mut now = Instant::now();
        let mut schedule = BackupSchedule {
            interval: second * 86_400,
            ..BackupSchedule::default()
        };
        for delay in [10, 20, 40, 80, 160, 320, 640, 1280, 1800, 1800] {
            schedule.record_attempt(Err("full"), now);
            assert!(!schedule.is_retry_due(now + second * (delay - 1)));
            now += second * delay;
            assert!(schedule.is_retry_due(now));
        }
        schedule.record_remote(second * 400, now);
        assert!(!schedule.update(now + second * 85_999));
        assert_eq!(schedule.error(), None);
        assert!(schedule.update(now + second * 86_000));
    }
}
