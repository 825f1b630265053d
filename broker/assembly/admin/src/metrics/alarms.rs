//! Metrics of the active alarms.

use std::collections::BTreeMap;

use dunlin_api::alarm_kind::AlarmKind;
use prometheus::proto::MetricFamily;

use super::families::family;
use crate::context::Admin;
use crate::context::records::Records;
use crate::overview::alerts;

/// Kinds that are exported before their first alarm, so that a healthy broker has the metric too.
const INITIAL_KINDS: [AlarmKind; 2] = [AlarmKind::DiskFull, AlarmKind::MemoryLow];

pub fn families(admin: &Admin) -> [MetricFamily; 2] {
    let records = admin.live_stats.records.borrow();
    let is_instance = admin.config.running().at_start.is_failover;
    [counts_by_kind(&records), for_alerts(&records, is_instance)]
}

fn counts_by_kind(records: &Records) -> MetricFamily {
    let mut counts = BTreeMap::from(INITIAL_KINDS.map(|kind| (kind.as_str(), 0_u32)));
    for alarm in records.own.alarms.alarms() {
        *counts.entry(alarm.kind.as_str()).or_default() += u32::from(alarm.is_active());
    }
    let values = counts
        .into_iter()
        .map(|(kind, count)| ([("kind", kind)], f64::from(count)));
    let help = "Active alarms that this node has raised. Most kinds appear with their first alarm.";
    family("alarms_active", help, values)
}

fn for_alerts(records: &Records, is_instance: bool) -> MetricFamily {
    let mut selected = alerts::select(records);
    // A failover instance starts too late to know whether a stop was planned, so it leaves that to its node.
    selected.retain(|(kind, _)| !is_instance || *kind != AlarmKind::NodeUnreachable);
    let values = selected.into_iter().map(|(kind, subject)| {
        let row = kind.row();
        let labels = [
            ("kind", kind.as_str()),
            ("subject", subject),
            ("severity", row.severity.as_str()),
            ("summary", row.summary),
            ("remedy", row.remedy),
        ];
        (labels, 1.0)
    });
    let help = "1 for each active alarm of this node that deserves an alert, and that no other alarm explains. At most 10 \
                per kind.";
    family("alarm", help, values)
}
