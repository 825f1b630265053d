//! Metrics of the store on disk. A store in memory has none.

use std::time::Duration;

use dunlin_data_dir::storage::Storage;

use super::MetricSample;

/// Returns the counters of the store on disk, which start at zero when the process starts.
pub fn counters(storage: &Storage) -> Vec<MetricSample> {
    let Storage::Disk(disk) = storage else {
        return Vec::new();
    };
    let counts = disk.log().stats();
    vec![
        MetricSample::new(
            "store_commits_total",
            "Commits. Each writes all waiting records, and syncs them if durability is fsync.",
            counts.batches,
        ),
        MetricSample::new(
            "store_records_total",
            "Committed records, such as changes of sessions and retained messages.",
            counts.records,
        ),
        MetricSample::new(
            "store_syncs_total",
            "Syncs of the store's files to disk.",
            counts.syncs,
        ),
        MetricSample::new(
            "store_written_bytes_total",
            "Bytes written to the store's files, including compaction.",
            counts.bytes,
        ),
    ]
}

/// Returns the gauges of the store on disk. `recovery_time` is the time spent reading the store at startup.
pub fn gauges(storage: &Storage, recovery_time: Duration) -> Vec<MetricSample> {
    let Storage::Disk(disk) = storage else {
        return Vec::new();
    };
    let ((bytes, live_bytes), backlogs) = (disk.bytes(), disk.backlog_space());
    vec![
        MetricSample::new(
            "backlog_bytes",
            "Disk space of the messages that queues keep only on disk.",
            backlogs.used,
        ),
        MetricSample::new(
            "backlog_limit_bytes",
            "Value of limits.disk. Queues that exceed their share are full from 95 % of it.",
            backlogs.limit,
        ),
        MetricSample::new("store_bytes", "Total size of the store's files.", bytes),
        MetricSample::new(
            "store_live_bytes",
            "Bytes of live data in the store. Compaction keeps the files below twice this size.",
            live_bytes,
        ),
        MetricSample::new(
            "store_segments",
            "Number of segment files in the store.",
            disk.segment_count(),
        ),
        MetricSample::new(
            "store_messages",
            "Stored messages in memory, queued or retained. A message in several queues counts once.",
            disk.message_count(),
        ),
        MetricSample::new(
            "store_waiting_bytes",
            "Recorded bytes that are not committed yet.",
            disk.uncommitted_bytes(),
        ),
        MetricSample {
            name: "store_recovery_seconds",
            help: "Time spent reading data_dir at startup.",
            value: recovery_time.as_secs_f64(),
        },
    ]
}

/// Returns the free space of the disk, which a node shares with its failover instances.
pub fn free_bytes(storage: &Storage) -> Option<MetricSample> {
    let free = storage.disk()?.log().free_bytes().unwrap_or_default();
    let help = "Free bytes on the disk of data_dir.";
    Some(MetricSample::new("store_free_bytes", help, free))
}
