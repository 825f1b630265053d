//! Metrics of scheduled backups. Other nodes read the gauges that have a constant, to select the node for a backup.

use std::time::{Duration, Instant};

use dunlin_text::timestamps::unix_millis;

use super::MetricSample;
use crate::context::Admin;

pub const AGE: &str = "backup_age_seconds";
pub const FAILING: &str = "backup_failing";
pub const INTERVAL: &str = "backup_interval_seconds";
pub const LAST_BYTES: &str = "backup_last_bytes";
pub const RUNNING: &str = "backup_running";

pub fn counters(admin: &Admin) -> [MetricSample; 2] {
    let schedule = admin.live_stats.backups.borrow();
    [
        MetricSample::new(
            "backup_completed_total",
            "Scheduled backups that this node has saved.",
            schedule.completed,
        ),
        MetricSample::new(
            "backup_failures_total",
            "Failed attempts to make a scheduled backup.",
            schedule.failures,
        ),
    ]
}

pub fn gauges(admin: &Admin) -> [MetricSample; 7] {
    let schedule = admin.live_stats.backups.borrow();
    let now = Instant::now();
    let own = schedule.own.as_ref();
    let seconds = |name, help, duration: Duration| MetricSample {
        name,
        help,
        value: duration.as_secs_f64(),
    };
    [
        seconds(
            INTERVAL,
            "Value of backup.interval; 0 without scheduled backups.",
            schedule.interval,
        ),
        seconds(
            AGE,
            "Age of this node's newest scheduled backup, or 0 if it has none.",
            own.map_or(Duration::ZERO, |(_, at)| now - *at),
        ),
        seconds(
            "backup_overdue_seconds",
            "Time for which a backup has been due, and no node has completed it.",
            schedule.overdue(now),
        ),
        MetricSample::new(
            "backup_last_timestamp_seconds",
            "End of this node's newest scheduled backup, or 0 if it has none.",
            own.map_or(0, |(backup, _)| unix_millis(backup.written_at) / 1000),
        ),
        MetricSample::new(
            LAST_BYTES,
            "Size of this node's newest scheduled backup, or 0 if it has none.",
            own.map_or(0, |(backup, _)| backup.bytes),
        ),
        MetricSample::new(
            RUNNING,
            "1 while this node makes a scheduled backup.",
            schedule.is_running.into(),
        ),
        MetricSample::new(
            FAILING,
            "1 from a failed attempt of this node until any node completes the backup, and while its backup.directory is missing.",
            schedule.problem().is_some().into(),
        ),
    ]
}
