//! Metrics of the process, with the standard names of Prometheus client libraries.

use dunlin_os::{clock, process};
use dunlin_text::prometheus::{labelled_metric, metric_family};
use prometheus::proto::{MetricFamily, MetricType};

/// Returns the process metrics; values that the system doesn't provide are left out.
pub fn families() -> Vec<MetricFamily> {
    let details = process::details();
    let float = |value: Option<u64>| value.map(|value| value as f64);
    let (counter, gauge) = (MetricType::COUNTER, MetricType::GAUGE);
    let metrics = [
        (
            counter,
            "process_cpu_seconds_total",
            "User and system CPU time.",
            Some(clock::process_cpu_time().as_secs_f64()),
        ),
        (
            gauge,
            "process_start_time_seconds",
            "Start time of the process, in seconds since 1970.",
            details.started_at,
        ),
        (gauge, "process_threads", "Threads.", float(details.threads)),
        (
            gauge,
            "process_virtual_memory_bytes",
            "Virtual memory size.",
            float(details.virtual_memory_bytes),
        ),
        (
            gauge,
            "process_resident_memory_bytes",
            "Resident memory size.",
            float(process::resident_memory_bytes()),
        ),
        (
            gauge,
            "process_open_fds",
            "Open files.",
            float(details.open_files),
        ),
        (
            gauge,
            "process_max_fds",
            "Maximum number of open files.",
            float(process::open_file_limit()),
        ),
    ];
    let family = |(kind, name, help, value): (_, &str, _, Option<f64>)| {
        let mut family = metric_family(kind, name, help, vec![labelled_metric(kind, value?, &[])]);
        family.set_name(name.to_owned());
        Some(family)
    };
    metrics.into_iter().filter_map(family).collect()
}
