//! Metrics of the process, with the standard names of Prometheus client libraries.

use std::fs;

use dunlin_text::prometheus::{labelled_metric, metric_family};
use prometheus::proto::{MetricFamily, MetricType};
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

/// Returns the process metrics; values that the system doesn't provide are left out.
pub fn families() -> Vec<MetricFamily> {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = fields(&stat);
    let field = |number: usize| fields.get(number - 3)?.parse::<f64>().ok();
    let ticks = clock_ticks_per_second() as f64;
    let booted = || {
        let stat = fs::read_to_string("/proc/stat").ok()?;
        let line = stat.lines().find_map(|line| line.strip_prefix("btime "))?;
        line.trim().parse::<f64>().ok()
    };
    let files = || Some(fs::read_dir("/proc/self/fd").ok()?.count() as f64);
    let (counter, gauge) = (MetricType::COUNTER, MetricType::GAUGE);
    let metrics = [
        (
            counter,
            "process_cpu_seconds_total",
            "User and system CPU time.",
            field(14)
                .zip(field(15))
                .map(|(user, system)| (user + system) / ticks),
        ),
        (
            gauge,
            "process_start_time_seconds",
            "Start time of the process, in seconds since 1970.",
            field(22)
                .zip(booted())
                .map(|(start, boot)| boot + start / ticks),
        ),
        (gauge, "process_threads", "Threads.", field(20)),
        (
            gauge,
            "process_virtual_memory_bytes",
            "Virtual memory size.",
            field(23),
        ),
        (
            gauge,
            "process_resident_memory_bytes",
            "Resident memory size.",
            field(24).map(|pages| pages * page_size() as f64),
        ),
        (gauge, "process_open_fds", "Open files.", files()),
        (
            gauge,
            "process_max_fds",
            "Maximum number of open files.",
            getrlimit(Resource::Nofile).current.map(|most| most as f64),
        ),
    ];
    let family = |(kind, name, help, value): (_, &str, _, Option<f64>)| {
        let mut family = metric_family(kind, name, help, vec![labelled_metric(kind, value?, &[])]);
        family.set_name(name.to_owned());
        Some(family)
    };
    metrics.into_iter().filter_map(family).collect()
}

/// Returns the fields of `/proc/PID/stat` from the third on (proc(5)). The second is the process name, which may
/// contain spaces and parentheses.
fn fields(stat: &str) -> Vec<&str> {
    let after_name = stat.rsplit_once(')').map(|(_, rest)| rest);
    after_name.unwrap_or_default().split_whitespace().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_names_may_contain_parentheses() {
        assert_eq!(fields("7 (a) S 1) R 2 3\n"), ["R", "2", "3"]);
    }
}
