//! Metrics of long queues: those of bridges, webhooks and connectors, and the disk space of all.

use prometheus::proto::MetricFamily;

use super::families::{family, partitioned_family};
use crate::bridge_state::{self, BridgeState};
use crate::context::Admin;
use crate::forecast::DiskForecast;

/// Returns the estimated time until `limits.disk` is reached, and the queue metrics of bridges and webhooks.
pub fn families(admin: &Admin) -> Vec<MetricFamily> {
    let disk = DiskForecast::read(admin).map(|disk| {
        let help = "Estimated time until the largest queue is full because of limits.disk or a full disk. +Inf unless \
                    backlogs grow.";
        let seconds = seconds_or_infinity(disk.seconds_until_queue_or_disk_full());
        family("backlog_full_seconds", help, [([], seconds)])
    });
    let bridges = bridge_state::all(admin);
    let each = |name, help, value: fn(&BridgeState) -> f64| {
        let values = bridges.iter().map(|bridge| {
            let labels = [("bridge", bridge.stats.name.as_str())];
            (labels, bridge.stats.partition.as_ref(), value(bridge))
        });
        partitioned_family(name, help, values)
    };
    let of_bridges = [
        each(
            "bridge_failing",
            "1 while a bridge is not working because of an error. An idle webhook has 0.",
            |it| u8::from(it.condition() == "failing").into(),
        ),
        each(
            "bridge_queued_messages",
            "Messages that wait for a bridge, including those in flight.",
            |it| it.queued as f64,
        ),
        each(
            "bridge_queued_bytes",
            "Size of the messages in the queue of a bridge.",
            |it| it.bytes as f64,
        ),
        each(
            "bridge_queue_age_seconds",
            "Age of the oldest message in the queue of a bridge.",
            |it| it.forecast.age.unwrap_or(0) as f64,
        ),
        each(
            "bridge_queue_full_seconds",
            "Estimated time until the queue of a bridge is full. +Inf unless it grows.",
            |it| seconds_or_infinity(it.forecast.full_in),
        ),
        each(
            "bridge_queue_drained_seconds",
            "Estimated time until the queue of a bridge is empty. +Inf unless it shrinks or is empty.",
            |it| seconds_or_infinity(it.forecast.drained_in.or((it.bytes == 0).then_some(0))),
        ),
        each(
            "bridge_queue_dropped_total",
            "Messages dropped by the full queue of a bridge.",
            |it| it.queue_dropped as f64,
        ),
    ];
    disk.into_iter().chain(of_bridges).collect()
}

fn seconds_or_infinity(seconds: Option<u64>) -> f64 {
    seconds.map_or(f64::INFINITY, |it| it as f64)
}
