//! Metrics of the configured limits and their usage.

use dunlin_config::wiring;
use dunlin_process::usage::resident_memory_bytes;
use prometheus::proto::MetricFamily;

use super::families::family;
use crate::context::Admin;

/// Returns the limits for connections, sessions, retained messages and memory, and their usage. Unlimited resources are
/// left out.
pub fn families(admin: &Admin) -> Vec<MetricFamily> {
    let router = &admin.router;
    let share = wiring::effective_limits(&admin.config.running().current.config);
    let (retained, retained_bytes) = router.retained_count_and_bytes();
    let limits = [
        (
            "connections",
            share.connections.map(u64::from),
            admin.admissions.connections().into(),
        ),
        (
            "sessions",
            share.sessions.map(u64::from),
            router.total_sessions() as u64,
        ),
        (
            "retained_messages",
            share.retained_messages.map(u64::from),
            retained as u64,
        ),
        (
            "retained_bytes",
            share.retained_bytes.map(|size| size.0),
            retained_bytes as u64,
        ),
        (
            "memory",
            share.memory_bytes,
            resident_memory_bytes().unwrap_or_default(),
        ),
    ];
    let gauge = |name, help, value: fn(f64, f64) -> f64| {
        let values = limits.iter().filter_map(|&(key, limit, used)| {
            Some(([("limit", key)], value(limit? as f64, used as f64)))
        });
        family(name, help, values)
    };
    vec![
        gauge(
            "limit",
            "Effective value of a key under limits: a number, or bytes.",
            |limit, _| limit,
        ),
        gauge(
            "limit_used_ratio",
            "Used share of a limit, from 0 to 1.",
            |limit, used| used / limit.max(1.0),
        ),
    ]
}
