//! Metrics of the process, with the standard names of Prometheus client libraries.

use dunlin_os::{clock, process};
use prometheus::proto::MetricFamily;

use super::families::family;

/// Returns the process metrics; values that the system doesn't provide are left out.
pub fn families() -> Vec<MetricFamily> {
    let details = process::details();
    let float = |value: Option<u64>| value.map(|value| value as f64);
    let metrics = [
        (
            "process_cpu_seconds_total",
            "User and system CPU time.",
            Some(clock::process_cpu_time().as_secs_f64()),
        ),
        (
            "process_start_time_seconds",
            "Start time of the process, in seconds since 1970.",
            details.started_at,
        ),
        ("process_threads", "Threads.", float(details.threads)),
        (
            "process_virtual_memory_bytes",
            "Virtual memory size.",
            float(details.virtual_memory_bytes),
        ),
        (
            "process_resident_memory_bytes",
            "Resident memory size.",
            float(process::resident_memory_bytes()),
        ),
        ("process_open_fds", "Open files.", float(details.open_files)),
        (
            "process_max_fds",
            "Maximum number of open files.",
            float(process::open_file_limit()),
        ),
    ];
    let without_prefix = |(name, help, value): (&str, &str, Option<f64>)| {
        let mut family = family(name, help, [([], value?)]);
        family.set_name(name.to_owned());
        Some(family)
    };
    metrics.into_iter().filter_map(without_prefix).collect()
}
