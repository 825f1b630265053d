//! Counters and gauges of the whole broker.

use dunlin_metrics::Counter;
use dunlin_process::usage::resident_memory_bytes;
use dunlin_router::Listing;

use super::{MetricSample, store};
use crate::context::Admin;
use crate::forecast::seconds_since;
use crate::overview::census;

/// Returns all counters: those of the workers, summed up, and those of the store.
pub fn counters(admin: &Admin) -> Vec<MetricSample> {
    let metrics = admin.router.metrics();
    let total = |&counter: &Counter| {
        MetricSample::new(counter.name(), counter.help(), metrics.total(counter))
    };
    let mut counters: Vec<_> = Counter::ALL.iter().map(total).collect();
    counters.extend(store::counters(&admin.storage));
    counters.extend(super::scrub::counters(admin));
    counters.extend(super::audit::counters(admin));
    counters.extend(super::backups::counters(admin));
    counters
}

/// Returns all gauges.
pub fn gauges(admin: &Admin) -> Vec<MetricSample> {
    [
        node_gauges(admin),
        process_gauges(admin),
        session_gauges(admin),
    ]
    .concat()
}

/// Returns the gauges of the sockets, memory budget, disk and configuration of the node, and of data that every node has.
pub fn node_gauges(admin: &Admin) -> Vec<MetricSample> {
    let Admin {
        router, admissions, ..
    } = admin;
    let (retained, retained_bytes) = router.retained_count_and_bytes();
    let uptime = router.now().monotonic.0 / 1000;
    let mut gauges = vec![
        MetricSample::new(
            "connections",
            "Open sockets, including those that have not sent CONNECT yet.",
            admissions.connections().into(),
        ),
        MetricSample::new("retained_messages", "Retained messages.", retained as u64),
        MetricSample::new(
            "retained_bytes",
            "Memory used by retained messages.",
            retained_bytes as u64,
        ),
        MetricSample::new(
            "short_of_memory",
            "1 while the process exceeds limits.memory.",
            router.is_short_of_memory().into(),
        ),
        MetricSample::new(
            "memory_pressure",
            "Level of memory pressure: 0 none, 1 high use, 2 new persistent sessions and retained topics refused, 3 over \
             limits.memory, 4 all clients refused.",
            router.memory_pressure() as u64,
        ),
        MetricSample::new(
            "short_of_storage",
            "1 while the disk of data_dir is full or below limits.disk_reserve.",
            admin.storage.full_reason().is_some().into(),
        ),
        MetricSample::new(
            "disk_stalled",
            "1 while writes or syncs in data_dir keep taking more than a second.",
            admin.disk.is_stalled().into(),
        ),
        MetricSample::new(
            "configuration_rejected",
            "1 while the broker uses an earlier configuration, because it has refused the current one.",
            admin.config.rejection().is_some().into(),
        ),
        MetricSample::new(
            "config_fallback",
            "1 while the broker runs with its last accepted configuration, because the current one was invalid at startup.",
            admin.config.is_fallback().into(),
        ),
        MetricSample::new("uptime_seconds", "Time since the broker started.", uptime),
    ];
    gauges.extend(store::free_bytes(&admin.storage));
    gauges.extend(super::backups::gauges(admin));
    gauges
}

/// Returns the gauges of the clients, memory and files of this process.
pub fn process_gauges(admin: &Admin) -> Vec<MetricSample> {
    let total = |counter| admin.router.metrics().total(counter);
    let opened = total(Counter::ConnectionsOpened);
    let connected = opened.saturating_sub(total(Counter::ConnectionsClosed));
    let mut gauges = vec![
        MetricSample::new("clients_connected", "Connected clients.", connected),
        MetricSample::new(
            "resident_memory_bytes",
            "Resident memory size.",
            resident_memory_bytes().unwrap_or(0),
        ),
    ];
    gauges.extend(store::gauges(&admin.storage, admin.recovery_time));
    gauges.extend(super::scrub::gauges(admin));
    gauges
}

/// Returns the gauges of the sessions that this process has.
pub fn session_gauges(admin: &Admin) -> Vec<MetricSample> {
    let router = &admin.router;
    let queued = census::current(admin).queued();
    vec![
        MetricSample::new(
            "sessions",
            "Sessions of connected and offline clients.",
            Listing::of(router).sessions() as u64,
        ),
        MetricSample::new(
            "subscriptions",
            "Subscriptions. A shared one counts once per member.",
            router.total_subscriptions(),
        ),
        MetricSample::new(
            "queued_messages",
            "Messages in the queues of all sessions, including those in flight to offline clients.",
            queued.messages as u64,
        ),
        MetricSample::new(
            "queued_bytes",
            "Bytes in the queues of all sessions. A message counts once per queue.",
            queued.bytes,
        ),
        MetricSample::new(
            "queue_age_seconds",
            "Age of the oldest message in any queue.",
            queued.since.map_or(0, seconds_since),
        ),
    ]
}
