//! Continues the counters of a plugin that was loaded again.

use dunlin_plugins::{MetricValue, PluginStatus};

/// Adds the counters in `earlier`, which is the last status of another copy of the same code.
pub fn add(status: &mut PluginStatus, earlier: &PluginStatus) {
    status.calls += earlier.calls;
    status.busy_time += earlier.busy_time;
    status.call_durations += &earlier.call_durations;
    status.log_lines_dropped += earlier.log_lines_dropped;
    // Both lists have all kinds of faults, in the same order.
    for ((_, count), (_, before)) in status.faults.iter_mut().zip(&earlier.faults) {
        *count += before;
    }
    for (name, value) in &earlier.metrics {
        let MetricValue::Counter(before) = *value else {
            continue;
        };
        match status.metrics.iter_mut().find(|(other, _)| other == name) {
            Some((_, MetricValue::Counter(count))) => *count = count.saturating_add(before),
            Some(_) => {}
            None => status.metrics.push((name.clone(), *value)),
        }
    }
}
