//! Number of active alarms by kind.

use std::collections::BTreeMap;

use prometheus::proto::MetricFamily;

use super::families;
use crate::context::Admin;

/// Kinds that are exported before their first alarm, so that a healthy broker has the metric too.
const INITIAL_KINDS: [&str; 2] = ["disk_full", "memory_low"];

pub fn family(admin: &Admin) -> MetricFamily {
    let records = admin.live_stats.records.borrow();
    let mut counts = BTreeMap::from(INITIAL_KINDS.map(|kind| (kind, 0_u32)));
    for alarm in records.own.alarms.alarms() {
        *counts.entry(alarm.kind.as_str()).or_default() += u32::from(alarm.is_active());
    }
    let values = counts
        .into_iter()
        .map(|(kind, count)| ([("kind", kind)], f64::from(count)));
    let help = "Active alarms that this node has raised. Most kinds appear with their first alarm.";
    families::family("alarms_active", help, values)
}
