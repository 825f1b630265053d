//! Number of active alarms by kind.

use std::collections::BTreeMap;

use dunlin_text::prometheus::{labelled_metric, metric_family};
use prometheus::proto::{MetricFamily, MetricType};

use crate::context::Admin;

/// Kinds that are exported before their first alarm, so that a healthy broker has the metric too.
const INITIAL_KINDS: [&str; 2] = ["disk_full", "memory_low"];

pub fn family(admin: &Admin) -> MetricFamily {
    let records = admin.live_stats.records.borrow();
    let mut counts = BTreeMap::from(INITIAL_KINDS.map(|kind| (kind, 0)));
    for alarm in records.own.alarms.alarms() {
        *counts.entry(alarm.kind.as_str()).or_default() += u32::from(alarm.is_active());
    }
    let metric = |(kind, count): (&str, u32)| {
        labelled_metric(MetricType::GAUGE, count.into(), &[("kind", kind)])
    };
    let help = "Active alarms that this node has raised. Most kinds appear with their first alarm.";
    metric_family(
        MetricType::GAUGE,
        "alarms_active",
        help,
        counts.into_iter().map(metric).collect(),
    )
}
