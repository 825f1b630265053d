//! Metrics of the scrub and of repairs.

use super::MetricSample;
use crate::context::Admin;

pub fn counters(admin: &Admin) -> [MetricSample; 5] {
    let totals = admin.scrubber.totals();
    [
        MetricSample::new(
            "scrub_passes_total",
            "Complete scrubs of all files in data_dir.",
            totals.passes,
        ),
        MetricSample::new(
            "scrub_bytes_total",
            "Bytes that scrubs have checked.",
            totals.bytes,
        ),
        MetricSample::new(
            "scrub_errors_total",
            "Errors that kept a scrub from checking or repairing a file.",
            totals.errors,
        ),
        MetricSample::new(
            "scrub_repaired_files_total",
            "Damaged files that scrubs have repaired or replaced.",
            totals.repaired_files,
        ),
        MetricSample::new(
            "repair_fetched_bytes_total",
            "Bytes that were fetched from other nodes to repair files.",
            admin.cluster.bytes_fetched_for_repairs(),
        ),
    ]
}

pub fn gauges(admin: &Admin) -> [MetricSample; 3] {
    let status = admin.scrubber.status(&admin.name);
    [
        MetricSample::new(
            "scrub_running",
            "1 while a scrub is running.",
            status.running.is_some().into(),
        ),
        MetricSample::new(
            "scrub_last_timestamp_seconds",
            "Start of the last complete scrub, or 0 if this process has completed none.",
            status.last.map_or(0, |last| last.started_at / 1000),
        ),
        MetricSample::new(
            "scrub_damaged_files",
            "Damaged files in data_dir that are not repaired yet.",
            status.damaged.len() as u64,
        ),
    ]
}
